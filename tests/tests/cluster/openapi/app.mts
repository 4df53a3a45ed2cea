// Uses the types that openapi-typescript generates.
import createClient from "openapi-fetch";
import type { paths } from "./api.d.ts";

declare const process: { env: Record<string, string> };
const api = createClient<paths>({ baseUrl: process.env.API });
const params = { path: { shard: "ts/1" } };

await api.POST("/v1/shards/{shard}", { params, body: { total: 5 } });
const commit = await api.POST("/v1/commit", { body: { operations: [{ op: "append", shard: "ts/1", data: "paid" }] } });
const heads = await api.POST("/v1/heads", { body: { shards: ["ts/1"] } });
const { data: head } = await api.GET("/v1/shards/{shard}", { params });
if (typeof head !== "object") throw new Error("no head");
const seqnos: (number | undefined)[] = [commit.data?.effects[0].seqno, heads.data?.shards[0].entry?.seqno, head.entry.seqno];
if (seqnos.join() !== "1,1,1") throw new Error(seqnos.join());

// @ts-expect-error: the operation is misspelt.
const { error } = await api.POST("/v1/commit", { body: { operations: [{ op: "apend", shard: "ts/1", data: "" }] } });
if (error?.error.code !== "invalid-argument") throw new Error("no error");

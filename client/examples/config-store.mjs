// A configuration store with change notification, on the HTTP API. It needs Node.js 26 or later, and no packages.
//
//   rw-node --data-dir ./data --http-api on &
//   node config-store.mjs http://127.0.0.1:7800 watch &
//   node config-store.mjs http://127.0.0.1:7800 set workers 4
//   node config-store.mjs http://127.0.0.1:7800 add workers 1
//
// Each key is a shard, whose head has the value. With authentication, set HEADWATER_TOKEN to NAME:SECRET.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

const PREFIX = "config/";
const SILENCE_MS = 15_000;
const RETRY_FOR_MS = 60_000;

const [urls = "", command, ...args] = process.argv.slice(2);
const nodes = urls.split(",");
const auth = process.env.HEADWATER_TOKEN ? { Authorization: `Bearer ${process.env.HEADWATER_TOKEN}` } : {};

/** @type {(entry: ?{data: string}) => unknown} */
const valueOf = (entry) => (entry ? JSON.parse(entry.data).value : undefined);

/** Only the API's own errors have `outcome_unknown`. Any other, such as a lost connection, can hide a commit.
 * @type {(error: object) => boolean} */
const isUnknown = (error) => error.outcome_unknown !== false;

/** Moves on to the next node, or throws the error if retrying cannot help.
 * @type {(error: object) => Promise<void>} */
async function failOver(error) {
  if (!error.retryable && !isUnknown(error)) throw error;
  console.error(`${nodes[0]}: ${error.cause?.message ?? error.message}; retrying`);
  nodes.push(nodes.shift());
  await sleep(200);
}

/** @type {(path: string, options: RequestInit) => Promise<Response>} */
async function send(path, options) {
  const response = await fetch(`${nodes[0]}/v1/${path}`, { ...options, headers: { ...auth, ...options.headers } });
  if (!response.ok) throw Object.assign(new Error(`status ${response.status}`), (await response.json()).error);
  return response;
}

/** Sends a request that is safe to repeat. An error's `outcome_unknown` covers all attempts.
 * @type {(path: string, body?: object) => Promise<object>} */
async function call(path, body) {
  const request = { method: body ? "POST" : "GET", body: JSON.stringify(body) };
  const deadline = performance.now() + RETRY_FOR_MS;
  let unknown = false;
  for (;;) {
    try {
      return await (await send(path, { ...request, signal: AbortSignal.timeout(SILENCE_MS) })).json();
    } catch (error) {
      unknown ||= path === "commit" && isUnknown(error);
      const giveUp = () => Promise.reject(Object.assign(error, { outcome_unknown: unknown }));
      await (performance.now() < deadline ? failOver(error).catch(giveUp) : giveUp());
    }
  }
}

/** @type {(key: string) => Promise<object>} */
const read = async (key) => (await call("heads", { shards: [PREFIX + key] })).shards[0];

/** Atomically replaces the value with `change(value)`, at most once. `undefined` stands for a missing key.
 * @type {(key: string, change: (value: unknown) => unknown) => Promise<unknown>} */
async function update(key, change) {
  for (;;) {
    const { shard, entry, head, deleted, changed_lsn } = await read(key);
    const value = change(valueOf(entry));
    if (value === undefined && !entry) return value;
    const [seqno, data] = [(head ?? -1) + 1, JSON.stringify({ value, write: randomUUID() })];
    const put = deleted ? { op: "recreate", shard, seqno, data } : { op: "append", shard, data };
    // A version never returns, so at most one attempt commits. `If-None-Match: *` would hold again after a deletion.
    const conditions = [{ if: "version", shard, lsn: changed_lsn ?? 0 }];
    try {
      await call("commit", { conditions, operations: [value === undefined ? { op: "delete", shard } : put] });
      return value;
    } catch (error) {
      if (error.code !== "mismatch") throw error;
      if (!error.outcome_unknown) continue;
    }
    // The conflicting write may be an earlier attempt of this one. Only deletions remove this store's entries.
    const from = value === undefined ? head : seqno;
    const found = await call(`entries/${encodeURIComponent(shard)}?from=${from}&limit=1`).then(
      ({ entries }) => entries.find((entry) => entry.seqno === from),
      (error) => Promise.reject(Object.assign(error, { outcome_unknown: true })),
    );
    if (value === undefined ? !found : found?.data === data) return value;
    if (!found) throw Object.assign(new Error(`${key} was deleted meanwhile`), { outcome_unknown: true });
  }
}

/** Yields a stream's events without a gap or a repeat, from any node.
 * @type {(path: string) => AsyncGenerator<{event: string, data: string}>} */
async function* events(path) {
  const headers = {};
  for (;;) {
    const connection = new AbortController();
    const silence = setTimeout(() => connection.abort(), SILENCE_MS);
    try {
      const { body } = await send(path, { headers, signal: connection.signal });
      let rest = "";
      for await (const text of body.pipeThrough(new TextDecoderStream())) {
        silence.refresh();
        const blocks = (rest + text).split("\n\n");
        rest = blocks.pop();
        for (const block of blocks) {
          const fields = Object.fromEntries(block.split("\n").map((line) => line.split(/: (.*)/s)));
          if (fields.event === "failure") throw Object.assign(new Error(), JSON.parse(fields.data).error);
          if (fields.id) headers["Last-Event-ID"] = fields.id;
          yield fields;
        }
      }
      throw new Error("the stream ended");
    } catch (error) {
      await failOver(error);
    } finally {
      clearTimeout(silence);
    }
  }
}

/** Reports the stored values, oldest first, and then each change. It can skip a value whose key is already deleted.
 * @type {(notify: (key: string, value: unknown) => void) => Promise<void>} */
async function watch(notify) {
  for await (const { event, data } of events(`feed?prefix=${PREFIX}&skip_gaps=true`)) {
    for (const change of event === "message" ? JSON.parse(data).changes : []) {
      const value = change.kind === "append" ? valueOf(change) : undefined;
      if (change.kind !== "truncate") notify(change.shard.slice(PREFIX.length), value);
    }
  }
}

/** @type {(key: string, value: unknown) => void} */
const print = (key, value) => console.log(value === undefined ? `${key} is unset` : `${key} = ${JSON.stringify(value)}`);

/** @type {(a: unknown, b: unknown) => number} */
function sum(a, b) {
  if (![a, b].every(Number.isFinite)) throw new Error("add needs two numbers");
  return a + b;
}

/** @type {Record<string, (...args: string[]) => Promise<void>>} */
const commands = {
  get: async (key) => print(key, valueOf((await read(key)).entry)),
  set: async (key, json) => print(key, await update(key, () => JSON.parse(json))),
  add: async (key, number) => print(key, await update(key, (value = 0) => sum(value, Number(number)))),
  delete: async (key) => print(key, await update(key, () => undefined)),
  watch: () => watch(print),
};

try {
  if (commands[command]?.length !== args.length || !nodes.every((url) => /^https?:\/\//.test(url))) {
    throw new Error("usage: config-store.mjs URL[,URL...] get KEY | set KEY JSON | add KEY NUMBER | delete KEY | watch");
  }
  await commands[command](...args);
} catch (error) {
  console.error(error.outcome_unknown ? `the write may have committed: ${error.message}` : error.message);
  process.exit(error.outcome_unknown ? 4 : 1);
}

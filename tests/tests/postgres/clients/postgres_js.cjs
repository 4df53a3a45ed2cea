// Uses postgres.js with its defaults: arrays, the fields of errors, cursors, and its cache of prepared statements.
const assert = require("node:assert");

// The argument is the major version.
const isVersion3 = process.argv[2] === "3";
const postgres = isVersion3 ? require("postgres-3") : require("postgres").default;
const sql = postgres();

async function main() {
    await sql`CREATE SCHEMA app`;
    await sql`CREATE TABLE app.t (k text, n bigint, d bytea NOT NULL, PRIMARY KEY (k, n))`;
    const insert = (sql, k, n, d = Buffer.from([0])) => sql`INSERT INTO app.t VALUES (${k}, ${n}, ${d})`;
    const keys = ["a", 'b,"\\'];
    await sql.begin((sql) => [...keys, "c"].map((key) => insert(sql, key, 0)));
    const conditions = [sql`IN ${sql(keys)}`, sql`= ANY(${keys})`];
    if (isVersion3) {
        conditions.push(sql`= ANY(${sql.array(keys)})`);
    }
    for (const condition of conditions) {
        const found = [];
        await sql`SELECT k FROM app.t WHERE k ${condition} ORDER BY k`.cursor(([row]) => found.push(row.k));
        assert.deepStrictEqual(found, keys);
    }

    const table = { schema_name: "app", table_name: "t" };
    const duplicate = { code: "23505", constraint_name: "t_pkey", ...table };
    await insert(sql, "a", 1);
    await assert.rejects(insert(sql, "a", 1), duplicate);
    await assert.rejects(sql.begin((sql) => insert(sql, "a", 1)), duplicate);
    await assert.rejects(insert(sql, "a", 2, null), { code: "23502", column_name: "d", ...table });

    const columns = async () => (await sql`SELECT * FROM app.t`).columns.map((column) => column.name);
    assert.deepStrictEqual(await columns(), ["k", "n", "d"]);
    await sql`DROP TABLE app.t`;
    await sql`CREATE TABLE app.t (k text, n bigint, other bytea, PRIMARY KEY (k, n))`;
    assert.deepStrictEqual(await columns(), ["k", "n", "other"]);
    await sql.end();
    console.log("as expected");
}
main();

// The paged views: the list of shards, and one shard's entries.

const PAGE_ROWS = 50;

let shardCursors = [""];            // the `after` of each page up to the current one

/** Replaces a table's rows and the actions of its buttons. A button without an action is disabled. */
function fill(table, rows, actions) {
  byId(table).replaceChildren(...rows.map(cells => make("tr", "", ...cells)));
  byId("tables").scrollTo(0, 0);
  for (const [id, action] of Object.entries(actions)) Object.assign(byId(id), { disabled: !action, onclick: action || null });
}

/** Opens a paged view. The previous page stays while the next loads, but not after a failure. */
const openTable = (table, clear, load) => openView(table, signal => load(signal).catch(error => {
  if (!signal.aborted) clear();
  throw error;
}));
const clearShards = () => fill("shards", [], { previous: null, next: null });
const clearEntries = () => fill("entries", [], { newer: null, older: null });

function showShards(cursors = shardCursors) {
  openTable("shards", clearShards, async signal => {
    const { shards, more, lsn } = await get("shards", { prefix, after: cursors.at(-1), limit: PAGE_ROWS }, signal);
    const cells = row => [nameCell(row.shard), ...[row.first, row.head, number(row.entries), bytes(row.bytes)].map(cell)];
    shardCursors = cursors;
    fill("shards", shards.map(cells), {
      previous: cursors.length > 1 && (() => showShards(cursors.slice(0, -1))),
      next: more && (() => showShards([...cursors, shards.at(-1).shard])),
    });
    report("well", shards.length ? `Page ${cursors.length}, at LSN ${lsn}.` : "No shards found.");
  });
}

/** The page that starts at `from`, or ends just before `below`, or else ends with the head. */
async function scan({ shard, first }, { from, below }, signal) {
  const read = async query => (await get(`entries/${encodeURIComponent(shard)}`, query, signal)).entries;
  if (from !== undefined) return read({ from, limit: PAGE_ROWS });
  if (below === undefined) return read({ last: PAGE_ROWS });
  // The node ends a page of large entries early. A later start then keeps the pages adjacent.
  for (let limit = Math.min(PAGE_ROWS, Number(below - BigInt(first))); limit > 0;) {
    const entries = await read({ from: below - BigInt(limit), limit });
    if (entries.length === limit) return entries;
    limit = entries.length;
  }
  return [];
}

function showEntries(name, range) {
  if (!range) clearEntries();
  byId("shard-name").textContent = escaped(name);
  byId("newest").onclick = () => showEntries(name, {});
  byId("seek").onsubmit = event => {
    event.preventDefault();
    showEntries(name, { from: byId("from").value.trim() });
  };
  openTable("entries", clearEntries, async signal => {
    if (name === "." || name === "..") throw failure("browsers remove this name from a URL; use `headwater scan`");
    const { shards: [bounds] } = await get("shards", { prefix: name, limit: 1 }, signal);
    if (bounds?.shard !== name) throw failure("the shard no longer exists");
    const entries = (await scan(bounds, range ?? {}, signal)).reverse();
    const [high, low] = [entries[0]?.seqno, entries.at(-1)?.seqno];
    fill("entries", entries.map(entryCells), {
      newer: high < bounds.head && (() => showEntries(name, { from: BigInt(high) + 1n })),
      older: low > bounds.first && (() => showEntries(name, { below: BigInt(low) })),
    });
    const shown = entries.length ? `Seqnos ${low} to ${high}` : "No entries in this range";
    report("well", `${shown}. The shard has ${bounds.first} to ${high > bounds.head ? high : bounds.head}.`);
  });
}

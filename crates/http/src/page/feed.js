// The live feed. A pause closes the stream, so nothing queues up, and the feed later resumes from its position.

const FEED_ROWS_MAX = 200;
const GAP_NAMES_MAX = 3;
const RECONNECT_MS = 1000;
const DRAW_MS = 100;

let position = null;                // the last event's id
let gaps = 0;                       // counted, because their rows scroll away
let paused = false;
let undrawn = [];                   // changes and gaps, oldest first

function resetFeed() {
  [position, gaps, undrawn] = [null, 0, []];
  setPaused(false);
  byId("feed").replaceChildren();
}

function setPaused(value) {
  paused = value;
  byId("pause").textContent = paused ? "Resume" : "Pause";
}

/** Rows are drawn in batches, because most changes of a busy feed are replaced before they can be seen. */
function addToFeed(item) {
  if (undrawn.push(item) === 1) setTimeout(drawFeed, DRAW_MS);
  if (undrawn.length > FEED_ROWS_MAX) undrawn.shift();
}

function drawFeed() {
  const cells = item => item.kind ? [nameCell(item.shard), ...entryCells(item)] : [gapCell(item)];
  byId("feed").prepend(...undrawn.splice(0).reverse().map(item => make("tr", "", ...cells(item))));
  for (const row of [...byId("feed").rows].slice(FEED_ROWS_MAX)) row.remove();
}

function gapCell({ shards, shard_count: total, is_certain: isCertain }) {
  const names = shards.slice(0, GAP_NAMES_MAX).map(({ shard, last }) => `${shortName(shard)} through seqno ${last}`);
  if (total > names.length) names.push(`and ${number(total - names.length)} more`);
  const notice = make("td", "notice", `${isCertain ? "Gap" : "Possible gap"}. Entries were removed before the feed read them: ${names.join(", ")}`);
  notice.colSpan = 6;
  notice.dataset.state = "warn";
  return notice;
}

/** Follows the feed until its connection fails. */
async function follow(signal) {
  const query = { prefix, skip_gaps: true, ...position ? { after: position } : { since: "now" } };
  let phase;
  for await (const { event, id, data } of stream("feed", query, signal)) {
    position = id ?? position;
    data.changes?.forEach(addToFeed);
    if (event === "gap") {
      addToFeed(data);
      gaps++;
    }
    if (phase && event === "message") continue;
    phase = event === "caught-up" ? "Live" : phase ?? "Catching up";
    report(gaps ? "warn" : "well", `${phase}: up to ${FEED_ROWS_MAX} changes, newest first.${gaps ? ` Gaps: ${number(gaps)}.` : ""}`);
  }
}

function showFeed() {
  openView("feed", async signal => {
    if (paused) return report("wait", "Paused.");
    while (!signal.aborted) {
      const error = await follow(signal).catch(error => error);
      signal.throwIfAborted();
      if (!error.retryable) {
        setPaused(true);
        throw error;
      }
      report("warn", `Reconnecting: ${error.message}`);
      await new Promise(resolve => setTimeout(resolve, RECONNECT_MS));
    }
  });
}

byId("pause").onclick = () => {
  setPaused(!paused);
  showFeed();
};
byId("skip").onclick = () => {
  resetFeed();
  showFeed();
};

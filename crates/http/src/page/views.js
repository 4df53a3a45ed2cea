// Switches between the data browser's views. Only the visible one has requests in flight.

let requests = new AbortController();
let prefix = "";
let reopen = () => showShards();

function report(state, text) {
  byId("data-status").dataset.state = state;
  byId("data-status").textContent = escaped(text);
}

/** Shows a view, and runs `load` with a signal that aborts when the view is replaced or closed. */
async function openView(view, load) {
  requests.abort();
  const { signal } = requests = new AbortController();
  reopen = () => openView(view, load);
  for (const part of document.querySelectorAll("[data-view]")) part.hidden = part.dataset.view !== view;
  for (const tab of ["shards", "feed"]) byId(`open-${tab}`).setAttribute("aria-pressed", tab === view);
  report("wait", "Loading …");
  try {
    await load(signal);
  } catch (error) {
    if (!signal.aborted) report("bad", `Cannot read the ${view}: ${error.message}`);
  }
}

byId("data").ontoggle = () => byId("data").open ? reopen() : requests.abort();
// The user may have opened it before this script ran.
if (byId("data").open) reopen();

/** Applies the prefix in the input field, then calls `show`. */
function filter(show) {
  if (prefix !== byId("prefix").value) {
    prefix = byId("prefix").value;
    shardCursors = [""];
    clearShards();
    resetFeed();
  }
  show();
}

byId("open-shards").onclick = () => filter(showShards);
byId("open-feed").onclick = () => filter(showFeed);
byId("filter").onsubmit = event => {
  event.preventDefault();
  filter(byId("feed").parentNode.hidden ? showShards : showFeed);
};

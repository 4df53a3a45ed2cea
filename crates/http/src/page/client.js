// The data browser's client of /v1. It sends only GET requests.

const SILENCE_MAX_MS = 15_000;      // three missed heartbeats of a stream

const failure = (message, retryable = false) => Object.assign(new Error(message), { retryable });

/** Parses JSON. An integer above 2^53 becomes a BigInt. */
const parse = text => JSON.parse(text, (_, value, context) => {
  if (typeof value !== "number" || value <= Number.MAX_SAFE_INTEGER) return value;
  if (!context) throw failure("this browser would round a number above 2^53; use a newer one");
  return BigInt(context.source);
});

const apiFailure = ({ error }) => failure(`${error.message} (${error.code})`, error.retryable);

/** Yields a successful response's text as it arrives. */
async function* receive(path, query, signal) {
  // `fetch` rejects a relative URL if the page's own has credentials.
  const url = new URL(`v1/${path}?${new URLSearchParams(query)}`, location.origin + location.pathname);
  const request = new AbortController();
  const abort = () => request.abort();
  const watched = async promise => {
    const timer = setTimeout(abort, SILENCE_MAX_MS);
    const result = await promise.finally(() => clearTimeout(timer)).catch(() => {
      throw failure("the node does not respond", true);
    });
    signal.throwIfAborted();
    return result;
  };
  signal.addEventListener("abort", abort);
  try {
    const response = await watched(fetch(url, { signal: request.signal }));
    if (!response.ok) {
      // A proxy's own error has another form.
      const body = await watched(response.json().catch(() => null));
      throw body?.error?.code ? apiFailure(body) : failure(`HTTP status ${response.status}`, response.status >= 500);
    }
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let part; !(part = await watched(reader.read())).done;) yield part.value;
  } finally {
    signal.removeEventListener("abort", abort);
    abort();
  }
}

async function get(path, query, signal) {
  let text = "";
  for await (const part of receive(path, query, signal)) text += part;
  return parse(text);
}

/** Yields each complete event's fields. An `EventSource` would hide error responses and heartbeats. */
async function* stream(path, query, signal) {
  let [partial, fields] = ["", {}];
  for await (const part of receive(path, query, signal)) {
    const lines = part.split("\n");
    lines[0] = partial + lines[0];
    partial = lines.pop();
    for (const line of lines) {
      const colon = line.indexOf(": ");
      if (colon > 0) fields[line.slice(0, colon)] = line.slice(colon + 2);
      if (line || !fields.data) continue;
      const data = parse(fields.data);
      if (fields.event === "failure") throw apiFailure(data);
      yield { ...fields, data };
      fields = {};
    }
  }
  throw failure("the node closed the connection", true);
}

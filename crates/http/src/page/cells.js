// Table cells for users' names and data, which are always escaped text of a bounded length.

const NAME_CHARS_MAX = 80;
const TEXT_CHARS_MAX = 256;
const BINARY_BYTES_MAX = 24;        // a multiple of 3, so that it ends with a base64 group

const cell = value => make("td", "", String(value ?? "–"));
/** A remark that users' text cannot imitate. */
const badge = text => make("span", "role", text);

function shortName(name) {
  const [chars, half] = [[...name], NAME_CHARS_MAX / 2];
  return escaped(chars.length > NAME_CHARS_MAX ? [...chars.slice(0, half), "…", ...chars.slice(-half)].join("") : name);
}

function nameCell(name) {
  const button = make("button", "", shortName(name));
  button.onclick = () => {
    showEntries(name);
    byId("newest").focus();
  };
  return make("td", "name", button);
}

function preview({ kind = "append", bytes: size, data, data_base64: base64 }) {
  if (kind !== "append") return [badge({ truncate: "truncated through this seqno", delete: "shard deleted" }[kind] ?? kind)];
  if (size === 0) return [badge("empty")];
  if (base64) {
    const hex = [...atob(base64.slice(0, BINARY_BYTES_MAX / 3 * 4))].map(byte => byte.charCodeAt(0).toString(16).padStart(2, "0"));
    return [badge("hex"), hex.join(" "), size > hex.length ? badge("…") : ""];
  }
  const start = [...data.slice(0, 2 * TEXT_CHARS_MAX)].slice(0, TEXT_CHARS_MAX).join("");
  return [escaped(start), data.length > start.length ? badge("…") : ""];
}

const entryCells = entry =>
  [cell(entry.seqno), make("td", "value", ...preview(entry)), ...[bytes(entry.bytes), entry.lsn, entry.time].map(cell)];

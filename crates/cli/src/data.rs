//! How entries and shards are printed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use headwater_protocol::text::Message;
use headwater_protocol::{Entry, Lsn, Seqno, ShardInfo, ShardName};
use serde::Serialize;

use crate::units;

/// An entry in JSON.
#[derive(Serialize, Debug)]
pub(crate) struct EntryJson {
    /// Its version.
    pub(crate) seqno: Seqno,
    /// How many bytes it has.
    pub(crate) bytes: usize,
    /// The bytes.
    #[serde(flatten)]
    pub(crate) data: DataJson,
}

/// Bytes in JSON without a loss: text under `data` if they are UTF-8, else base64 (RFC 4648, padded) under `data_base64`.
#[derive(Serialize, PartialEq, Eq, Debug)]
pub(crate) enum DataJson {
    /// UTF-8.
    #[serde(rename = "data")]
    Text(String),
    /// Anything else.
    #[serde(rename = "data_base64")]
    Base64(String),
}

impl From<&Entry> for EntryJson {
    fn from(entry: &Entry) -> EntryJson {
        let data = match std::str::from_utf8(&entry.data) {
            Ok(text) => DataJson::Text(text.to_owned()),
            Err(_) => DataJson::Base64(STANDARD.encode(&entry.data)),
        };
        EntryJson { seqno: entry.seqno, bytes: entry.data.len(), data }
    }
}

/// A shard's bounds and size in JSON. Bounds and LSN are null for a shard that was never written.
#[derive(Serialize, Debug)]
pub(crate) struct ShardJson<'a> {
    shard: &'a ShardName,
    /// Null for a deleted shard.
    first: Option<Seqno>,
    head: Option<Seqno>,
    entries: u64,
    bytes: u64,
    deleted: bool,
    changed_lsn: Option<Lsn>,
}

impl ShardJson<'_> {
    pub(crate) fn new<'a>(shard: &'a ShardName, info: Option<&ShardInfo>) -> ShardJson<'a> {
        ShardJson {
            shard,
            first: info.filter(|info| !info.deleted).map(|info| info.lo),
            head: info.map(|info| info.head),
            entries: info.map_or(0, ShardInfo::entries),
            bytes: info.map_or(0, |info| info.data_bytes),
            deleted: info.is_some_and(|info| info.deleted),
            changed_lsn: info.map(|info| info.lsn),
        }
    }
}

/// One escaped line of at most `width` characters. Binary data is shown only by its size.
pub(crate) fn preview(data: &[u8], width: usize) -> String {
    let Ok(text) = std::str::from_utf8(data) else {
        return format!("({} of binary data)", units::of(data.len() as u64, "byte", "bytes"));
    };
    let line = Message(String::from_iter(text.trim_end().chars().take(width + 1))).to_string();
    if line.chars().count() <= width { line } else { line.chars().take(width - 1).chain(['…']).collect() }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn json_holds_every_byte() {
        let json = |data: &'static [u8]| {
            let entry = Entry { seqno: Seqno::new(7).unwrap(), data: Bytes::from_static(data) };
            serde_json::to_string(&EntryJson::from(&entry)).unwrap()
        };
        assert_eq!(json(b"{\"a\":1}\n"), r#"{"seqno":7,"bytes":8,"data":"{\"a\":1}\n"}"#);
        assert_eq!(json(b""), r#"{"seqno":7,"bytes":0,"data":""}"#);
        assert_eq!(json(b"\xff\x00"), r#"{"seqno":7,"bytes":2,"data_base64":"/wA="}"#);
    }

    #[test]
    fn a_preview_is_one_harmless_line() {
        assert_eq!(preview(b"a\nb\n", 10), r"a\nb");
        assert_eq!(preview("€€€€".as_bytes(), 4), "€€€€");
        assert_eq!(preview("€€€€€".as_bytes(), 4), "€€€…");
        assert_eq!(preview(b"\x1b[2J", 10), r"\x1b[2J");
        assert_eq!(preview(b"\xff\xfe", 10), "(2 bytes of binary data)");
    }
}

//! How entries are printed as text.

use headwater_protocol::text::Message;
use headwater_protocol::{Entry, EntryMeta};

use crate::{time, units};

/// An entry's LSN and commit time, or dashes.
pub(crate) fn meta_cells(meta: Option<EntryMeta>) -> [String; 2] {
    meta.map_or_else(
        || ["-", "-"].map(String::from),
        |meta| [meta.lsn.to_string(), time::format(meta.time_ms)],
    )
}

/// An entry as a watch prints it.
pub(crate) fn watch_line(entry: &Entry, meta: Option<EntryMeta>) -> String {
    let ([lsn, time], size) = (meta_cells(meta), units::bytes(entry.data.len() as u64));
    format!("{:>8}  {lsn:>12}  {time:>24}  {size:>10}  {}", entry.seqno, preview(&entry.data, 100))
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
    use headwater_json::EntryJson;
    use headwater_protocol::{Lsn, Seqno};

    use super::*;

    #[test]
    fn json_holds_every_byte() {
        let json = |data: &'static [u8]| {
            let entry = Entry { seqno: Seqno::new(7).unwrap(), data: Bytes::from_static(data) };
            serde_json::to_string(&EntryJson::new(&entry, None)).unwrap()
        };
        assert_eq!(
            json(b"{\"a\":1}\n"),
            r#"{"seqno":7,"lsn":null,"step":null,"time":null,"bytes":8,"data":"{\"a\":1}\n"}"#
        );
        assert_eq!(json(b""), r#"{"seqno":7,"lsn":null,"step":null,"time":null,"bytes":0,"data":""}"#);
        assert_eq!(
            json(b"\xff\x00"),
            r#"{"seqno":7,"lsn":null,"step":null,"time":null,"bytes":2,"data_base64":"/wA="}"#
        );
    }

    #[test]
    fn the_printed_time_parses_to_the_same_millisecond() {
        let (entry, meta) = (
            Entry { seqno: Seqno::ZERO, data: "x".into() },
            Some(EntryMeta::new(Lsn::new(88), 2, 86_400_050)),
        );
        let time = serde_json::json!(EntryJson::new(&entry, meta))["time"].as_str().unwrap().to_owned();
        assert_eq!((&*time, time::parse(&time).unwrap().unix_ms), ("1970-01-02T00:00:00.050Z", 86_400_050));
        assert_eq!(
            Vec::from_iter(watch_line(&entry, meta).split_whitespace()),
            ["0", "88", &time, "1", "B", "x"]
        );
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

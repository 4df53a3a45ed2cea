//! An entry and its commit time.

use std::fmt;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use headwater_protocol::{Entry, EntryMeta};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

/// An entry. Its `lsn`, `step` and `time` are null if it is from before log format 3.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Entry", transform = crate::schema::has_data)]
pub struct EntryJson {
    seqno: u64,
    /// The LSN that its write returned.
    lsn: Option<u64>,
    /// The number of changes before it in its atomic commit.
    step: Option<u16>,
    /// The commit time, as RFC 3339 in UTC.
    #[schemars(with = "Option<String>", extend("format" = "date-time"))]
    time: Option<Time>,
    /// The size of the data.
    bytes: usize,
    /// The data, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    data: Option<Data>,
    /// The data in padded base64, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    data_base64: Option<Data>,
}

impl EntryJson {
    /// Shares the entry's data.
    pub fn new(entry: &Entry, meta: Option<EntryMeta>) -> EntryJson {
        let (data, is_text) = (|| Data(entry.data.clone()), str::from_utf8(&entry.data).is_ok());
        EntryJson {
            seqno: entry.seqno.get(),
            lsn: meta.map(|meta| meta.lsn.get()),
            step: meta.map(|meta| meta.step),
            time: meta.map(|meta| Time(meta.time_ms)),
            bytes: entry.data.len(),
            data: is_text.then(data),
            data_base64: (!is_text).then(data),
        }
    }
}

/// Text if it is UTF-8, and otherwise base64.
struct Data(Bytes);

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match str::from_utf8(&self.0) {
            Ok(text) => out.serialize_str(text),
            Err(_) => out.collect_str(&Base64Display::new(&self.0, &STANDARD)),
        }
    }
}

/// A time that is written as RFC 3339 in UTC, with milliseconds.
pub struct Time(u64);

impl Time {
    /// A time in Unix milliseconds.
    pub fn from_unix_ms(unix_ms: u64) -> Time {
        Time(unix_ms)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.try_into().ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()) {
            Some(time) => write!(f, "{time:.3}"),
            None => write!(f, "{} ms", self.0),
        }
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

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
        let (data, is_text) = (|| Data(Some(entry.data.clone())), str::from_utf8(&entry.data).is_ok());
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

/// A JSON form with an entry's data.
pub trait HasData {
    /// Takes the data if it has at least `bytes_min`, and returns whether it is text. The form then serializes an empty
    /// byte array in its place, so that the caller can encode the data in pieces.
    fn take_data(&mut self, bytes_min: usize) -> Option<(Bytes, bool)>;
}

impl HasData for EntryJson {
    fn take_data(&mut self, bytes_min: usize) -> Option<(Bytes, bool)> {
        let is_text = self.data.is_some();
        let Data(data) = self.data.as_mut().or(self.data_base64.as_mut())?;
        Some((data.take_if(|data| data.len() >= bytes_min)?, is_text))
    }
}

/// Text if it is UTF-8, and otherwise base64. It is `None` once it was taken.
struct Data(Option<Bytes>);

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Some(data) = &self.0 else { return out.serialize_bytes(&[]) };
        match str::from_utf8(data) {
            Ok(text) => out.serialize_str(text),
            Err(_) => out.collect_str(&Base64Display::new(data, &STANDARD)),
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

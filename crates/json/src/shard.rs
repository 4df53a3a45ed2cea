//! A shard's name, bounds and head.

use bytes::Bytes;
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::{Entry, EntryMeta, Seqno, ShardInfo, ShardName};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{EntryJson, HasData};

/// A shard's name: 1 to 1,024 bytes of UTF-8.
#[derive(JsonSchema)]
#[schemars(inline)]
pub struct Name(#[schemars(with = "String", length(min = 1, max = SHARD_NAME_BYTES_MAX))] ShardName);

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Name, D::Error> {
        ShardName::new(&String::deserialize(input)?).map(Name).map_err(Error::custom)
    }
}

impl From<Name> for ShardName {
    fn from(name: Name) -> ShardName {
        name.0
    }
}

/// An entry's sequence number in its shard.
#[derive(Clone, Copy, JsonSchema)]
#[schemars(inline)]
pub struct SeqnoJson(#[schemars(with = "u64", range(max = i64::MAX))] Seqno);

impl<'de> Deserialize<'de> for SeqnoJson {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<SeqnoJson, D::Error> {
        Seqno::new(u64::deserialize(input)?).map(SeqnoJson).map_err(Error::custom)
    }
}

impl From<SeqnoJson> for Seqno {
    fn from(seqno: SeqnoJson) -> Seqno {
        seqno.0
    }
}

/// A shard's bounds and size. Bounds and LSN are null for a shard that was never written.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Shard")]
pub struct ShardJson {
    #[schemars(with = "String")]
    shard: ShardName,
    /// The lowest seqno; null for a deleted shard.
    first: Option<u64>,
    /// The largest seqno, also of a deleted shard.
    head: Option<u64>,
    entries: u64,
    bytes: u64,
    deleted: bool,
    /// The LSN of the last append, truncate or deletion.
    changed_lsn: Option<u64>,
}

impl ShardJson {
    /// `info` is `None` for a shard that was never written.
    pub fn new(shard: &ShardName, info: Option<&ShardInfo>) -> ShardJson {
        ShardJson {
            shard: shard.clone(),
            first: info.filter(|info| !info.deleted).map(|info| info.lo.get()),
            head: info.map(|info| info.head.get()),
            entries: info.map_or(0, ShardInfo::entries),
            bytes: info.map_or(0, |info| info.data_bytes),
            deleted: info.is_some_and(|info| info.deleted),
            changed_lsn: info.map(|info| info.lsn.get()),
        }
    }
}

/// A shard's bounds and its newest entry.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "ShardWithHead")]
pub struct HeadJson {
    #[serde(flatten)]
    shard: ShardJson,
    /// Null if the shard has none, or only bounds were requested.
    entry: Option<EntryJson>,
}

impl HeadJson {
    /// `meta` is that of the head.
    pub fn new(shard: &ShardName, info: Option<&ShardInfo>, meta: Option<EntryMeta>) -> HeadJson {
        let entry = info.and_then(|info| Some(Entry { seqno: info.head, data: info.head_data.clone()? }));
        HeadJson {
            shard: ShardJson::new(shard, info),
            entry: entry.map(|entry| EntryJson::new(&entry, meta)),
        }
    }
}

impl HasData for HeadJson {
    fn take_data(&mut self, bytes_min: usize) -> Option<(Bytes, bool)> {
        self.entry.as_mut()?.take_data(bytes_min)
    }
}

//! A feed's changes and gaps.

use bytes::Bytes;
use headwater_protocol::feed::{FeedChange, FeedGap};
use headwater_protocol::{Entry, ShardName};
use schemars::JsonSchema;
use serde::Serialize;

use crate::{EntryJson, HasData};

/// One change to one shard. For a removal, `seqno` is the last removed entry, and the data is empty.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Change")]
pub struct ChangeJson {
    #[schemars(extend("enum" = ["append", "truncate", "delete"]))]
    kind: &'static str,
    #[schemars(with = "String")]
    shard: ShardName,
    #[serde(flatten)]
    entry: EntryJson,
}

impl From<&FeedChange> for ChangeJson {
    fn from(change: &FeedChange) -> ChangeJson {
        let entry = EntryJson::new(&Entry { seqno: change.seqno, data: change.data.clone() }, change.meta);
        ChangeJson { kind: change.kind.name(), shard: change.shard.clone(), entry }
    }
}

impl HasData for ChangeJson {
    fn take_data(&mut self, bytes_min: usize) -> Option<(Bytes, bool)> {
        self.entry.take_data(bytes_min)
    }
}

/// Entries that were truncated or deleted before a feed reached them.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Gap")]
pub struct GapJson {
    /// The first 100 affected shards.
    shards: Vec<Removed>,
    shard_count: u64,
    /// False if the entries may have preceded the feed's position.
    is_certain: bool,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Removed {
    #[schemars(with = "String")]
    shard: ShardName,
    /// The last removed seqno.
    last: u64,
}

impl From<&FeedGap> for GapJson {
    fn from(gap: &FeedGap) -> GapJson {
        let shards =
            gap.shards.iter().map(|(shard, last)| Removed { shard: shard.clone(), last: last.get() });
        GapJson { shards: shards.collect(), shard_count: gap.shard_count, is_certain: gap.is_certain }
    }
}

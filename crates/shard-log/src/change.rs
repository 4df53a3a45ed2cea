use bytes::Bytes;
use headwater_protocol::{Seqno, ShardName};

/// One change to one shard, as the log records it and as the RW and ROs apply it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds the entry at `seqno`: one past the head, or a new shard's first (0, or where an imported log
    /// starts).
    Append {
        /// The shard.
        shard: ShardName,
        /// The new head.
        seqno: Seqno,
        /// The entry's bytes, in their own allocation so that they keep no other memory alive.
        data: Bytes,
    },
    /// Entries below `cut` are removed.
    Truncate {
        /// The shard.
        shard: ShardName,
        /// The new lowest seqno; at most the head.
        cut: Seqno,
    },
}

//! Client requests.

mod codec;
mod peek;

use bytes::Bytes;

use crate::commit::Commit;
use crate::feed::FeedStart;
use crate::forwarding::Hop;
#[cfg(doc)]
use crate::limits::HEADS_MAX;
use crate::request_id::WriteAttempt;
#[cfg(doc)]
use crate::response::Response;
use crate::retention::RetentionPolicy;
use crate::shard_write::ShardWrite;
use crate::{CommitMode, Consistency, Lsn, Seqno, ShardName};
pub(crate) use codec::{own, put_data};
pub use peek::PeekedRead;

/// A request with its id and deadline.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestFrame {
    /// Chosen by the client and echoed in the response; unique among a connection's requests in flight.
    pub id: u64,
    /// The timeout in ms from the request's arrival at the node; 0 selects the node's default.
    pub deadline_ms: u32,
    /// The operation.
    pub request: Request,
}

/// Any request. Each can also get an error as its response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// The entry with the largest seqno.
    Head {
        /// The shard.
        shard: ShardName,
        /// The consistency level.
        consistency: Consistency,
    },
    /// Entries with seqno ≥ `from`, ascending.
    Scan {
        /// The shard.
        shard: ShardName,
        /// Lowest seqno wanted.
        from: Seqno,
        /// The maximum number of entries.
        limit: u32,
        /// The maximum data size. The first entry is returned whatever its size.
        bytes_max: u32,
        /// The consistency level.
        consistency: Consistency,
    },
    /// Names of shards, in order.
    Shards {
        /// The prefix of the names; empty for all.
        prefix: String,
        /// Names after this one; empty for the first page.
        after: String,
        /// The maximum number of names.
        limit: u32,
        /// The consistency level.
        consistency: Consistency,
    },
    /// Appends `data` iff `expected` is the head, or the shard was never written and `expected` is none.
    CompareAndSet {
        /// The shard.
        shard: ShardName,
        /// The expected head.
        expected: Option<Seqno>,
        /// The new entry's bytes.
        data: Bytes,
        /// The commit mode; `None` selects the RW's default.
        commit: Option<CommitMode>,
    },
    /// The administrative first write at a given seqno, for a log that begins past 0. The shard must never have been written.
    Begin {
        /// The shard.
        shard: ShardName,
        /// The first entry's seqno.
        seqno: Seqno,
        /// The first entry's bytes.
        data: Bytes,
        /// The commit mode; `None` selects the RW's default.
        commit: Option<CommitMode>,
    },
    /// Removes entries below `cut`, never the head.
    Truncate {
        /// The shard.
        shard: ShardName,
        /// The new lowest seqno.
        cut: Seqno,
        /// The commit mode; `None` selects the RW's default.
        commit: Option<CommitMode>,
    },
    /// Every entry from `from` on, as each becomes visible, until [`Request::Unwatch`] or the connection ends.
    Watch {
        /// The shard.
        shard: ShardName,
        /// The first entry wanted.
        from: Seqno,
    },
    /// Ends a watch. The response, [`Response::WatchEnded`], has the
    /// watch's request id.
    Unwatch {
        /// The watch's request id.
        watch: u64,
    },
    /// The node's status.
    Status,
    /// JSON of an [`Order`](crate::order::Order).
    Order(Bytes),
    /// An atomic commit. The response is [`Response::Commit`].
    Commit {
        /// The conditions and operations.
        commit: Commit,
        /// The commit mode; `None` selects the RW's default.
        mode: Option<CommitMode>,
    },
    /// The state of several shards at one LSN. The response is [`Response::Heads`].
    Heads {
        /// Up to [`HEADS_MAX`] shards.
        shards: Vec<ShardName>,
        /// Whether to return each head's data. The request then fails if their total
        /// size exceeds [`HEADS_BYTES_MAX`](crate::limits::HEADS_BYTES_MAX).
        with_data: bool,
        /// The consistency level.
        consistency: Consistency,
    },
    /// A shard's last entries, ascending. The response is a scan, whose `more` says that a limit
    /// left out earlier entries.
    Tail {
        /// The shard.
        shard: ShardName,
        /// The maximum number of entries.
        limit: u32,
        /// The maximum data size. The head is returned whatever its size.
        bytes_max: u32,
        /// The consistency level.
        consistency: Consistency,
    },
    /// Bounds and sizes of shards, in name order. The response is [`Response::List`].
    List {
        /// The prefix of the names; empty for all.
        prefix: String,
        /// Names after this one; empty for the first page.
        after: String,
        /// The maximum number of shards.
        limit: u32,
        /// Whether to include tombstones.
        with_deleted: bool,
        /// The consistency level.
        consistency: Consistency,
    },
    /// The state of every shard with a prefix, and then of each that changes, as a stream of
    /// [`Response::Changed`]. It ends like a watch.
    WatchPrefix {
        /// The prefix of the names; empty for all.
        prefix: String,
    },
    /// A head, scan, tail, heads, watch or prefix watch whose responses may be
    /// [`Response::WithMeta`]. A node refuses any other. Wrapping it again does not change its encoding.
    WithMeta(Box<Request>),
    /// The changes under a prefix in commit order, as a stream of [`Response::Feed`]. It ends
    /// like a watch.
    Feed {
        /// The prefix of the names; empty for all.
        prefix: String,
        /// Where it starts.
        start: Box<FeedStart>,
        /// How current the node must be at the start.
        consistency: Consistency,
    },
    /// Replaces the retention policy of a prefix. The response is that of a commit, without effects if nothing changed.
    SetRetention {
        /// The policy.
        policy: Box<RetentionPolicy>,
        /// The commit mode; `None` selects the RW's default.
        mode: Option<CommitMode>,
    },
    /// Like [`Request::SetRetention`], to remove a policy.
    RemoveRetention {
        /// The policy's prefix.
        prefix: String,
        /// The commit mode; `None` selects the RW's default.
        mode: Option<CommitMode>,
    },
    /// The policies that concern the user's shards. The response is [`Response::Retention`].
    /// Release db3af3b2 omits their tombstone ages without [`Request::WithMeta`].
    Retention {
        /// The consistency level.
        consistency: Consistency,
    },
    /// A write to one shard. The response is a `Committed` or `Truncated`, or a commit's conflict.
    WriteShard {
        /// The write.
        write: ShardWrite,
        /// The commit mode; `None` selects the RW's default.
        mode: Option<CommitMode>,
    },
    /// A write with a request id. Its response may be a [`Response::Recorded`]. It cannot be nested.
    WithId(Box<(WriteAttempt, Request)>),
    /// The end of the RW's log, for [`WriteAttempt::since`]. The response is that of a commit without effects.
    LogEnd,
    /// A feed or a prefix watch with [marks](Response::Mark). A connection can have one. It needs access to the
    /// whole prefix.
    View {
        /// The prefix of the names; empty for all.
        prefix: String,
        /// Where the feed starts; `None` selects a prefix watch.
        start: Option<Box<FeedStart>>,
        /// How current the node must be at the start.
        consistency: Consistency,
    },
    /// Requests a mark from the connection's view, which ends if the node cannot meet the level (V3). One can be in
    /// flight. The mark has the id of either request.
    Sync {
        /// How current the mark must be.
        consistency: Consistency,
        /// A strong mark has at least this LSN, if that has committed.
        floor: Lsn,
    },
    /// A write, with or without an id, or a [`Request::LogEnd`], on its way to the RW. The response is that of the plain
    /// request.
    Forwarded(Box<(Hop, Request)>),
}

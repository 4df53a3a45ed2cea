//! A node's responses.

mod codec;
mod meta;

use bytes::Bytes;

use crate::commit::Outcome;
use crate::feed::{FeedBatch, FeedGap};
use crate::retention::RetentionPolicy;
use crate::{Entry, Error, Lsn, PackedMeta, Seqno, Served, ShardInfo, ShardName};
pub use codec::encode_head;
pub(crate) use codec::{count, effect, put_effect};

/// The state that a read reflects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reflects {
    /// The LSN of that state. A later read at this LSN or beyond sees everything that this one saw.
    pub lsn: Lsn,
    /// How it was served.
    pub served: Served,
}

/// One response. A watch receives many.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// The result of a head request.
    Head {
        /// The head; none if the shard was never written.
        entry: Option<Entry>,
        /// The state that was read.
        reflects: Reflects,
    },
    /// The result of a scan.
    Scan {
        /// The entries, ascending, without gaps.
        entries: Vec<Entry>,
        /// Whether a limit was reached before the last entry.
        more: bool,
        /// The state that was read.
        reflects: Reflects,
    },
    /// The result of a shard listing.
    Shards {
        /// The names, in order.
        names: Vec<ShardName>,
        /// Whether the limit was reached before the last name.
        more: bool,
        /// The state that was read.
        reflects: Reflects,
    },
    /// The write is durable and visible.
    Committed {
        /// The new entry's seqno.
        seqno: Seqno,
        /// The end of its record.
        lsn: Lsn,
    },
    /// `expected` was not the head. This is a result, not an error.
    Mismatch {
        /// The head; none if the shard was never written.
        head: Option<Seqno>,
        /// A read at this LSN or beyond sees that head.
        lsn: Lsn,
    },
    /// The result of a truncate.
    Truncated {
        /// The number of entries removed; 0 if none were below the cut.
        removed: u64,
        /// The end of its record, or the visible LSN where nothing was removed.
        lsn: Lsn,
    },
    /// The next entries of a watch.
    Watched {
        /// The entries, following the ones before without a gap.
        entries: Vec<Entry>,
        /// The LSN they reflect.
        lsn: Lsn,
    },
    /// A watch ended at the client's request.
    WatchEnded,
    /// The JSON of a [`NodeStatus`](crate::status::NodeStatus).
    Status(Bytes),
    /// The acknowledgement of a control command: the JSON of an [`Obeyed`](crate::order::Obeyed).
    Obeyed(Bytes),
    /// The request was refused, or its outcome is unknown.
    Error(Error),
    /// The result of an atomic commit.
    Commit(Outcome),
    /// The state of several shards.
    Heads {
        /// One per requested shard, in order; none for a shard that was never written.
        shards: Vec<Option<ShardInfo>>,
        /// The shards have exactly these states at this LSN.
        reflects: Reflects,
    },
    /// One page of a listing.
    List {
        /// The shards in name order, without data.
        shards: Vec<ShardInfo>,
        /// Whether more shards follow.
        more: bool,
        /// The shards of this page have exactly these states at this LSN.
        reflects: Reflects,
    },
    /// The next states of a prefix watch, tombstones included. A shard's later state replaces its earlier one.
    Changed {
        /// The shards. Small heads come with their data.
        shards: Vec<ShardInfo>,
        /// If false, the states received so far are those of the whole prefix at `lsn`.
        more: bool,
        /// No state received so far is later than this LSN.
        lsn: Lsn,
    },
    /// A plain response, and the metadata of each of its entries, or of each shard's head. Only a
    /// [`Request::WithMeta`](crate::request::Request::WithMeta) gets it, and only if some entry has metadata.
    WithMeta(Box<Response>, Vec<PackedMeta>),
    /// The next part of a feed.
    Feed {
        /// Entries that this and later batches lack. The batch's positions accept that loss.
        gap: Option<FeedGap>,
        /// The changes.
        batch: Box<FeedBatch>,
    },
    /// Retention policies.
    Retention {
        /// The policies, sorted by prefix.
        policies: Vec<RetentionPolicy>,
        /// The state that they come from.
        reflects: Reflects,
    },
    /// The result of a write with a request id, if it holds for all attempts with that id, even as an error (I2).
    Recorded {
        /// Whether it is the result of an earlier attempt.
        repeated: bool,
        /// A plain response.
        response: Box<Response>,
    },
    /// A view's responses so far give exactly the state of its prefix at an LSN (V2).
    Mark {
        /// That LSN.
        lsn: Lsn,
        /// Whether it completes the [sync](crate::request::Request::Sync) in flight.
        synced: bool,
    },
}

impl From<Error> for Response {
    fn from(error: Error) -> Response {
        Response::Error(error)
    }
}

impl Response {
    /// The error, if this is one.
    pub fn error(&self) -> Option<&Error> {
        match self {
            Response::Error(error) => Some(error),
            _ => None,
        }
    }
}

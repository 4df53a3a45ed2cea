//! The requests that a role handles, whatever the endpoint or protocol version.

mod identified;

use bytes::Bytes;
use headwater_protocol::commit::Commit;
use headwater_protocol::feed::FeedStart;
use headwater_protocol::shard_write::ShardWrite;
use headwater_protocol::{CommitMode, Consistency, Seqno, ShardName};

pub use self::identified::Identified;
use crate::reserved::policies::PolicyChange;
use crate::{Prefix, ViewRequest};

/// A request. The messages of [`headwater_protocol`] with the same names document the fields.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Operation {
    Read(Read, Consistency),
    /// A write and its commit mode; `None` selects the RW's default.
    Write(Write, Option<CommitMode>),
    Watch {
        shard: ShardName,
        from: Seqno,
        with_meta: bool,
    },
    WatchPrefix {
        prefix: Prefix,
        with_meta: bool,
    },
    Feed {
        prefix: Prefix,
        start: Box<FeedStart>,
        consistency: Consistency,
    },
    View(Box<ViewRequest>),
    Status,
    LogEnd,
    /// A control command, as JSON.
    Command(Bytes),
}

/// A read. Limits above the protocol's are lowered to those.
///
/// `with_meta` requests a [`Reply::WithMeta`](crate::Reply::WithMeta).
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum Read {
    Head {
        shard: ShardName,
        with_meta: bool,
    },
    Scan {
        shard: ShardName,
        from: Seqno,
        limit: u32,
        bytes_max: u32,
        with_meta: bool,
    },
    Tail {
        shard: ShardName,
        limit: u32,
        bytes_max: u32,
        with_meta: bool,
    },
    Heads {
        shards: Vec<ShardName>,
        with_data: bool,
    },
    HeadsWithMeta {
        shards: Vec<ShardName>,
        with_data: bool,
    },
    /// A listing of names only.
    Names {
        prefix: Prefix,
        after: String,
        limit: u32,
    },
    List {
        prefix: Prefix,
        after: String,
        limit: u32,
        with_deleted: bool,
    },
    /// The retention policies that overlap a prefix.
    Policies {
        prefix: Prefix,
    },
}

/// A write.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub enum Write {
    CompareAndSet { shard: ShardName, expected: Option<Seqno>, data: Bytes },
    Begin { shard: ShardName, seqno: Seqno, data: Bytes },
    Truncate { shard: ShardName, cut: Seqno },
    Commit(Commit),
    Retention(Box<PolicyChange>),
    Shard(ShardWrite),
    Identified(Box<Identified>),
}

/// How a request is counted, and what happens to it at shutdown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Has no effect, so a shutdown may reject it while it is in flight.
    Read,
    Write,
    Watch,
    Control,
}

impl Operation {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Operation::Read(..) => Kind::Read,
            Operation::Write(..) => Kind::Write,
            Operation::Watch { .. }
            | Operation::WatchPrefix { .. }
            | Operation::Feed { .. }
            | Operation::View(_) => Kind::Watch,
            Operation::Status | Operation::LogEnd | Operation::Command(_) => Kind::Control,
        }
    }
}

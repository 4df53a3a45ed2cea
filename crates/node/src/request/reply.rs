//! The replies of a role, whatever the endpoint or protocol version.

use bytes::Bytes;
use headwater_protocol::commit::Outcome;
use headwater_protocol::feed::{FeedBatch, FeedGap};
use headwater_protocol::response::Reflects;
use headwater_protocol::retention::RetentionPolicy;
use headwater_protocol::{Entry, Error, Lsn, PackedMeta, Seqno, ShardInfo, ShardName};
use headwater_shard_log::query::Scanned;

/// The result of an [`Operation`](crate::Operation). A watch has many.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum Reply {
    Head {
        entry: Option<Entry>,
        reflects: Reflects,
    },
    /// The result of a scan or a tail.
    Scan {
        entries: Vec<Entry>,
        more: bool,
        reflects: Reflects,
    },
    Heads {
        shards: Vec<Option<ShardInfo>>,
        reflects: Reflects,
    },
    Names {
        names: Vec<ShardName>,
        more: bool,
        reflects: Reflects,
    },
    List {
        shards: Vec<ShardInfo>,
        more: bool,
        reflects: Reflects,
    },
    Retention {
        policies: Vec<RetentionPolicy>,
        reflects: Reflects,
    },
    Committed {
        seqno: Seqno,
        lsn: Lsn,
    },
    Mismatch {
        head: Option<Seqno>,
        lsn: Lsn,
    },
    Truncated {
        removed: u64,
        lsn: Lsn,
    },
    Commit(Outcome),
    /// The result of all attempts with a request id.
    Recorded {
        repeated: bool,
        reply: Box<Reply>,
    },
    Watched {
        entries: Vec<Entry>,
        lsn: Lsn,
    },
    Changed {
        shards: Vec<ShardInfo>,
        more: bool,
        lsn: Lsn,
    },
    Feed {
        gap: Option<FeedGap>,
        batch: Box<FeedBatch>,
    },
    Mark {
        lsn: Lsn,
        synced: bool,
    },
    WatchEnded,
    /// A reply, and the metadata of each of its entries or shards' heads. A reply that is not wrapped has none.
    WithMeta(Box<Reply>, Vec<PackedMeta>),
    /// The node's status, as JSON.
    Status(Bytes),
    /// The acknowledgement of a control command, as JSON.
    Acknowledged(Bytes),
    Error(Error),
}

impl Reply {
    #[inline]
    pub(crate) fn scanned(Scanned { entries, metas, more, reflects, .. }: Scanned) -> Reply {
        Reply::Scan { entries, more, reflects }.with_meta(metas)
    }

    /// Adds the metadata of its entries, if any has some.
    pub(crate) fn with_meta(self, metas: Vec<PackedMeta>) -> Reply {
        if metas.iter().all(|meta| meta.is_none()) { self } else { Reply::WithMeta(Box::new(self), metas) }
    }

    /// Splits off the metadata. It is empty if no entry has any.
    pub fn split_meta(self) -> (Reply, Vec<PackedMeta>) {
        if let Reply::WithMeta(reply, metas) = self { (*reply, metas) } else { (self, Vec::new()) }
    }

    /// Marks it as the result of all attempts with its request id.
    pub fn recorded(self, repeated: bool) -> Reply {
        Reply::Recorded { repeated, reply: Box::new(self) }
    }

    /// The error, if this is one.
    pub fn error(&self) -> Option<&Error> {
        let plain = if let Reply::Recorded { reply, .. } = self { reply } else { self };
        if let Reply::Error(error) = plain { Some(error) } else { None }
    }

    /// The state that a read's result reflects.
    pub fn reflects(&self) -> Option<Reflects> {
        match self {
            Reply::Head { reflects, .. }
            | Reply::Scan { reflects, .. }
            | Reply::Heads { reflects, .. }
            | Reply::Names { reflects, .. }
            | Reply::List { reflects, .. }
            | Reply::Retention { reflects, .. } => Some(*reflects),
            Reply::WithMeta(reply, _) => reply.reflects(),
            _ => None,
        }
    }

    /// The LSN that the result of a read or a write reflects.
    pub fn lsn(&self) -> Option<Lsn> {
        match self {
            Reply::Committed { lsn, .. } | Reply::Mismatch { lsn, .. } | Reply::Truncated { lsn, .. } => {
                Some(*lsn)
            }
            Reply::Commit(outcome) => Some(outcome.lsn()),
            Reply::Recorded { reply, .. } => reply.lsn(),
            read => read.reflects().map(|reflects| reflects.lsn),
        }
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Reply {
        Reply::Error(error)
    }
}

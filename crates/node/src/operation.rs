//! The requests that a role handles and their replies, whatever the endpoint or protocol version.

mod identified;

use bytes::Bytes;
use headwater_protocol::commit::{Commit, Outcome};
use headwater_protocol::feed::{FeedBatch, FeedGap, FeedStart};
use headwater_protocol::response::Reflects;
use headwater_protocol::retention::RetentionPolicy;
use headwater_protocol::shard_write::ShardWrite;
use headwater_protocol::text::Name;
use headwater_protocol::{
    CommitMode, Consistency, Entry, Error, Lsn, PackedMeta, Seqno, ShardInfo, ShardName,
};
use headwater_security::{Principal, Role};

pub use self::identified::Identified;
use crate::reserved::policies::PolicyChange;
use crate::{PlannedScan, Prefix};

/// A request. The messages of [`headwater_protocol`] with the same names document the fields.
#[derive(Debug)]
#[non_exhaustive]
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
    Status,
    LogEnd,
    /// A control command, as JSON.
    Command(Bytes),
}

/// A read. Limits above the protocol's are lowered to those.
///
/// `with_meta` requests a [`Reply::WithMeta`].
#[derive(Clone, Debug)]
#[non_exhaustive]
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
    Retention {
        prefix: Prefix,
    },
}

/// A write.
#[derive(Clone, Debug)]
#[non_exhaustive]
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

/// The result of an [`Operation`]. A watch has many.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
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
    /// The state has passed a [barrier](crate::Lookup::Barrier). No client receives this.
    Passed(Reflects),
    /// A scan that has yet to read evicted entries. No client receives this.
    Planned(Box<PlannedScan>),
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
    WatchEnded,
    /// A reply, and the metadata of each of its entries or shards' heads. A reply that is not wrapped has none.
    WithMeta(Box<Reply>, Vec<PackedMeta>),
    /// The node's status, as JSON.
    Status(Bytes),
    /// The acknowledgement of a control command, as JSON.
    Acknowledged(Bytes),
    Error(Error),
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
            Operation::Watch { .. } | Operation::WatchPrefix { .. } | Operation::Feed { .. } => Kind::Watch,
            Operation::Status | Operation::LogEnd | Operation::Command(_) => Kind::Control,
        }
    }

    /// Narrows a listing, prefix watch or feed to the user's prefixes, then checks that the user's role suffices and
    /// that every name and prefix is accessible.
    #[inline]
    pub fn authorize(&mut self, user: &Principal) -> Result<(), Error> {
        match self {
            Operation::Read(
                Read::Head { shard, .. } | Read::Scan { shard, .. } | Read::Tail { shard, .. },
                _,
            )
            | Operation::Watch { shard, .. } => user.require(Role::Reader, shard.as_str()),
            Operation::Read(Read::Heads { shards, .. } | Read::HeadsWithMeta { shards, .. }, _) => {
                shards.iter().try_for_each(|shard| user.require(Role::Reader, shard.as_str()))
            }
            Operation::Read(
                Read::Names { prefix, .. } | Read::List { prefix, .. } | Read::Retention { prefix },
                _,
            )
            | Operation::WatchPrefix { prefix, .. }
            | Operation::Feed { prefix, .. } => prefix.narrow(user),
            Operation::Write(write, _) => write.authorize(user),
            // A status reveals no shard's contents.
            Operation::Status | Operation::LogEnd => user.require_role(Role::Reader),
            Operation::Command(_) => user.require_role(Role::Admin),
        }
    }
}

impl Write {
    fn authorize(&mut self, user: &Principal) -> Result<(), Error> {
        match self {
            Write::CompareAndSet { shard, .. }
            | Write::Begin { shard, .. }
            | Write::Truncate { shard, .. }
            | Write::Shard(ShardWrite { shard, .. }) => user.require(Role::Writer, shard.as_str()),
            Write::Commit(commit) => {
                // A commit without operations only reads.
                let needed = if commit.operations.is_empty() { Role::Reader } else { Role::Writer };
                let conditions = commit.conditions.iter().map(|condition| condition.name());
                let operations = commit.operations.iter().map(|operation| operation.shard().as_str());
                user.require_role(needed)?;
                authorize_items(user, "condition", conditions)?;
                authorize_items(user, "operation", operations)
            }
            Write::Retention(change) => user.require(Role::Admin, &change.policy.prefix),
            Write::Identified(identified) => identified.authorize(user),
        }
    }
}

/// Checks the names in a commit's conditions or operations. The error says which one is inaccessible.
fn authorize_items<'a>(
    user: &Principal,
    what: &str,
    names: impl Iterator<Item = &'a str>,
) -> Result<(), Error> {
    names.enumerate().try_for_each(|(index, name)| match user.require(Role::Reader, name) {
        Err(Error::Denied(why)) => Err(Error::Denied(format!(
            "{why}, but the commit's {what} at index {index} names `{}`",
            Name(name)
        ))),
        result => result,
    })
}

impl Reply {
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
            | Reply::Retention { reflects, .. }
            | Reply::Passed(reflects) => Some(*reflects),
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

#[cfg(test)]
mod tests;

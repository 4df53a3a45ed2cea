//! Records and checks the calls of the [atomic workload](crate::load::atomic): commits over several shards,
//! deletions, multi-shard reads, prefix watches, feeds and idempotent appends.
//!
//! The workload settles every unknown outcome, so each commit that took effect has a known LSN. That fixes the order
//! of all writes, and the checker needs no search. It replays the commits on a model, and compares every response
//! with the model's state. The model shares no code with the nodes. [`Rule`] lists the requirements, and the
//! unit tests have incorrect histories, each of which must violate exactly its rule.
//!
//! Not checked: commits of more than about 20 operations, the PostgreSQL endpoint, feeds from a time, and failovers
//! that lose `local` commits.

mod appends;
mod check;
mod feeds;
mod metas;
mod model;
mod record;
#[cfg(test)]
mod tests;
mod watches;

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::commit::{Commit, Effect};
use headwater_protocol::feed::{FeedChange, FeedGap};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, EntryMeta, Lsn, Seqno, ShardInfo, ShardName};
use serde::Serialize;

pub(crate) use self::model::Failure;
pub(super) use self::record::Calls;

/// The workload owns all shards with this prefix. The single-shard checker skips them.
pub(crate) const PREFIX: &str = "atomic-load/";
/// The shards that recorded commits write.
pub(crate) const MODELLED: &str = "atomic-load/commits/";
/// The shard that idempotent appends write.
pub(crate) const APPENDED: &str = "atomic-load/appends";

/// A rule that a correct history satisfies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A commit takes effect only if its conditions hold and its operations fit, and reports their effects.
    /// No stale write to a deleted shard takes effect.
    Commit,
    /// A commit fails only for the reason that it reports: a conflict names the first failing condition and
    /// its shard's head. The quota refuses only commits that add entries.
    Refusal,
    /// `heads`, `list`, `head`, `scan`, `tail` and views return the state after exactly the commits up to their LSN:
    /// all of each, and nothing of a refused commit.
    Snapshot,
    /// A strong read on any node sees all of each commit that any client had seen a part of. An `eventual`
    /// read sees those that earlier reads on its connection saw.
    Stale,
    /// A commit has its own LSN, above every LSN that any client had seen before.
    Order,
    /// A prefix watch delivers each entry once and in order, also across resumptions. It skips only removed
    /// entries, and reports them. It reports a position as complete only with all of each commit up to it.
    Watch,
    /// An idempotent append adds exactly one entry, however often it is sent.
    Once,
    /// An entry has its commit's LSN and its own step in that commit. Every node always reports the same LSN, step
    /// and time for it. Only entries that precede all those with metadata have none (W11).
    Meta,
    /// A feed delivers whole commits once and in order, also across resumptions (O1, O2). It omits only superseded
    /// removals, and entries that a gap names or that were removed before it began (O3). A strong feed that has caught
    /// up has passed all that any client had seen. No feed loses its history, because no write is lost.
    Feed,
}

/// A violation of a rule.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The violated rule.
    pub rule: Rule,
    /// What is wrong, and the call that shows it.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "atomic workload, rule {:?}: {}", self.rule, self.what)
    }
}

/// The number of calls of each kind.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize)]
pub struct Counts {
    /// Commits that took effect.
    pub committed: u64,
    /// Deletions in those commits.
    pub deletions: u64,
    /// Recreations in those commits.
    pub recreations: u64,
    /// Commits whose condition failed.
    pub conflicts: u64,
    /// Commits with an operation that did not fit, including stale writes to deleted shards.
    pub rejected: u64,
    /// Commits that the memory quota refused.
    pub over_quota: u64,
    /// Commits and idempotent appends whose outcome was unknown at first.
    pub settled: u64,
    /// Writes whose outcome is still unknown. Calls that ended after the first of them began are not checked.
    pub unsettled: u64,
    /// Responses of `heads` and `list`.
    pub multi_shard_reads: u64,
    /// Responses of `head`, `scan` and `tail`.
    pub single_shard_reads: u64,
    /// Reads that a lagging RO served by a shard's timestamp.
    pub shard_level_reads: u64,
    /// Reads that a lagging RO served by page timestamps.
    pub page_level_reads: u64,
    /// Entries whose LSN, step and time were read.
    pub entries_with_meta: u64,
    /// Entries that prefix watches delivered.
    pub watched_entries: u64,
    /// Prefix watches that were started from an earlier watch's cursor.
    pub watch_resumptions: u64,
    /// Acknowledged idempotent appends.
    pub idempotent_appends: u64,
    /// Changes that feeds delivered.
    pub feed_changes: u64,
    /// Gaps that feeds reported.
    pub feed_gaps: u64,
    /// Feeds that were started from a stored position.
    pub feed_resumptions: u64,
    /// Reads of views. `headwater chaos` has none to report.
    #[serde(skip)]
    pub view_reads: u64,
}

#[derive(Clone, Debug)]
struct Call {
    who: Arc<str>,
    began: Duration,
    ended: Duration,
    what: What,
}

#[derive(Clone, Debug)]
pub(crate) enum What {
    /// All attempts to send one commit. At most one of them can take effect.
    Commit { commit: Commit, end: End, was_unknown: bool },
    /// `follows` is the LSN that a weaker read must have reached. It is none for a strong read.
    Read { follows: Option<Lsn>, seen: Seen, reflects: Reflects },
    /// All attempts of one idempotent append.
    Append { data: Bytes, seqno: Seqno, was_unknown: bool },
    /// One step of the client's watch of [`MODELLED`].
    Watch(Watched),
    /// One step of this client's feed of [`MODELLED`].
    Feed(FeedStep),
    /// The first time that a read, a watch or a feed reported this metadata for this entry.
    Meta { shard: ShardName, seqno: Seqno, meta: Option<EntryMeta> },
}

#[derive(Clone, Debug)]
pub(crate) enum End {
    /// `effects` is none if the response was lost.
    Committed {
        lsn: Lsn,
        effects: Option<Vec<Effect>>,
    },
    /// A condition failed.
    Conflict {
        failure: Failure,
        lsn: Lsn,
    },
    /// An error said that the commit does not fit the shards' state.
    Rejected,
    OverQuota,
    /// It must not have taken effect, for a reason other than the shards' state.
    NotWritten,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Seen {
    Heads(Vec<(ShardName, Option<ShardInfo>)>),
    /// The live shards of [`MODELLED`] in a view: each one's head and, if the view knows it, number of entries.
    View(Vec<(ShardName, Entry, Option<u64>)>),
    /// A page of the listing of [`MODELLED`].
    List {
        after: String,
        with_deleted: bool,
        shards: Vec<ShardInfo>,
        more: bool,
    },
    Head {
        shard: ShardName,
        entry: Option<Entry>,
    },
    Scan {
        shard: ShardName,
        from: Seqno,
        entries: Vec<Entry>,
        more: bool,
    },
    Tail {
        shard: ShardName,
        limit: u32,
        entries: Vec<Entry>,
        more: bool,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum Watched {
    Entry(ShardName, Entry),
    /// These seqnos were removed before the watch could deliver them, or never written.
    Gap(ShardName, RangeInclusive<Seqno>),
    /// The shard was deleted with this head.
    Deleted(ShardName, Seqno),
    /// The client replaced its watch with one that starts from the cursor.
    Resumed,
    /// The steps so far are exactly the changes up to this LSN.
    Complete(Lsn),
    Failed(String),
}

#[derive(Clone, Debug)]
pub(crate) enum FeedStep {
    /// The client is about to start over, after an LSN or from the beginning.
    Started {
        after: Option<Lsn>,
        is_strong: bool,
    },
    /// The client is about to continue after the last recorded batch.
    Resumed {
        is_strong: bool,
    },
    Gap(FeedGap),
    /// A batch with the LSN of its position.
    Batch {
        changes: Vec<FeedChange>,
        lsn: Lsn,
        caught_up: bool,
    },
    /// The first changes of a batch. The client discarded the others.
    Part(Vec<FeedChange>),
    Failed(String),
}

impl Call {
    /// The LSN that a response proves to be committed.
    fn committed_lsn(&self) -> Option<Lsn> {
        match &self.what {
            What::Commit { end: End::Committed { lsn, .. } | End::Conflict { lsn, .. }, .. } => Some(*lsn),
            What::Read { reflects, .. } => Some(reflects.lsn),
            What::Watch(Watched::Complete(lsn)) | What::Feed(FeedStep::Batch { lsn, .. }) => Some(*lsn),
            _ => None,
        }
    }

    fn violates(&self, rule: Rule, why: impl fmt::Display) -> Violation {
        // Entries can be long.
        let call: String = self.to_string().chars().take(2000).collect();
        Violation { rule, what: format!("{why}\n    in {call}") }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (began, ended) = (self.began.as_secs_f64(), self.ended.as_secs_f64());
        write!(f, "{began:.6} to {ended:.6} s, client {}: {:?}", self.who, self.what)
    }
}

//! Typed requests to the node.

use headwater_node::reserved::CATALOG;
use headwater_node::{Read, Reply, pace, read_pinned};
use headwater_protocol::commit::{Commit, Outcome};
use headwater_protocol::limits::SCAN_BYTES_MAX;
use headwater_protocol::{
    CommitMode, Consistency, Entry, Lsn, PackedMeta, Seqno, Served, ShardInfo, ShardName,
};
use headwater_shard_log::{Bounds, Earlier, Pin};

use super::{Node, Sender};
use crate::error::SqlError;
use crate::settings::SynchronousCommit;

/// The shards in one read of heads. Nothing is applied while the node reads them.
const STATES_MAX: usize = 1_000;

/// What the node stores for a shard. `lsn` is that of its last change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum State {
    Unwritten,
    Live { lo: i64, head: i64, lsn: Lsn },
    Deleted { head: i64, lsn: Lsn },
}

impl State {
    pub(crate) fn of(info: &ShardInfo) -> State {
        let (lo, head, lsn) = (number_of(info.lo), number_of(info.head), info.lsn);
        if info.deleted { State::Deleted { head, lsn } } else { State::Live { lo, head, lsn } }
    }

    pub(crate) fn earlier(earlier: Earlier) -> Option<State> {
        match earlier {
            Earlier::Unwritten => Some(State::Unwritten),
            // Its last head is unknown. No stored state has this one, so a write that is based on it conflicts.
            Earlier::Deleted(lsn) => Some(State::Deleted { head: -1, lsn }),
            Earlier::Live(Bounds { lo, head, lsn }) => {
                Some(State::Live { lo: number_of(lo), head: number_of(head), lsn })
            }
        }
    }

    pub(crate) fn lsn(self) -> Lsn {
        match self {
            State::Unwritten => Lsn::ZERO,
            State::Live { lsn, .. } | State::Deleted { lsn, .. } => lsn,
        }
    }

    /// The head, or the last head of a deleted shard.
    pub(crate) fn head(self) -> Option<i64> {
        match self {
            State::Unwritten => None,
            State::Live { head, .. } | State::Deleted { head, .. } => Some(head),
        }
    }

    /// The first and last seqno, if it has entries.
    pub(crate) fn span(self) -> Option<(i64, i64)> {
        if let State::Live { lo, head, .. } = self { Some((lo, head)) } else { None }
    }
}

/// The seqno for a number that is not negative.
pub(crate) fn seqno_of(number: i64) -> Seqno {
    Seqno::new(number.cast_unsigned()).expect("the number is not negative")
}

pub(crate) fn number_of(seqno: Seqno) -> i64 {
    seqno.get().cast_signed()
}

impl Node {
    pub(crate) fn has_idle_shards(&self) -> bool {
        self.shared.current.log().is_some_and(|log| log.idle_shards() > 0)
    }

    /// Fails if a name with this prefix may have had rows at `lsn`, and has left no tombstone (T7). Call it after the read.
    pub(crate) fn check_expiry(&self, prefix: &str, lsn: Lsn) -> Result<(), SqlError> {
        if self.shared.current.log().is_some_and(|log| log.expired(prefix).deletion.lsn() > lsn) {
            return Err(SqlError::moved("the snapshot is older than the tombstone age of its shards"));
        }
        Ok(())
    }

    /// Whether the last scan may have read another shard than the one that had this name at `lsn` (T6).
    pub(crate) async fn may_be_reused(&self, shard: &ShardName, lsn: Lsn) -> bool {
        let Some(log) =
            self.shared.current.log().filter(|log| log.expired(shard.as_str()).deletion.lsn() > lsn)
        else {
            return false;
        };
        log.view(shard).await.read(|now| now.is_newer_than(lsn)) != Some(false)
    }

    /// Returns the head, and its metadata if that is requested.
    pub(crate) async fn head(
        &mut self,
        shard: &ShardName,
        with_meta: bool,
        consistency: Consistency,
    ) -> Result<(Option<Entry>, Option<PackedMeta>), SqlError> {
        let read = || Read::Head { shard: shard.clone(), with_meta };
        match self.read(Sender::User, read, consistency).await?.split_meta() {
            (Reply::Head { entry, reflects }, mut metas) => {
                self.is_rw = reflects.served == Served::Rw;
                Ok((entry, with_meta.then(|| metas.pop().unwrap_or_default())))
            }
            other => unreachable!("unexpected response to a head read: {other:?}"),
        }
    }

    /// Returns entries, the metadata of each if that is requested, and whether more follow. Only the first entry can
    /// exceed `bytes_max`.
    pub(crate) async fn scan(
        &mut self,
        shard: &ShardName,
        from: i64,
        limit: u64,
        bytes_max: usize,
        with_meta: bool,
        consistency: Consistency,
    ) -> Result<(Vec<Entry>, Vec<PackedMeta>, bool), SqlError> {
        let (from, limit) = (seqno_of(from), u32::try_from(limit).unwrap_or(u32::MAX));
        let bytes_max = bytes_max.min(SCAN_BYTES_MAX as usize) as u32;
        let read = || Read::Scan { shard: shard.clone(), from, limit, bytes_max, with_meta };
        match self.read(Sender::User, read, consistency).await?.split_meta() {
            (Reply::Scan { entries, more, .. }, mut metas) => {
                if with_meta {
                    metas.resize(entries.len(), PackedMeta::NONE);
                }
                Ok((entries, metas, more))
            }
            other => unreachable!("unexpected response to a scan: {other:?}"),
        }
    }

    /// An entry that has been removed, if it was the head when `pin` was taken (R7).
    pub(crate) async fn pinned_head(
        &self,
        pin: Option<&Pin>,
        shard: &ShardName,
        seqno: i64,
    ) -> Result<(Entry, PackedMeta), SqlError> {
        let read = read_pinned(pin.ok_or_else(SqlError::truncated)?, shard, seqno_of(seqno), &self.account);
        // Boxed, so that it does not enlarge the future of every scan.
        self.wait(Box::pin(read), false).await??.ok_or_else(SqlError::truncated)
    }

    /// Returns the shards' states, and the LSN at which the first [`STATES_MAX`] of them were read.
    pub(crate) async fn states(
        &mut self,
        mut shards: &[ShardName],
        consistency: Consistency,
    ) -> Result<(Vec<State>, Lsn), SqlError> {
        let (mut states, mut first) = (Vec::with_capacity(shards.len()), None);
        loop {
            let batch;
            (batch, shards) = shards.split_at(shards.len().min(STATES_MAX));
            let read = || Read::Heads { shards: batch.to_vec(), with_data: false };
            let Reply::Heads { shards: found, reflects } = self.read(Sender::User, read, consistency).await?
            else {
                unreachable!("unexpected response to a read of heads");
            };
            states.extend(found.iter().map(|info| info.as_ref().map_or(State::Unwritten, State::of)));
            let first = *first.get_or_insert(reflects.lsn);
            if shards.is_empty() {
                return Ok((states, first));
            }
            pace().await;
        }
    }

    /// Returns one page of shards, with tombstones; whether more follow; and its LSN.
    pub(crate) async fn list_page(
        &mut self,
        prefix: &str,
        after: String,
        limit: u32,
        consistency: Consistency,
    ) -> Result<(Vec<ShardInfo>, bool, Lsn), SqlError> {
        let read = || Read::List { prefix: prefix.into(), after: after.clone(), limit, with_deleted: true };
        match self.read(Sender::User, read, consistency).await? {
            Reply::List { shards, more, reflects } => Ok((shards, more, reflects.lsn)),
            other => unreachable!("unexpected response to a listing: {other:?}"),
        }
    }

    /// Whether a table with this prefix was dropped. A user can create a table without access to its shards.
    pub(crate) async fn was_dropped(
        &mut self,
        prefix: &str,
        consistency: Consistency,
    ) -> Result<bool, SqlError> {
        // A drop leaves only tombstones, so the first shard shows whether there was one.
        let read =
            || Read::List { prefix: prefix.into(), after: String::new(), limit: 1, with_deleted: true };
        let first = self.read(Sender::Endpoint, read, consistency).await?;
        Ok(matches!(first, Reply::List { shards, .. } if shards.iter().any(|shard| shard.deleted)))
    }

    pub(crate) async fn commit(&mut self, commit: Commit) -> Result<Outcome, SqlError> {
        let mode = if commit.operations.is_empty() { None } else { self.commit_mode().await? };
        let on_catalog = commit.conditions.iter().rposition(|condition| condition.name() == CATALOG);
        match self.write(commit, mode).await? {
            // An earlier release let native clients delete the catalog. No condition on it can hold then.
            Reply::Commit(Outcome::Conflict { condition, deleted: true, .. })
                if on_catalog == Some(condition as usize) =>
            {
                Err(crate::catalog::format::corrupt("the shard is deleted", "recreate"))
            }
            Reply::Commit(outcome) => Ok(outcome),
            other => unreachable!("unexpected response to a commit: {other:?}"),
        }
    }

    /// Fails with 25006 if the node was an RO when last seen, still is, and does not forward writes.
    pub(crate) async fn check_writable(&mut self) -> Result<(), SqlError> {
        if !self.is_rw && !self.forwards() {
            let _ = self.commit(Commit::new()).await?;
            self.is_rw = true;
        }
        Ok(())
    }

    /// The commit mode for `synchronous_commit`; `None` is the RW's default.
    async fn commit_mode(&mut self) -> Result<Option<CommitMode>, SqlError> {
        match self.synchronous_commit {
            SynchronousCommit::On => Ok(None),
            SynchronousCommit::Local => Ok(Some(CommitMode::Local)),
            remote => {
                remote_mode(remote, Box::pin(self.status()).await?.commit.unwrap_or_default()).map(Some)
            }
        }
    }
}

/// The mode for `remote_write` or `remote_apply`. It is never weaker than the default.
fn remote_mode(remote: SynchronousCommit, default: CommitMode) -> Result<CommitMode, SqlError> {
    match (remote, default) {
        (SynchronousCommit::RemoteApply, CommitMode::Flushed(_)) => Err(SqlError::unsupported(format!(
            "synchronous_commit = remote_apply would weaken the node's commit mode \"{default}\""
        ))
        .hint("No commit mode waits for both flush and apply. Use synchronous_commit = on.")),
        (SynchronousCommit::RemoteApply, _) => Ok(CommitMode::Applied(default.replicas().max(1))),
        (_, CommitMode::Local) => Ok(CommitMode::Received(1)),
        _ => Ok(default),
    }
}

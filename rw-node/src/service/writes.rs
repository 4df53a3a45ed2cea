//! Starts a client's write without occupying the session thread for long.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use headwater_node::{Handled, Write, offload, pace, slice_is_over};
use headwater_protocol::commit::{Commit, Operation};
use headwater_protocol::{CommitMode, Error, ShardName};
use headwater_shard_log::{entries_memory, metas_memory, shard_memory};

use super::Rw;
use crate::write::condition::CommitCondition;
use crate::write::writer::{Decided, EVICTION_BEHIND, PrefixChecks, Writer};

/// A write with more data, or with more conditions and operations, is offloaded.
const INLINE_BYTES_MAX: usize = 512 << 10;
const INLINE_ITEMS_MAX: usize = 1000;
/// How often a write checks a busy writer lock, or a full quota.
const BUSY_PAUSE: Duration = Duration::from_millis(1);

/// An upper bound on the memory that an append adds.
#[inline]
fn memory_of(shard: &ShardName, data: &[u8]) -> u64 {
    entries_memory(1, data.len() as u64) + metas_memory(1) + shard_memory(shard)
}

impl Rw {
    /// Executes a write. Its reply waits for the commit.
    pub(super) fn write(
        self: &Arc<Self>,
        write: Write,
        mode: Option<CommitMode>,
        deadline: Instant,
    ) -> Handled {
        match write {
            Write::Commit(commit) => self.atomic(commit, mode, deadline),
            Write::CompareAndSet { shard, expected, data } => self.sized(
                data.len() > INLINE_BYTES_MAX,
                memory_of(&shard, &data),
                mode,
                deadline,
                move |writer, condition| writer.compare_and_set(shard, expected, data, condition),
            ),
            Write::Begin { shard, seqno, data } => self.sized(
                data.len() > INLINE_BYTES_MAX,
                memory_of(&shard, &data),
                mode,
                deadline,
                move |writer, condition| writer.begin(shard, seqno, data, condition),
            ),
            Write::Truncate { shard, cut } => {
                self.sized(false, 0, mode, deadline, move |writer, condition| {
                    writer.truncate(shard, cut, condition)
                })
            }
            _ => Handled::unsupported(),
        }
    }

    fn atomic(self: &Arc<Self>, commit: Commit, mode: Option<CommitMode>, deadline: Instant) -> Handled {
        match self.commit.writer.prepare(&commit) {
            Ok(prefixes) => self.check_prefixes(commit, prefixes, mode, deadline),
            Err(error) => error.into(),
        }
    }

    /// Continues the prefix checks for one slice, and decides the commit once they are complete.
    fn check_prefixes(
        self: &Arc<Self>,
        commit: Commit,
        mut prefixes: PrefixChecks,
        mode: Option<CommitMode>,
        deadline: Instant,
    ) -> Handled {
        while !prefixes.is_complete() {
            if let Err(error) = prefixes.step() {
                return error.into();
            }
            if !prefixes.is_complete() && (slice_is_over() || self.commit.log.is_busy()) {
                if self.stop.is_stopped() {
                    return Error::NotWritable { rw: String::new() }.into();
                }
                if Instant::now() >= deadline {
                    return Error::Overloaded(
                        "timed out checking the prefix conditions; nothing was written".into(),
                    )
                    .into();
                }
                let rw = self.clone();
                return Handled::Preparing(Box::pin(async move {
                    pace().await;
                    rw.commit.log.ready().await;
                    rw.check_prefixes(commit, prefixes, mode, deadline)
                }));
            }
        }
        let is_large = commit.conditions.len() + commit.operations.len() > INLINE_ITEMS_MAX
            || commit.bytes() > INLINE_BYTES_MAX
            // Each prefix is compared with every shard that has an uncommitted write.
            || prefixes.count() as u64 * self.wal.appended().since(self.wal.published()) > INLINE_BYTES_MAX as u64;
        let adds = |operation: &&Operation| {
            !matches!(operation, Operation::Truncate { .. } | Operation::Delete { .. })
        };
        let added = commit
            .operations
            .iter()
            .filter(adds)
            .map(|operation| memory_of(operation.shard(), operation.data()))
            .sum();
        self.sized(is_large, added, mode, deadline, move |writer, condition| {
            writer.commit(commit, prefixes, condition)
        })
    }

    #[inline]
    fn sized(
        self: &Arc<Self>,
        is_large: bool,
        added: u64,
        mode: Option<CommitMode>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided + Send + 'static,
    ) -> Handled {
        if is_large || self.commit.writer.is_busy() || self.commit.writer.awaits_eviction(added) {
            return Handled::Preparing(
                self.clone().decide_later(is_large, added, mode, deadline, decide).boxed(),
            );
        }
        self.decide(mode, deadline, decide)
    }

    /// Waits for room, then offloads a large write, or lets a small one wait for the writer lock without blocking.
    async fn decide_later(
        self: Arc<Self>,
        is_large: bool,
        added: u64,
        mode: Option<CommitMode>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided + Send,
    ) -> Handled {
        let (writer, mut decide) = (&self.commit.writer, Some(decide));
        let lacks_room = || !self.stop.is_stopped() && writer.awaits_eviction(added);
        let mut attempt = || {
            if Instant::now() >= deadline {
                let why = if lacks_room() {
                    EVICTION_BEHIND
                } else {
                    "timed out behind large requests; nothing was written"
                };
                return Some(Error::Overloaded(why.into()).into());
            }
            let decide = decide.take_if(|_| !lacks_room() && (is_large || !writer.is_busy()));
            let handled = decide.map(|decide| self.decide(mode, deadline, decide));
            // The task may be dropped before it ends its batch, and only committed entries can be evicted.
            self.wal.wake_flusher();
            handled
        };
        loop {
            if let Some(handled) = if is_large { offload(&mut attempt).await } else { attempt() } {
                return handled;
            }
            tokio::time::sleep(BUSY_PAUSE).await;
            self.commit.log.ready().await;
        }
    }

    pub(super) fn decide(
        &self,
        mode: Option<CommitMode>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided,
    ) -> Handled {
        // A withheld write would still commit, and weak reads would return it.
        if self.fence.as_ref().is_some_and(|fence| !fence.holds()) {
            return Error::NotWritable { rw: String::new() }.into();
        }
        self.guarded(self.commit.answer(mode, deadline, decide))
    }
}

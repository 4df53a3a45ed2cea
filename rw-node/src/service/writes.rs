//! Starts a client's write without occupying the session thread for long.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use headwater_node::{Handled, Write, pace, slice_is_over, unblock};
use headwater_protocol::commit::Commit;
use headwater_protocol::{CommitMode, Error};
use headwater_shard_log::{LogView, Whole};

use super::Rw;
use crate::write::condition::CommitCondition;
use crate::write::writer::{
    Decide, Decided, Deferred, EVICTION_BEHIND, PrefixChecks, Submission, WriteId, Writer,
};

/// A write with more data, or with more conditions and operations, runs in `unblock`.
pub(super) const INLINE_BYTES_MAX: usize = 512 << 10;
const INLINE_ITEMS_MAX: usize = 1000;
/// How often a write checks a busy writer lock, or a full quota.
const BUSY_PAUSE: Duration = Duration::from_millis(1);

impl Rw {
    /// Executes a write. Its reply waits for the commit.
    pub(super) fn write(
        self: &Arc<Self>,
        write: Write,
        id: Option<WriteId>,
        mode: Option<CommitMode>,
        deadline: Instant,
    ) -> Handled {
        if let Write::Commit(commit) = write {
            // A commit without operations is a read: it needs no receipt, and its user may not log one.
            let id = id.filter(|_| !commit.operations.is_empty());
            return match self.writer.prepare(&commit) {
                Ok(prefixes) => {
                    self.check_prefixes(self.log.try_view(Whole), commit, prefixes, id, mode, deadline)
                }
                Err(error) => error.into(),
            };
        }
        let is_large = write.bytes() > INLINE_BYTES_MAX || matches!(write, Write::Retention(_));
        self.schedule_decision(is_large, mode, deadline, move |writer, condition| {
            let submission = Submission { condition, id };
            match write {
                Write::CompareAndSet { shard, expected, data } => {
                    writer.compare_and_set(shard, expected, data, submission)
                }
                Write::Begin { shard, seqno, data } => writer.begin(shard, seqno, data, submission),
                Write::Truncate { shard, cut } => writer.truncate(shard, cut, submission),
                Write::Shard(write) => writer.write_shard(write, submission),
                Write::Retention(change) => writer.change_policies(*change, submission),
                _ => Decided::refused(Error::InvalidArgument("this node does not support the write".into())),
            }
        })
    }

    /// Continues the prefix checks for one slice, and decides the commit once they are complete.
    fn check_prefixes<'a>(
        self: &'a Arc<Self>,
        mut view: Option<LogView<'a, Whole>>,
        commit: Commit,
        mut prefixes: PrefixChecks,
        id: Option<WriteId>,
        mode: Option<CommitMode>,
        deadline: Instant,
    ) -> Handled {
        while !prefixes.is_complete() {
            if let Some(view) = view {
                prefixes.step(view);
            }
            view = self.log.try_view(Whole);
            if !prefixes.is_complete() && (slice_is_over() || view.is_none()) {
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
                    rw.check_prefixes(Some(rw.log.view(Whole).await), commit, prefixes, id, mode, deadline)
                }));
            }
        }
        let is_large = commit.conditions.len() + commit.operations.len() > INLINE_ITEMS_MAX
            || commit.bytes() > INLINE_BYTES_MAX
            // Each prefix is compared with every shard that has an uncommitted write.
            || prefixes.count() as u64 * self.wal.appended().since(self.wal.published()) > INLINE_BYTES_MAX as u64;
        self.schedule_decision(is_large, mode, deadline, move |writer, condition| {
            writer.commit(commit, prefixes, Submission { condition, id })
        })
    }

    /// Decides a write now, unless it is large or would wait for a lock. The caller starts the flush.
    #[inline]
    pub(crate) fn schedule_decision(
        self: &Arc<Self>,
        is_large: bool,
        mode: Option<CommitMode>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided + Send + 'static,
    ) -> Handled {
        match self.log.try_view(Whole).filter(|_| !is_large && !self.writer.is_busy()) {
            Some(view) => self.attempt(view, is_large, mode, deadline, decide),
            None => Handled::Preparing(
                self.clone().decide_later(is_large, mode, deadline, Box::new(decide)).boxed(),
            ),
        }
    }

    /// Decides a large write in [`unblock`], and lets a small one wait for the locks without blocking its thread.
    async fn decide_later(
        self: Arc<Self>,
        is_large: bool,
        mode: Option<CommitMode>,
        deadline: Instant,
        decide: Box<Decide>,
    ) -> Handled {
        let decide = |view: LogView<'_, Whole>| {
            if Instant::now() >= deadline {
                return Error::Overloaded("timed out behind large requests; nothing was written".into())
                    .into();
            }
            let handled = self.attempt(view, is_large, mode, deadline, decide);
            // Start the flush here, because the session's task may be dropped before the end of its request batch.
            self.wal.wake_flusher();
            handled
        };
        loop {
            // A large write waits here too, because few calls can run in `unblock` at a time.
            let view = self.log.view(Whole).await;
            if is_large {
                return unblock(|| decide(self.log.blocking_view())).await;
            }
            if !self.writer.is_busy() || Instant::now() >= deadline {
                return decide(view);
            }
            tokio::time::sleep(BUSY_PAUSE).await;
        }
    }

    /// Decides a write, unless the writer defers it. The writer reads the state, so this needs a view.
    #[inline]
    fn attempt(
        self: &Arc<Self>,
        _: LogView<'_, Whole>,
        is_large: bool,
        mode: Option<CommitMode>,
        deadline: Instant,
        decide: impl FnOnce(&Writer, CommitCondition) -> Decided,
    ) -> Handled {
        let mut deferred = None;
        let handled = self.responder.submit(mode, deadline, |writer, condition| {
            let mut decided = decide(writer, condition);
            deferred = decided.deferred.take();
            decided
        });
        deferred.map_or(handled, |write| self.clone().after_eviction(is_large, mode, deadline, write))
    }

    /// Attempts the write again once it seems to have room (H6).
    #[cold]
    fn after_eviction(
        self: Arc<Self>,
        is_large: bool,
        mode: Option<CommitMode>,
        deadline: Instant,
        Deferred { added, decide }: Deferred,
    ) -> Handled {
        // Flush the pending writes, because only committed entries can be evicted.
        self.wal.wake_flusher();
        Handled::Preparing(Box::pin(async move {
            loop {
                tokio::time::sleep(BUSY_PAUSE).await;
                if self.stop.is_stopped() {
                    return Error::NotWritable { rw: String::new() }.into();
                }
                if Instant::now() >= deadline {
                    return Error::Overloaded(EVICTION_BEHIND.into()).into();
                }
                if !self.writer.awaits_eviction(added) {
                    return self.decide_later(is_large, mode, deadline, decide).await;
                }
            }
        }))
    }
}

//! Streams a feed: checks its start, reads windows, and cuts them into batches.

mod deletions;
mod start;

use std::io;
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt, ready};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use headwater_protocol::feed::{Cursor, FeedChange, FeedGap, FeedStart};
use headwater_protocol::formats::NEWEST;
use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::{Consistency, Error, Lsn};
use headwater_shard_log::feed::{Effort, Sorted, WalSource, change_memory};
use headwater_shard_log::{AsyncLog, FeedReader, LogView, ShardLog, Whole};
use tokio::sync::{Notify, watch};

use crate::memory::feed_pool::{Share, Tier};
use crate::memory::{Account, BufferCharge};
use crate::request::prefix_watch::{changed, subscribe};
use crate::request::read::loading;
use crate::request::view::{SyncBarrier, Wakeup};
use crate::{Handled, Origin, Prefix, Reply, pace};

/// The memory limit of one batch, and of a window that is read on the session thread. A single commit may exceed it.
const BATCH_BYTES_MAX: u64 = 256 << 10;
/// The range of the memory requested for a window: the changes that a feed collects and sorts at once. The maximum
/// holds a whole layer of 1 KiB entries.
const WINDOW_BYTES_MIN: u64 = 4 << 20;
const WINDOW_BYTES_MAX: u64 = 96 << 20;
const WAL_WINDOW_BYTES: u64 = 1 << 20;
/// Reading a window from memory can visit every changed shard, so windows grow with the shard count to amortize that.
const WINDOW_BYTES_PER_SHARD: u64 = 1 << 10;

/// What a feed needs of a role.
pub trait FeedSource: Send + Sync + 'static {
    /// Serves a [barrier](crate::barrier) for all shards.
    fn barrier(self: &Arc<Self>, consistency: Consistency, origin: Origin<'_>) -> Handled;

    /// The LSN up to which the state has every record, or `None` while its shards are at different LSNs.
    fn position(&self) -> Option<Lsn>;

    /// Updates `lineage`, so that it covers all that the state has applied.
    fn update(&self, lineage: &mut Lineage);

    /// The role's recent log. Without it, feeds read only the state.
    fn wal(&self) -> Option<Arc<dyn WalSource>> {
        None
    }

    /// A replica's barrier for one prefix.
    fn sync_barrier(&self, _prefix: &str) -> Option<SyncBarrier> {
        None
    }
}

/// A role's state. It is valid until the role loads a checkpoint, which changes [`ShardLog::loads`].
struct Role<S> {
    source: Arc<S>,
    log: AsyncLog,
    loads: u64,
    lineage: Lineage,
}

impl<S: FeedSource> Role<S> {
    /// Returns the role's position. Call it after each read: it fails if the read may have seen a partly loaded
    /// checkpoint (R7).
    fn verify(&mut self) -> Result<Lsn, Error> {
        let position = self.source.position().filter(|_| self.log.loads() == self.loads);
        self.source.update(&mut self.lineage);
        position.ok_or_else(|| loading(Lsn::ZERO))
    }

    /// O6: where the position of a feed moves to stay within the WAL and to pass `deletion`, if the feed had no change
    /// from there to `passed`.
    fn renewed(&self, position: Lsn, passed: Lsn, deletion: Lsn) -> Option<Lsn> {
        let wal = self.source.wal().filter(|_| position < passed);
        let starts = wal.map(|wal| {
            [wal.renewed_position(position, passed), self.log.features().meta_since, Some(self.log.erasure())]
        });
        let deletion = Some(deletion).filter(|lsn| Some(*lsn) > self.log.features().meta_since);
        let starts = starts.into_iter().flatten().flatten().chain(deletion);
        starts.filter(|lsn| position < *lsn && *lsn <= passed).max()
    }

    /// The cursor for `start`, and the LSN at which its feed has caught up.
    async fn locate(
        &mut self,
        start: &FeedStart,
        consistency: Consistency,
        origin: Origin<'_>,
    ) -> Result<(Cursor, Lsn), Error> {
        if let Reply::Error(error) = self.source.barrier(consistency, origin).reply().await {
            return Err(error);
        }
        let log = self.log.clone();
        let view = log.view(Whole).await;
        self.loads = self.log.loads();
        let applied = self.verify()?;
        let ordered =
            self.log.features().meta_since.filter(|_| self.log.format() == NEWEST).zip(view.feed_end());
        self.verify()?;
        let why = "it has not applied the record of the current log format yet";
        let (first, end) = ordered.ok_or_else(|| Error::ReplicaBehind { applied, why: why.into() })?;
        Ok((start::locate(start, &self.lineage, first..=end, applied.max(end))?, end))
    }
}

/// A window's unsent changes, and what they are charged to.
struct Unsent {
    sorted: Sorted,
    charge: BufferCharge,
    _share: Option<Share>,
}

struct Feed<S> {
    role: Role<S>,
    account: Account,
    next_window: BoxFuture<'static, io::Result<(FeedReader, Option<Unsent>)>>,
    unsent: Option<Unsent>,
    reader_charge: BufferCharge,
    /// The position after the last batch sent to the client.
    delivered: Cursor,
    /// The feed has caught up once it has passed this LSN.
    goal: Lsn,
    has_caught_up: bool,
    /// Wakes a quiet feed to renew its position. Only clones wait, so it changes with each growth since the last window.
    growth: Option<watch::Receiver<()>>,
    /// The deletion that its position should pass, and the later ones.
    deletion: Lsn,
    deletions: BoxStream<'static, Lsn>,
    /// Makes an idle feed read a window.
    wakeup: Arc<Notify>,
    is_view: bool,
    /// For a view: the end of the current window, if that is a clean position.
    mark: Option<Lsn>,
}

impl<S: FeedSource> Feed<S> {
    async fn next(mut self) -> Result<Option<(Reply, Self)>, Error> {
        loop {
            pace().await;
            if let Some(reply) =
                self.next_batch().or_else(|| Some(Reply::Mark { lsn: self.mark.take()?, synced: false }))
            {
                return Ok(Some((reply, self)));
            }
            let window = tokio::select! {
                biased;
                Some(lsn) = self.deletions.next() => {
                    self.deletion = lsn;
                    self.wakeup.notify_one();
                    continue;
                }
                window = &mut self.next_window => window,
            };
            let reader;
            (reader, self.unsent) = window.map_err(|error| {
                let applied = self.role.source.position().unwrap_or_default();
                error
                    .downcast()
                    .unwrap_or_else(|error| Error::HistoryUnreadable { applied, why: error.to_string() })
            })?;
            self.role.verify()?;
            if let Some(Unsent { sorted, .. }) = self.unsent.as_mut().filter(|_| self.is_view) {
                self.mark = Some(sorted.end.lsn).filter(|lsn| sorted.end.is_clean() && *lsn >= self.goal);
                // A gap without names tells a view that it cannot skip it.
                if sorted.hides_deletion && sorted.gap.is_some() {
                    sorted.gap = Some(FeedGap::default());
                }
            }
            self.reader_charge.set(reader.memory());
            let reads_ahead = reader.effort() == Effort::Disk
                && self.account.feeds().offer(self.account.room()) >= WINDOW_BYTES_MAX;
            let growth = self.growth.clone();
            self.growth.iter_mut().for_each(watch::Receiver::mark_unchanged);
            self.next_window =
                read(reader, self.role.log.clone(), self.account.clone(), growth, self.wakeup.clone())
                    .boxed();
            // Polling once spawns the read of the next window, which then overlaps with sending this one.
            if reads_ahead && let Some(window) = (&mut self.next_window).now_or_never() {
                self.next_window = ready(window).boxed();
            }
        }
    }

    fn next_batch(&mut self) -> Option<Reply> {
        let (Unsent { sorted, charge, .. }, lineage) = (self.unsent.as_mut()?, &self.role.lineage);
        let count = batch_len(sorted.changes.make_contiguous(), lineage, batch_bytes(&self.account));
        let (changes, gap) = (Vec::from_iter(sorted.changes.drain(..count)), sorted.gap.take());
        // The endpoint charges the batch, and there may be no room to charge a large commit twice.
        let memory: u64 = changes.iter().map(change_memory).sum();
        charge.set(charge.bytes().saturating_sub(memory.saturating_sub(BATCH_BYTES_MAX)));
        let before = self.delivered.clone();
        (self.delivered.accepted, self.delivered.seen) = (sorted.end.accepted, sorted.end.seen);
        // A renewed position comes in a batch of its own, because it can be of a later epoch than the changes.
        let position = changes.last().map_or(before.lsn, FeedChange::lsn);
        let renewed = sorted
            .changes
            .is_empty()
            .then(|| self.role.renewed(position, sorted.end.lsn, self.deletion))
            .flatten();
        let passed = match changes.last().filter(|_| !sorted.changes.is_empty() || renewed.is_some()) {
            Some(last) => last.lsn(),
            None => self.unsent.take()?.sorted.end.lsn,
        };
        if let Some(lsn) = renewed.filter(|_| changes.is_empty()) {
            (self.delivered.lsn, self.delivered.step, self.delivered.unordered) = (lsn, u16::MAX, None);
        }
        if self.has_caught_up && changes.is_empty() && gap.is_none() && self.delivered == before {
            return None;
        }
        self.has_caught_up = passed >= self.goal;
        Some(Reply::Feed { gap, batch: self.delivered.deliver(changes, lineage, self.has_caught_up).into() })
    }
}

/// The memory limit of the next batch. It shrinks when the budget for clients runs short.
fn batch_bytes(account: &Account) -> u64 {
    (account.room() / 8).clamp(1, BATCH_BYTES_MAX)
}

/// The number of changes in the next batch: whole commits (O1) of one epoch, and at least one commit.
fn batch_len(changes: &[FeedChange], lineage: &Lineage, memory_max: u64) -> usize {
    let next_epoch =
        changes.first().and_then(|first| lineage.history.0.iter().find(|epoch| epoch.start >= first.lsn()));
    let (mut count, mut memory) = (0, 0);
    for commit in changes.chunk_by(FeedChange::shares_commit) {
        memory += commit.iter().map(change_memory).sum::<u64>();
        if count > 0 && (memory > memory_max || next_epoch.is_some_and(|epoch| commit[0].lsn() > epoch.start))
        {
            break;
        }
        count += commit.len();
    }
    count
}

/// Reads the next range of changes. It waits for one if the reader is idle, and for memory if that is short.
async fn read(
    mut reader: FeedReader,
    log: AsyncLog,
    account: Account,
    growth: Option<watch::Receiver<()>>,
    wakeup: Arc<Notify>,
) -> io::Result<(FeedReader, Option<Unsent>)> {
    if let Some(watches) = reader.idle_watches() {
        tokio::select! {
            biased;
            () = wakeup.notified() => {}
            () = changed(watches) => {}
            Some(()) = async { growth?.changed().await.ok() } => {}
        }
        pace().await;
    }
    let mut charge = account.charge();
    loop {
        let attempt;
        (reader, attempt) = try_read(reader, &log, account.clone(), charge).await?;
        let bytes = match attempt {
            BatchOutcome::Read(unsent) => return Ok((reader, unsent)),
            BatchOutcome::Needs(bytes) => bytes,
        };
        charge = account.charge();
        match Box::pin(charge.wait_for(bytes)).await {
            // The record may be of another prefix.
            Err(error) if reader.effort() == Effort::Wal => {
                tracing::warn!(%error, "cannot read the WAL for a feed; it uses the current state");
                reader.avoid_wal(log.view(Whole).await);
            }
            waited => waited.map_err(io::Error::other)?,
        }
        pace().await;
    }
}

enum BatchOutcome {
    Read(Option<Unsent>),
    /// The reader has not advanced, and must wait for this much memory.
    Needs(u64),
}

/// An [`Effort::Short`] read runs on the session thread, and any other on a pool thread (O4).
async fn try_read(
    mut reader: FeedReader,
    log: &AsyncLog,
    account: Account,
    mut charge: BufferCharge,
) -> io::Result<(FeedReader, BatchOutcome)> {
    let view = log.view(Whole).await;
    let effort = reader.effort();
    let tier = match effort {
        _ if reader.may_need_archive() => Tier::Archive,
        Effort::Disk => Tier::Disk,
        Effort::Wal => Tier::Wal,
        _ => Tier::Memory,
    };
    let read = move |view: LogView<'_, Whole>,
                     memory_max,
                     mut share: Option<Share>,
                     progress: &dyn Fn() -> io::Result<()>| {
        let mut refused = None;
        let mut meter = |bytes| {
            progress()?;
            charge.admit_reply(bytes).inspect_err(|_| refused = Some(bytes)).map_err(io::Error::other)
        };
        let sorted = match (reader.read(view, effort, memory_max, &mut meter), refused) {
            (Ok(Some(sorted)), _) => sorted,
            (Ok(None), _) => return Ok((reader, BatchOutcome::Read(None))),
            // Other clients have taken the room meanwhile, and a smaller window will do.
            (Err(_), Some(bytes)) if bytes <= memory_max => {
                return Ok((reader, BatchOutcome::Needs(bytes.min(BATCH_BYTES_MAX))));
            }
            (Err(_), Some(bytes)) => return Ok((reader, BatchOutcome::Needs(bytes))),
            (Err(error), None) => return Err(error),
        };
        charge.set(sorted.memory);
        share.iter_mut().for_each(|share| share.shrink_to(sorted.memory));
        Ok((reader, BatchOutcome::Read(Some(Unsent { sorted, charge, _share: share }))))
    };
    let wanted = match effort {
        Effort::Short => return read(view, batch_bytes(&account), None, &|| Ok(())),
        Effort::Long => {
            (log.shard_count() * WINDOW_BYTES_PER_SHARD).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
        }
        Effort::Wal => WAL_WINDOW_BYTES,
        _ => WINDOW_BYTES_MAX,
    };
    let (pool, log) = (account.feeds().clone(), log.clone());
    let read = pool.run(tier, move |progress| {
        let share = account.feeds().share(wanted, account.room());
        read(log.blocking_view(), share.bytes(), Some(share), progress)
    });
    Box::pin(read).await
}

/// The replies to an [`Operation::Feed`](crate::Operation::Feed).
pub fn stream_feed(
    source: Arc<impl FeedSource>,
    log: Arc<ShardLog>,
    prefix: Prefix,
    start: FeedStart,
    consistency: Consistency,
    origin: Origin<'_>,
) -> BoxStream<'static, Reply> {
    open(source, log.into(), prefix, start, consistency, origin, None)
}

/// With a `wakeup`, a feed that has caught up also marks each window that ends at a clean position.
pub(super) fn open(
    source: Arc<impl FeedSource>,
    log: AsyncLog,
    prefix: Prefix,
    start: FeedStart,
    consistency: Consistency,
    Origin { arrival, deadline, account, .. }: Origin<'_>,
    wakeup: Wakeup,
) -> BoxStream<'static, Reply> {
    let account = account.clone();
    let open = async move {
        let origin = Origin::new(arrival, deadline, &account);
        let mut role = Role { source, log: log.clone(), loads: 0, lineage: Lineage::default() };
        let (mut delivered, goal) = match role.locate(&start, consistency, origin).await {
            // O2: this node may lag, or hold an abandoned history, so reject the start only after a strong barrier.
            Err(Error::InvalidArgument(_) | Error::HistoryLost(_)) if consistency != Consistency::Strong => {
                role.locate(&start, Consistency::Strong, origin).await?
            }
            located => located?,
        };
        let watches = subscribe(&log, &prefix, &account)?;
        let reader = log.feed_reader(prefix.parts().to_vec(), watches, delivered.clone(), role.source.wal());
        // Send the start position at once. A client that reconnected with `Now` would skip the changes in between.
        let mark = (start == FeedStart::Now).then(|| delivered.deliver(Vec::new(), &role.lineage, true));
        let mark = stream::iter(mark.map(|batch| Ok(Reply::Feed { gap: None, batch: batch.into() })));
        let (deletion, deletions) = deletions::to_pass(log.clone(), prefix).await;
        let next_window = read(reader, log, account.clone(), None, Arc::default()).boxed();
        let growth = role.source.wal().map(|wal| wal.growth());
        let feed = Feed {
            reader_charge: account.charge(),
            role,
            account,
            next_window,
            unsent: None,
            delivered,
            goal,
            has_caught_up: false,
            growth,
            deletion,
            deletions,
            is_view: wakeup.is_some(),
            wakeup: wakeup.unwrap_or_default(),
            mark: None,
        };
        Ok::<_, Error>(mark.chain(stream::try_unfold(feed, Feed::next)))
    };
    stream::once(Box::pin(open)).try_flatten().map(|reply| reply.unwrap_or_else(Reply::Error)).boxed()
}

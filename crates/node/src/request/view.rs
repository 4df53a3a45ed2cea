//! Streams a view's input: a feed or a prefix watch, with marks at clean positions (V2, V3).

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use futures_util::stream::{self, BoxStream, StreamExt};
use headwater_protocol::feed::FeedStart;
use headwater_protocol::{Consistency, Error, Lsn};
use headwater_shard_log::{AsyncLog, Whole};
use tokio::sync::{Notify, mpsc};

use super::{feed, prefix_watch};
use crate::memory::Account;
use crate::{FeedSource, Origin, Reply};

/// The fields of an [`Operation::View`](crate::Operation::View).
#[derive(Debug)]
pub struct ViewRequest {
    pub(crate) prefix: String,
    pub(crate) start: Option<Box<FeedStart>>,
    pub(crate) consistency: Consistency,
    /// `None` if the connection has another view.
    pub(crate) syncs: Option<(mpsc::Receiver<Barrier>, Arc<Shortcut>)>,
}

/// How current the node must be, as of a request's arrival.
pub(crate) struct Barrier {
    consistency: Consistency,
    arrival: Instant,
    deadline: Instant,
}

impl Barrier {
    async fn pass(
        self,
        source: &Arc<impl FeedSource>,
        log: &AsyncLog,
        account: &Account,
    ) -> Result<Passed, Error> {
        let origin = Origin::new(self.arrival, self.deadline, account);
        let lsn = match source.barrier(self.consistency, origin).reply().await {
            Reply::Error(error) => return Err(error),
            reply => reply.lsn().unwrap_or_default(),
        };
        Ok(Passed { lsn, changed: log.view(Whole).await.snapshot().lsn() })
    }
}

/// V4: given an LSN, returns the applied one if no acknowledged write under a prefix is later than the former. It never waits.
pub type SyncBarrier = Box<dyn Fn(Lsn) -> Option<Lsn> + Send + Sync>;

/// Lets a session respond to a sync without waking its view's stream. Only the session's task uses it.
#[derive(Default)]
pub(crate) struct Shortcut {
    barrier: OnceLock<SyncBarrier>,
    /// The stream's last mark.
    mark: AtomicU64,
}

impl fmt::Debug for Shortcut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shortcut").finish_non_exhaustive()
    }
}

/// Passes a connection's syncs to its view.
#[derive(Default)]
pub(crate) struct Syncs {
    sender: Option<mpsc::Sender<Barrier>>,
    shortcut: Weak<Shortcut>,
}

impl Syncs {
    #[cold]
    pub(crate) fn connect(&mut self, view: &mut ViewRequest) {
        if self.sender.as_ref().is_none_or(mpsc::Sender::is_closed) {
            let ((sender, receiver), shortcut) = (mpsc::channel(1), Arc::default());
            *self = Syncs { sender: Some(sender), shortcut: Arc::downgrade(&shortcut) };
            view.syncs = Some((receiver, shortcut));
        }
    }

    /// A strong mark at `floor` or later, if the prefix is certainly unchanged since the last one.
    pub(crate) fn mark_now(&self, floor: Lsn) -> Option<Reply> {
        let shortcut = self.shortcut.upgrade()?;
        let last = Lsn::new(shortcut.mark.load(Ordering::Relaxed));
        let lsn = shortcut.barrier.get()?(last)?.max(last);
        (lsn >= floor).then_some(Reply::Mark { lsn, synced: true })
    }

    pub(crate) fn send(
        &self,
        consistency: Consistency,
        arrival: Instant,
        deadline: Instant,
    ) -> Result<(), Error> {
        let invalid = |why: &str| Error::InvalidArgument(why.into());
        let view = self.sender.as_ref().ok_or_else(|| invalid("this connection has no view to sync"))?;
        view.try_send(Barrier { consistency, arrival, deadline }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => invalid("this connection has another sync in flight"),
            mpsc::error::TrySendError::Closed(_) => Error::Stopping,
        })
    }
}

/// Makes an idle stream report its position. Only a view's stream has one.
pub(super) type Wakeup = Option<Arc<Notify>>;

pub(super) async fn woken(wakeup: &Wakeup) -> Option<()> {
    wakeup.as_ref()?.notified().await;
    Some(())
}

impl ViewRequest {
    /// The replies to this request.
    pub fn stream(
        self,
        source: Arc<impl FeedSource>,
        log: AsyncLog,
        origin: Origin<'_>,
    ) -> BoxStream<'static, Reply> {
        let ViewRequest { prefix, start, consistency, syncs: Some((syncs, shortcut)) } = self else {
            return failed(Error::InvalidArgument("this connection already has a view".into()));
        };
        let (Origin { arrival, deadline, .. }, account) = (origin, origin.account.clone());
        let open = async move {
            // The first mark completes this barrier, so that it has the node's LSN.
            let sync = match (Barrier { consistency, arrival, deadline }).pass(&source, &log, &account).await
            {
                Ok(passed) => Some(passed),
                Err(error) => return failed(error),
            };
            source.sync_barrier(&prefix).map(|barrier| shortcut.barrier.set(barrier));
            let wakeup = Arc::new(Notify::new());
            let replies = {
                let (source, log, prefix, wakeup) =
                    (source.clone(), log.clone(), prefix.into(), Some(wakeup.clone()));
                let origin = Origin::new(arrival, deadline, &account);
                match start {
                    Some(start) => {
                        feed::open(source, log, prefix, *start, Consistency::Eventual, origin, wakeup)
                    }
                    None => {
                        prefix_watch::open(log, prefix, false, move || source.position(), &account, wakeup)
                            .flat_map(|reply| stream::iter(with_mark(reply)))
                            .boxed()
                    }
                }
            };
            let marks = Box::new(Marks {
                source,
                log,
                account,
                replies,
                wakeup,
                syncs,
                shortcut,
                sync,
                is_due: false,
            });
            stream::unfold(marks, |mut marks| async { Some((marks.next().await?, marks)) }).boxed()
        };
        stream::once(Box::pin(open)).flatten().boxed()
    }
}

fn failed(error: Error) -> BoxStream<'static, Reply> {
    stream::iter([error.into()]).boxed()
}

/// A prefix watch's reply, and a mark if that completes a set of states.
fn with_mark(reply: Reply) -> impl Iterator<Item = Reply> {
    let (reply, mark) = match reply {
        Reply::Changed { ref shards, more, lsn } => {
            ((!shards.is_empty()).then_some(reply), (!more).then_some(Reply::Mark { lsn, synced: false }))
        }
        error => (Some(error), None),
    };
    reply.into_iter().chain(mark)
}

/// Passes on a stream, with only those of its marks that the client needs.
struct Marks<S> {
    source: Arc<S>,
    log: AsyncLog,
    account: Account,
    replies: BoxStream<'static, Reply>,
    wakeup: Arc<Notify>,
    syncs: mpsc::Receiver<Barrier>,
    shortcut: Arc<Shortcut>,
    sync: Option<Passed>,
    /// Whether the client cannot tell that its position is clean.
    is_due: bool,
}

/// A sync that has passed its barrier at `lsn`. No shard has changed between `changed` and `lsn`.
struct Passed {
    lsn: Lsn,
    changed: Lsn,
}

impl<S: FeedSource> Marks<S> {
    async fn next(&mut self) -> Option<Reply> {
        loop {
            let reply = tokio::select! {
                biased;
                Some(barrier) = self.syncs.recv(), if self.sync.is_none() => {
                    match barrier.pass(&self.source, &self.log, &self.account).await {
                        Ok(passed) => self.sync = Some(passed),
                        Err(error) => return Some(error.into()),
                    }
                    self.wakeup.notify_one();
                    continue;
                }
                reply = self.replies.next() => reply?,
            };
            match reply {
                Reply::Mark { lsn, .. } => {
                    let was_due = std::mem::take(&mut self.is_due);
                    // V3: the stream may have read up to this mark before the barrier.
                    if let Some(sync) = self.sync.take_if(|sync| lsn >= sync.changed) {
                        let lsn = lsn.max(sync.lsn);
                        self.shortcut.mark.store(lsn.get(), Ordering::Relaxed);
                        return Some(Reply::Mark { lsn, synced: true });
                    } else if !was_due {
                        continue;
                    }
                }
                Reply::Feed { ref batch, .. } => self.is_due |= !batch.is_clean(),
                _ => self.is_due = true,
            }
            return Some(reply);
        }
    }
}

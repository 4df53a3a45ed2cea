//! The strong reads that wait on one link, and the words that the next fetch carries for them.
//!
//! The queue holds only wakers. Each read builds its response on its own session, under that session's
//! backpressure, and leaves the queue when it is dropped.
//!
//! A read locks the queue once, to join a fetch. The fetcher locks it to send and to complete a fetch, however many
//! reads share that. All other checks load atomics.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use futures_util::task::AtomicWaker;
use headwater_rdma::collect_requests;
use headwater_timestamp::Layout;
use parking_lot::{Mutex, MutexGuard};
use slab::Slab;

use crate::read::pacing::{IN_FLIGHT_MAX, Pacing};

/// Words that a tcp or verbs link reads at once. It refuses more.
const LINK_WORDS_MAX: usize = 4096;
/// Words in one fetch at most. A read whose words do not fit requests them again if it turns out to need them.
pub(crate) const FETCH_WORDS_MAX: usize = LINK_WORDS_MAX / IN_FLIGHT_MAX;

/// Numbers the fetches of a link from 1. They complete in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
struct FetchId(u64);

/// Why a read stops waiting without a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum Interrupted {
    Deadline,
    LinkClosed,
    EpochLeaseExpired,
}

/// The atomics are stored only under the lock of `inner`, and before the tasks that they concern are woken.
pub(crate) struct ReadQueue {
    inner: Mutex<Inner>,
    /// The last completed [`FetchId`]. No read of it, or of an earlier one, is in [`Inner::parked`].
    completed: AtomicU64,
    /// How often the timer has expired.
    expirations: AtomicU64,
    is_closed: AtomicBool,
    is_fetch_due: AtomicBool,
    has_new_timer: AtomicBool,
    /// The reads that wait for the next fetch, or 0 if no more are expected.
    collected: AtomicUsize,
    requested_words: AtomicUsize,
    fetcher: AtomicWaker,
    #[cfg(test)]
    pub(super) locks: AtomicUsize,
}

struct Inner {
    parked: Slab<Parked>,
    /// No parked read has an earlier deadline. It is raised only when it passes, so the timer is rarely reset.
    timer: Option<Instant>,
    /// The next fetch's words, each once, starting with the global one.
    words: Vec<usize>,
    /// By word: whether it is in `words`.
    is_requested: Vec<bool>,
    pacing: Pacing,
    sent: FetchId,
}

struct Parked {
    fetch: Option<FetchId>,
    deadline: Instant,
    expired: bool,
    waker: Option<Waker>,
}

impl ReadQueue {
    pub(crate) fn new(layout: &Layout) -> ReadQueue {
        let inner = Inner {
            parked: Slab::new(),
            timer: None,
            words: vec![layout.global()],
            is_requested: vec![false; layout.words()],
            pacing: Pacing::default(),
            sent: FetchId::default(),
        };
        ReadQueue {
            requested_words: AtomicUsize::new(inner.words.len()),
            inner: Mutex::new(inner),
            completed: AtomicU64::new(0),
            expirations: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            is_fetch_due: AtomicBool::new(false),
            has_new_timer: AtomicBool::new(false),
            collected: AtomicUsize::new(0),
            fetcher: AtomicWaker::new(),
            #[cfg(test)]
            locks: AtomicUsize::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        #[cfg(test)]
        self.locks.fetch_add(1, Relaxed);
        self.inner.lock()
    }

    /// Joins the next fetch, which is sent after this call (R1), and adds `words` while it has fewer than
    /// `words_max`. It is ready at once, with the wait for that fetch.
    pub(super) async fn join(
        &self,
        mut words: impl Iterator<Item = usize>,
        words_max: usize,
        deadline: Instant,
    ) -> Park<'_> {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let mut inner = self.lock();
        while inner.words.len() < words_max
            && let Some(word) = words.next()
        {
            if !std::mem::replace(&mut inner.is_requested[word], true) {
                inner.words.push(word);
            }
        }
        let was_due = inner.pacing.is_due();
        inner.pacing.add_read();
        self.publish_next_fetch(&inner);
        let mut park = self.park(deadline);
        park.fetch = Some(FetchId(inner.sent.0 + 1));
        park.is_first = inner.pacing.waiting() == 1;
        let has_work = park.register(&mut inner, waker) || (!was_due && inner.pacing.is_due());
        drop(inner);
        if has_work {
            self.fetcher.wake();
        }
        park
    }

    /// The number of words that the next fetch has so far.
    pub(super) fn requested_words(&self) -> usize {
        self.requested_words.load(Relaxed)
    }

    /// Waits for no fetch, but only until `deadline` passes or the queue closes.
    pub(super) fn park(&self, deadline: Instant) -> Park<'_> {
        Park { queue: self, fetch: None, is_first: false, deadline, registration: None }
    }

    fn publish_next_fetch(&self, Inner { pacing, words, .. }: &Inner) {
        self.requested_words.store(words.len(), Relaxed);
        self.collected.store(if pacing.expects_more_reads() { pacing.waiting() } else { 0 }, Relaxed);
        self.is_fetch_due.store(pacing.is_due(), Release);
    }

    fn has_completed(&self, fetch: Option<FetchId>) -> bool {
        fetch.is_some_and(|fetch| fetch.0 <= self.completed.load(Acquire))
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Acquire)
    }

    pub(super) fn is_fetch_due(&self) -> bool {
        self.is_fetch_due.load(Acquire)
    }

    /// When the fetcher must call [`ReadQueue::expire`], if that has changed since the last call.
    pub(super) fn take_new_timer(&self) -> Option<Instant> {
        if !self.has_new_timer.load(Acquire) {
            return None;
        }
        let inner = self.lock();
        self.has_new_timer.store(false, Relaxed);
        inner.timer
    }

    /// Returns once a fetch is due, the timer is new, or the queue is closed. Only the fetcher calls it.
    pub(super) async fn has_work(&self) {
        poll_fn(|context| {
            self.fetcher.register(context.waker());
            let has_work = self.is_fetch_due() || self.has_new_timer.load(Acquire) || self.is_closed();
            if has_work { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Lets reads that have already arrived on other connections join the next fetch.
    pub(super) async fn collect(&self) {
        collect_requests(|| self.collected.load(Relaxed)).await;
    }

    /// Moves the next fetch's words into `words`. Later reads join another fetch.
    pub(super) fn take_fetch(&self, words: &mut Vec<usize>) {
        let inner = &mut *self.lock();
        words.clone_from(&inner.words);
        inner.words.drain(1..).for_each(|word| inner.is_requested[word] = false);
        inner.pacing.sent();
        inner.sent.0 += 1;
        self.publish_next_fetch(inner);
    }

    /// The oldest fetch has completed and its values are published. Removes its reads, and collects their wakers.
    pub(super) fn complete_fetch(&self, wakers: &mut Vec<Waker>) {
        let inner = &mut *self.lock();
        inner.pacing.completed();
        self.publish_next_fetch(inner);
        let completed = FetchId(self.completed.fetch_add(1, Release) + 1);
        inner.parked.retain(|_, read| {
            let is_served = read.fetch == Some(completed);
            wakers.extend(read.waker.take_if(|_| is_served));
            !is_served
        });
        inner.forget_vacant_slots();
    }

    /// Collects the wakers of the reads whose deadlines have passed, and moves the timer to the next deadline.
    pub(super) fn expire(&self, now: Instant, wakers: &mut Vec<Waker>) {
        let inner = &mut *self.lock();
        for (_, read) in inner.parked.iter_mut().filter(|(_, read)| read.deadline <= now) {
            read.expired = true;
            wakers.extend(read.waker.take());
        }
        self.expirations.fetch_add(1, Release);
        inner.timer =
            inner.parked.iter().filter(|(_, read)| !read.expired).map(|(_, read)| read.deadline).min();
        self.has_new_timer.store(inner.timer.is_some(), Release);
        // Iterating over the slab visits vacant slots too, so free those that a burst of reads left behind.
        inner.parked.shrink_to_fit();
    }

    /// Interrupts all reads, now and later, and ends the fetcher.
    pub(crate) fn close(&self) {
        let wakers: Vec<Waker> = {
            let mut inner = self.lock();
            self.is_closed.store(true, Release);
            inner.parked.iter_mut().filter_map(|(_, read)| read.waker.take()).collect()
        };
        wakers.into_iter().for_each(Waker::wake);
        self.fetcher.wake();
    }
}

impl Inner {
    fn forget_vacant_slots(&mut self) {
        if self.parked.is_empty() {
            self.parked.clear();
        }
    }
}

/// A read's wait. It succeeds once its fetch has completed.
pub(super) struct Park<'a> {
    queue: &'a ReadQueue,
    fetch: Option<FetchId>,
    /// Whether this read was the first to request its fetch.
    pub(super) is_first: bool,
    deadline: Instant,
    registration: Option<Registration>,
}

/// A read's entry in [`Inner::parked`]. The key is valid until the read's fetch completes.
struct Registration {
    key: usize,
    waker: Waker,
    /// [`ReadQueue::expirations`] when the read was last known to be unexpired.
    expirations: u64,
}

impl Park<'_> {
    /// Returns whether the fetcher must be woken, to move its timer.
    fn register(&mut self, inner: &mut Inner, waker: Waker) -> bool {
        let Park { queue, fetch, deadline, .. } = *self;
        let parked = Parked { fetch, deadline, expired: false, waker: Some(waker.clone()) };
        let key = match &self.registration {
            Some(Registration { key, .. }) => {
                inner.parked[*key] = parked;
                *key
            }
            None => inner.parked.insert(parked),
        };
        self.registration = Some(Registration { key, waker, expirations: queue.expirations.load(Relaxed) });
        let is_earliest = inner.timer.is_none_or(|timer| deadline < timer);
        if is_earliest {
            inner.timer = Some(deadline);
            queue.has_new_timer.store(true, Release);
        }
        is_earliest
    }

    /// Whether the queue will wake `waker`, or has just done so, when the wait ends.
    fn is_registered(&self, waker: &Waker) -> bool {
        let is_current = |registration: &Registration| {
            registration.waker.will_wake(waker)
                && registration.expirations == self.queue.expirations.load(Acquire)
        };
        self.registration.as_ref().is_some_and(is_current) && !self.queue.is_closed()
    }
}

impl Future for Park<'_> {
    type Output = Result<(), Interrupted>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let queue = self.queue;
        if queue.has_completed(self.fetch) {
            return Poll::Ready(Ok(()));
        }
        if self.is_registered(context.waker()) {
            return Poll::Pending;
        }
        let mut inner = queue.lock();
        // Completion takes precedence over the deadline, because a session under backpressure may poll late.
        if queue.has_completed(self.fetch) {
            return Poll::Ready(Ok(()));
        }
        if self.registration.as_ref().is_some_and(|registration| inner.parked[registration.key].expired) {
            return Poll::Ready(Err(Interrupted::Deadline));
        }
        if queue.is_closed() {
            return Poll::Ready(Err(Interrupted::LinkClosed));
        }
        // Dropping a waker may free a task, so the last reference to the previous one outlives the lock.
        let previous = self.registration.as_ref().map(|registration| registration.waker.clone());
        let has_work = self.register(&mut inner, context.waker().clone());
        drop((inner, previous));
        if has_work {
            queue.fetcher.wake();
        }
        Poll::Pending
    }
}

impl Drop for Park<'_> {
    fn drop(&mut self) {
        let is_parked = || !self.queue.has_completed(self.fetch);
        let Some(registration) = self.registration.as_ref().filter(|_| is_parked()) else { return };
        let mut inner = self.queue.lock();
        if is_parked() {
            // The registration has the waker too, so this frees no task under the lock.
            inner.parked.remove(registration.key);
            inner.forget_vacant_slots();
        }
    }
}

//! One side's posted requests and their completions. One lock covers all of it, so posting has a total order.
//!
//! - Requests are numbered as they are posted, and complete in that order (RC). These are signaled: one in
//!   [`SIGNAL_EVERY`], every read, every write in place, one per quarter of the staging memory, and one
//!   whenever no signaled request is in flight. A completion implies that all earlier requests have completed.
//!   A full queue or staging memory thus always contains a signaled request, and neither is overrun.
//! - A NIC gives up on an unresponsive peer after a number of retries. soft-RoCE does not count them while
//!   more is posted, so posting also checks the age of the oldest signaled request ([`Queue::overdue_after`]).
//! - A doorbell consumes a receive at the peer. Each side posts [`RECEIVES`], and a doorbell takes one of
//!   [`DOORBELLS_MAX`] *credits*. The peer returns credits with the same kind of message, once it has consumed
//!   and reposted half of them. Without a credit, a doorbell is *owed*, once per region, and is posted when
//!   returning credits wake this side's thread. So a stopped peer delays nothing else, a missing receive
//!   never stalls the queue pair, and no wake-up is lost. Credit messages need no credit: each returns at
//!   least half of [`DOORBELLS_MAX`], so at most two are in flight, and they have their own receives.
//!
//! Without credits, a doorbell would need unlimited receiver-not-ready retries, and a frozen peer would block
//! the writer. A doorbell over TCP could overtake the data.

mod chain;
mod receives;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::queue_pair::{
    CHAIN_MAX, Completion, CompletionQueue, KeyedAddress, POLL_MAX, QueuePair, READS_POSTED_MAX,
    Registration, Work, WorkRequest,
};
use crate::LinkStats;
use crate::error::{CloseReason, LinkError, Violation};
use crate::export::{Access, EXPORTS_MAX, Export};
pub(super) use chain::Operation;
pub(super) use receives::Receives;

/// The send queue's capacity, in requests.
pub(super) const SEND_DEPTH: u32 = 256;
/// Entries that writes may not use, so that reads, doorbells and credits can be posted during bulk writes.
const RESERVED: u64 = 64;
const SIGNAL_EVERY: u64 = 32;

/// How long closing waits for a revoked queue pair to flush its receives.
const FLUSH_MAX: Duration = Duration::from_millis(100);

/// The maximum number of doorbells in flight, and so the initial credits.
const DOORBELLS_MAX: u32 = 64;
/// One receive per doorbell, and two for credit messages.
pub(super) const RECEIVES: u32 = DOORBELLS_MAX + 2;
/// Marks an immediate value as a credit message. The other bits are the number of credits.
const CREDIT: u32 = 1 << 31;

/// The size of the largest write request.
pub(super) const CHUNK_WORDS: usize = 8 << 10;
/// The size of the staging memory, a registered ring buffer from which the NIC reads writes.
pub(super) const STAGING_WORDS: usize = 128 << 10;
const SIGNAL_EVERY_WORDS: u64 = STAGING_WORDS as u64 / 4;

/// The maximum number of reads that wait for a slot.
pub(super) const READS_MAX: usize = 4096;
/// The distance between read slots: one cache line.
pub(super) const SLOT_WORDS: usize = 8;
/// The size of the buffer into which the NIC writes the results of reads.
pub(super) const READ_BUFFER_WORDS: usize = SLOT_WORDS * READS_POSTED_MAX as usize;

// A blocked writer always has a completion to wait for: a full send queue contains at least two signaled requests, and
// full staging memory at least one.
const _: () = assert!(RESERVED + 2 * SIGNAL_EVERY < SEND_DEPTH as u64);
const _: () = assert!(SIGNAL_EVERY_WORDS as usize + 4 * CHUNK_WORDS < STAGING_WORDS);
// The reserve holds all posted reads, one owed doorbell per region and two credit messages.
const _: () = assert!(READS_POSTED_MAX as usize + EXPORTS_MAX + 2 < RESERVED as usize);

pub(super) type ReadSender = oneshot::Sender<Result<u64, LinkError>>;

/// One side's queue pair, with its buffers and flow control state.
pub(super) struct Queue {
    /// `None` once the link is closed.
    pair: Option<QueuePair>,
    /// The queue pair after closing, in the error state. Destroying it can be slow, so that is left to drop.
    revoked: Option<QueuePair>,
    /// The number of posted receives whose completions have not been polled.
    posted_receives: usize,
    sends: Arc<CompletionQueue>,
    receives: Arc<Receives>,
    staging: Registration,
    read_buffer: Arc<Registration>,
    /// Memory that transfers read in place.
    sources: Vec<Registration>,
    /// The value of `posted` after the last request that reads in place.
    in_place_at: u64,
    stats: LinkStats,

    posted: u64,
    completed: u64,
    /// The value of `posted` after the last signaled request.
    signaled_at: u64,
    /// Running totals of staging words: allocated, allocated up to the last signaled request, and freed by completions.
    /// `staged % STAGING_WORDS` is the next offset.
    staged: u64,
    staged_signaled_at: u64,
    released: u64,
    /// The signaled requests in flight, oldest first.
    signaled: VecDeque<Signaled>,

    /// Half the link timeout. A request older than this is checked again after the same time, and only then
    /// is the peer considered dead: the first check may follow a stall of this host.
    pub(super) overdue_after: Duration,
    /// A signaled request that was found overdue, and when.
    overdue: Option<(u64, Instant)>,

    credits: u32,
    /// Bit i is set if a doorbell of the peer's region i is owed.
    owed: u32,
    /// The number of received doorbells whose credits have not been returned.
    credits_to_return: u32,

    free_slots: Vec<usize>,
    /// Reads that wait for a free slot or send queue entry.
    waiting: VecDeque<WaitingRead>,

    /// Results that the lock's holder delivers after unlocking.
    pub(super) completed_reads: Vec<(ReadSender, u64)>,
    /// The number of writers that sleep until there is capacity.
    pub(super) sleepers: usize,
    /// Whether successful send completions wake the link's thread. Failed ones always do.
    send_events_enabled: bool,
    /// The moving average of read latency.
    pub(super) round_trip: Duration,
}

struct Signaled {
    number: u64,
    posted: Instant,
    /// [`Queue::staged`] when the request was posted. Its completion frees the staging memory up to there.
    staged: u64,
    read: Option<PostedRead>,
}

struct PostedRead {
    sender: ReadSender,
    slot: usize,
}

struct WaitingRead {
    sender: ReadSender,
    from: KeyedAddress,
}

pub(super) struct Parts {
    pub(super) pair: QueuePair,
    pub(super) sends: Arc<CompletionQueue>,
    pub(super) receives: Arc<Receives>,
    pub(super) staging: Registration,
    pub(super) read_buffer: Arc<Registration>,
    pub(super) overdue_after: Duration,
}

impl Queue {
    /// The queue pair must be connected, with [`RECEIVES`] receives posted.
    pub(super) fn new(parts: Parts) -> io::Result<Queue> {
        let Parts { pair, sends, receives, staging, read_buffer, overdue_after } = parts;
        let reads = pair.read_depth()?.min(usize::from(READS_POSTED_MAX));
        Ok(Queue {
            pair: Some(pair),
            revoked: None,
            posted_receives: RECEIVES as usize,
            sends,
            receives,
            staging,
            read_buffer,
            sources: Vec::new(),
            in_place_at: 0,
            stats: LinkStats::default(),
            posted: 0,
            completed: 0,
            signaled_at: 0,
            staged: 0,
            staged_signaled_at: 0,
            released: 0,
            signaled: VecDeque::new(),
            overdue_after,
            overdue: None,
            credits: DOORBELLS_MAX,
            owed: 0,
            credits_to_return: 0,
            free_slots: (0..reads).collect(),
            waiting: VecDeque::new(),
            completed_reads: Vec::new(),
            sleepers: 0,
            send_events_enabled: false,
            round_trip: Duration::ZERO,
        })
    }

    /// Reads the word at `from` as soon as a slot is free. Returns false if [`READS_MAX`] reads are already waiting.
    pub(super) fn read(&mut self, from: KeyedAddress, sender: ReadSender) -> Result<bool, CloseReason> {
        if self.waiting.len() >= READS_MAX {
            return Ok(false);
        }
        self.waiting.push_back(WaitingRead { sender, from });
        self.progress()?;
        if !self.waiting.is_empty() && !self.send_events_enabled {
            // A slot is freed only when an earlier read's completion is polled. That read's future may never be polled,
            // so the link's thread must do it.
            self.enable_send_events()?;
            self.progress()?;
        }
        Ok(true)
    }

    /// Whether a request of the largest size may be posted as a write.
    pub(super) fn has_capacity(&self) -> bool {
        // A chunk is contiguous, so `allocate` may first skip almost a chunk at the end of the staging memory.
        let staging_free = STAGING_WORDS as u64 - (self.staged - self.released);
        self.free() > RESERVED && staging_free >= 2 * CHUNK_WORDS as u64
    }

    /// Processes send completions, checks for overdue requests, and posts deferred ones.
    pub(super) fn progress(&mut self) -> Result<(), CloseReason> {
        loop {
            // Read the clock before polling, so that a later stall of this thread cannot make a request overdue.
            let polled = (!self.signaled.is_empty()).then(Instant::now);
            self.take_completions()?;
            polled.map_or(Ok(()), |polled| self.check_overdue(polled))?;
            self.post_due()?;
            if !self.due() || self.send_events_enabled {
                return Ok(());
            }
            // The send queue is full, and there may be no further call. The link's thread must post the rest.
            self.enable_send_events()?;
        }
    }

    /// Makes send completions wake the link's thread, until it finds no waiter. Completions that are already queued
    /// raise no event, so call [`Queue::progress`] afterwards.
    pub(super) fn enable_send_events(&mut self) -> Result<(), CloseReason> {
        self.send_events_enabled = true;
        self.sends.arm(false).map_err(CloseReason::io)
    }

    /// Returns a bit mask of the exports whose doorbells the peer rang. If `arms`, the next wakes the link's thread.
    pub(super) fn take_doorbells(&mut self, exports: &[Export], arms: bool) -> Result<u32, CloseReason> {
        if arms {
            self.receives.queue.arm(true).map_err(CloseReason::io)?;
        }
        // A failure flushes both queues. If a send caused it, that send's completion has the real cause.
        let rung = self.take_receives(exports).or_else(|why| self.take_completions().and(Err(why)))?;
        self.progress().map(|()| rung)
    }

    /// Arms the send queue for the link's thread. Polls it afterwards, so no completion is missed.
    pub(super) fn arm_sends(&mut self) -> Result<(), CloseReason> {
        let waited_for = self.sleepers > 0 || self.due() || self.signaled.iter().any(|s| s.read.is_some());
        self.send_events_enabled &= waited_for;
        // Arming for solicited events only still reports failed sends.
        self.sends.arm(!self.send_events_enabled).map_err(CloseReason::io)?;
        self.progress()
    }

    /// Accepts or refuses the peer's READs. Its WRITEs are unaffected.
    pub(super) fn allow_reads(&self, is_allowed: bool) -> std::io::Result<()> {
        self.pair.as_ref().map_or(Ok(()), |pair| pair.allow_reads(is_allowed))
    }

    /// Revokes the peer's access, and calls `revoked` once no remote write can land. Returns the unfinished reads.
    pub(super) fn close(&mut self, revoked: impl FnOnce()) -> Vec<ReadSender> {
        if let Some(pair) = self.pair.take() {
            pair.revoke();
            self.revoked = self.wait_for_flush().then_some(pair);
        }
        revoked();
        let posted = self.signaled.drain(..).filter_map(|signaled| Some(signaled.read?.sender));
        let waiting = self.waiting.drain(..).map(|read| read.sender);
        posted.chain(waiting).collect()
    }

    /// Waits until a revoked queue pair has flushed its receives. The device's responder both executes the peer's
    /// requests and flushes the receives, so no remote write lands afterwards. On false, the caller must destroy the
    /// queue pair for that guarantee, which can take seconds on soft-RoCE if the network is down.
    fn wait_for_flush(&mut self) -> bool {
        let start = Instant::now();
        let mut completions = [Completion::default(); POLL_MAX];
        // Only a failed completion proves the flush: the peer may have consumed every receive before the revocation.
        let mut is_flushed = false;
        while self.posted_receives > 0 && start.elapsed() < FLUSH_MAX {
            match self.receives.poll(&mut completions) {
                Ok(0) => std::thread::yield_now(),
                Ok(count) => {
                    self.posted_receives -= count.min(self.posted_receives);
                    is_flushed = completions[count - 1].check().is_err();
                }
                Err(_) => return false,
            }
        }
        is_flushed && self.posted_receives == 0
    }

    /// The number of free send queue entries.
    fn free(&self) -> u64 {
        u64::from(SEND_DEPTH) - (self.posted - self.completed)
    }

    /// Numbers the next request and decides whether it is signaled. It counts as posted, so the caller must post it.
    fn request<'a>(&mut self, work: Work<'a>, read: Option<PostedRead>) -> WorkRequest<'a> {
        let number = self.posted;
        self.posted += 1;
        let signaled = read.is_some()
            || self.posted == self.in_place_at
            || self.signaled.is_empty()
            || self.posted - self.signaled_at >= SIGNAL_EVERY
            || self.staged - self.staged_signaled_at >= SIGNAL_EVERY_WORDS;
        if signaled {
            (self.signaled_at, self.staged_signaled_at) = (self.posted, self.staged);
            self.signaled.push_back(Signaled { number, posted: Instant::now(), staged: self.staged, read });
        }
        WorkRequest { number, signaled, work }
    }

    fn post(&mut self, chain: &[WorkRequest<'_>]) -> Result<(), CloseReason> {
        debug_assert!(self.posted - self.completed <= u64::from(SEND_DEPTH), "the send queue is not overrun");
        self.stats.sends += u64::from(!chain.is_empty());
        match &self.pair {
            Some(pair) => pair.post::<CHAIN_MAX>(chain).map_err(CloseReason::io),
            None => Err(CloseReason::Here),
        }
    }

    fn take_completions(&mut self) -> Result<(), CloseReason> {
        let mut completions = [Completion::default(); POLL_MAX];
        loop {
            let count = self.sends.poll(&mut completions).map_err(CloseReason::io)?;
            for completion in &completions[..count] {
                completion.check()?;
                self.complete(completion.number)?;
            }
            if count < POLL_MAX {
                return Ok(());
            }
        }
    }

    /// Fails if the oldest signaled request had been unacknowledged for too long when the completions were `polled`.
    fn check_overdue(&mut self, polled: Instant) -> Result<(), CloseReason> {
        let Some(oldest) = self.signaled.front() else { return Ok(()) };
        match self.overdue {
            _ if polled - oldest.posted < self.overdue_after => {}
            Some((number, found)) if number == oldest.number => {
                if polled - found >= self.overdue_after {
                    return Err(CloseReason::NoAnswer);
                }
            }
            _ => self.overdue = Some((oldest.number, Instant::now())),
        }
        Ok(())
    }

    /// Records the success of a signaled request, and thus of all earlier ones.
    fn complete(&mut self, number: u64) -> Result<(), CloseReason> {
        let oldest = self.signaled.pop_front().filter(|oldest| oldest.number == number);
        let Some(Signaled { number, posted, staged, read }) = oldest else {
            return Err(Violation::Unasked.into());
        };
        (self.completed, self.released) = (number + 1, staged);
        if let Some(PostedRead { sender, slot }) = read {
            self.round_trip = (self.round_trip * 7 + posted.elapsed()) / 8;
            let value = self.read_buffer.region().words()[slot * SLOT_WORDS].load(Ordering::Acquire);
            self.free_slots.push(slot);
            self.completed_reads.push((sender, value));
        }
        Ok(())
    }

    /// Whether a credit message, an owed doorbell or a waiting read can be posted as soon as the send queue has room.
    fn due(&self) -> bool {
        self.credits_to_return >= DOORBELLS_MAX / 2
            || (self.owed != 0 && self.credits > 0)
            || (!self.waiting.is_empty() && !self.free_slots.is_empty())
    }

    /// Posts due requests until the send queue is full.
    fn post_due(&mut self) -> Result<(), CloseReason> {
        while self.due() && self.free() > 0 {
            let (mut chain, mut len) = ([WorkRequest::UNUSED; CHAIN_MAX], 0);
            while self.due() && self.free() > 0 && len < CHAIN_MAX {
                chain[len] = self.next_due();
                len += 1;
            }
            self.post(&chain[..len])?;
        }
        Ok(())
    }

    /// Credits come first, then doorbells, then reads. [`Queue::due`] must hold.
    fn next_due(&mut self) -> WorkRequest<'static> {
        if self.credits_to_return >= DOORBELLS_MAX / 2 {
            let credits = std::mem::take(&mut self.credits_to_return);
            return self.request(Work::Ring { immediate: CREDIT | credits }, None);
        }
        if self.owed != 0 && self.credits > 0 {
            return self.doorbell(self.owed.trailing_zeros() as usize);
        }
        let read = self.waiting.pop_front().expect("only called when something is due");
        let slot = self.free_slots.pop().expect("only called when something is due");
        let to = self.read_buffer.local(slot * SLOT_WORDS);
        let posted = PostedRead { sender: read.sender, slot };
        self.request(Work::Read { from: read.from, to }, Some(posted))
    }

    /// Processes the peer's doorbells and credits. Returns a bit mask of the exports whose doorbells it rang.
    fn take_receives(&mut self, exports: &[Export]) -> Result<u32, CloseReason> {
        let mut completions = [Completion::default(); POLL_MAX];
        let mut rung = 0;
        loop {
            let count = self.receives.poll(&mut completions).map_err(CloseReason::io)?;
            self.posted_receives -= count;
            for completion in &completions[..count] {
                completion.check()?;
                let message = completion.immediate;
                if message & CREDIT != 0 {
                    let credits = message & !CREDIT;
                    if credits > DOORBELLS_MAX - self.credits {
                        return Err(Violation::Unasked.into());
                    }
                    self.credits += credits;
                } else {
                    let rings = exports.get(message as usize).filter(|export| export.access == Access::Write);
                    if rings.is_none() {
                        return Err(Violation::Unasked.into());
                    }
                    rung |= 1 << message;
                    self.credits_to_return += 1;
                }
            }
            // Repost before `post_due` returns the credits: each credit promises the peer a posted receive.
            if let Some(pair) = &self.pair {
                pair.post_receives(count).map_err(CloseReason::io)?;
                self.posted_receives += count;
            }
            if count == 0 {
                return Ok(rung);
            }
        }
    }
}

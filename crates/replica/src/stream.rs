//! Log streaming over one link: drives the apply pipeline, reports progress and renews leases.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::regions::{log, progress, region};
use headwater_protocol::replication::{ReplicationPosition, SILENT_LEASES};
use headwater_rdma::{LinkError, Poller, Post, Region, Transport};
use headwater_timestamp::lease_clock_us;
use thiserror::Error;

use crate::apply::ApplyError;
use crate::control;
use crate::lease::ReadLease;
use crate::lease::requester::Requester;
use crate::state::ReplicaState;
use crate::upstream::Upstream;

/// How long draining an ended link's ring buffer may go without progress.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// How long a leaving RO waits for the RW to confirm the release of its read lease.
const RELEASE_MAX: Duration = Duration::from_secs(1);
/// Progress that no commit awaits is reported at most this often. Over a network, each report costs the RW a wake-up.
const REPORT_INTERVAL: Duration = Duration::from_millis(2);
/// The same for a paced replica, which is one of many (S7). With the default lease, heartbeats are more frequent.
const PACED_REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Progress is reported at the latest when 1 / `ROOM_PARTS` of the ring buffer has become free.
const ROOM_PARTS: u64 = 4;
/// The index of the progress word that echoes the RW's clock.
const CLOCK_ECHO: usize = progress::CLOCK_ECHO - progress::RECEIVED;

/// Why a link has ended.
#[derive(Debug, Error)]
#[allow(missing_docs)]
pub enum LinkEnd {
    #[error("this node is stopping")]
    Stopping,
    #[error("a faster transport is available")]
    BetterTransport,
    #[error("the RW stopped responding")]
    Silent,
    /// All of its log is applied.
    #[error("the RW shut down gracefully")]
    ShutDown,
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
}

/// The follower's state for one link.
pub struct LogStream<'a> {
    state: &'a ReplicaState,
    upstream: &'a Upstream,
    region: &'a Region,
    /// As of the last step.
    received: Lsn,
    applied: Lsn,
    persisted: Lsn,
    awaits_eviction: bool,
    /// Progress words as last written.
    reported: [u64; progress::PROGRESS_WORDS],
    /// The positions when the RW was last notified.
    notified: [u64; progress::POSITIONS],
    ring_bytes: u64,
    /// The longest time between reports. Normally the RW's heartbeats trigger one twice as often.
    heartbeat: Duration,
    beat: Option<Instant>,
    /// The timeout for the RW's heartbeats. Over shared memory and RDMA, nothing else detects a frozen RW.
    silence_max: Duration,
    /// The RW's clock, and when it changed.
    rw_clock: (u64, Instant),
    requester: Requester,
    /// [`progress::DEMAND`] as last written.
    demand: u64,
    busy_poll: Duration,
}

impl<'a> LogStream<'a> {
    /// Continues from the RO's replication position.
    pub fn new(
        state: &'a ReplicaState,
        upstream: &'a Upstream,
        region: &'a Region,
        position: ReplicationPosition,
        ring_bytes: u64,
        lease: Duration,
    ) -> LogStream<'a> {
        let (received, applied) = (position.received.lsn, position.applied.lsn);
        LogStream {
            state,
            upstream,
            region,
            received,
            applied,
            persisted: Lsn::ZERO,
            awaits_eviction: false,
            reported: [0; progress::PROGRESS_WORDS],
            notified: [received.get(), applied.get(), 0],
            ring_bytes,
            heartbeat: lease / 2,
            beat: None,
            silence_max: lease * SILENT_LEASES,
            rw_clock: (0, Instant::now()),
            requester: Requester::default(),
            demand: 0,
            busy_poll: Duration::ZERO,
        }
    }

    /// Polls for this long after each record, instead of sleeping.
    pub fn with_busy_poll(self, busy_poll: Duration) -> LogStream<'a> {
        LogStream { busy_poll, ..self }
    }

    pub(crate) fn upstream(&self) -> &'a Upstream {
        self.upstream
    }

    /// Streams the log until the link ends, releases the read lease, and takes what is left in the ring buffer.
    /// `has_better` is called only while the stream is idle, and ends it for a better transport.
    pub(crate) fn run_until(
        &mut self,
        stop: impl FnMut() -> bool,
        has_better: impl FnMut() -> bool,
    ) -> LinkEnd {
        let Err(end) = self.receive(stop, has_better);
        self.release_read_lease();
        if !matches!(end, LinkEnd::Link(_) | LinkEnd::Silent) {
            return end;
        }
        match self.drain() {
            Err(error) => error.into(),
            Ok(()) if self.is_complete() => LinkEnd::ShutDown,
            Ok(()) => end,
        }
    }

    fn receive(
        &mut self,
        mut stop: impl FnMut() -> bool,
        mut has_better: impl FnMut() -> bool,
    ) -> Result<!, LinkEnd> {
        let mut poller = Poller::new(&*self.upstream.link, self.region, self.busy_poll);
        loop {
            let seen = self.region.rings();
            if stop() {
                self.report()?;
                return Err(LinkEnd::Stopping);
            }
            if self.upstream.link.closed() {
                // On a closed link, this fails with the reason for the closure.
                self.upstream.link.ring(region::PROGRESS)?;
            }
            let has_moved = self.step()?;
            // Unlike `has_moved`, the positions include the steps of readers.
            poller.stepped(self.received.get().wrapping_add(self.applied.get()));
            if has_moved {
                continue;
            }
            if self.is_complete() {
                self.report()?;
                return Err(LinkEnd::ShutDown);
            }
            if has_better() {
                return Err(LinkEnd::BetterTransport);
            }
            let clock = self.word(log::CLOCK);
            if clock != self.rw_clock.0 {
                self.rw_clock = (clock, Instant::now());
            } else if self.rw_clock.1.elapsed() > self.silence_max {
                return Err(LinkEnd::Silent);
            }
            let pause = if self.awaits_eviction { Duration::ZERO } else { self.until_next_report() };
            poller.wait(seen, pause.max(Duration::from_millis(1)));
        }
    }

    /// Whether the RW has announced its shutdown, and all of its log is applied.
    fn is_complete(&self) -> bool {
        control::final_tail(|at| self.word(at)).is_some_and(|tail| self.applied >= tail)
    }

    /// The time until a heartbeat or a read lease request is due.
    fn until_next_report(&self) -> Duration {
        let heartbeat = self.until_progress_is_due();
        let until = |at: u64| Duration::from_micros(at.saturating_sub(lease_clock_us()));
        self.requester.next_request().map_or(heartbeat, |at| until(at).min(heartbeat))
    }

    /// The time until the progress words are written even if no commit awaits them.
    fn until_progress_is_due(&self) -> Duration {
        let has_moved = self.applied.get() != self.reported[1] || self.persisted.get() != self.reported[2];
        let interval = match self.upstream.link.transport() {
            _ if !has_moved => self.heartbeat,
            Transport::Shm => Duration::ZERO,
            _ if self.word(log::AWAITED) & log::PACED != 0 => PACED_REPORT_INTERVAL.min(self.heartbeat),
            Transport::Tcp | Transport::Verbs => REPORT_INTERVAL.min(self.heartbeat),
        };
        self.beat.map_or(Duration::ZERO, |beat| interval.saturating_sub(beat.elapsed()))
    }

    /// Releases the read lease, so that commits need not wait for its expiry (L7). Closing the link could discard
    /// the release, so this waits for the RW to withdraw the grant.
    fn release_read_lease(&mut self) {
        let Some(lease) = &self.upstream.read_lease else { return };
        let until =
            Instant::now() + Duration::from_micros(lease.remaining_us(lease_clock_us())).min(RELEASE_MAX);
        if self.update_read_lease(lease, Requester::release).is_err() {
            return;
        }
        loop {
            let seen = self.region.rings();
            let left = until.saturating_duration_since(Instant::now());
            if lease.offer().grant == 0 || self.upstream.link.closed() || left.is_zero() {
                return;
            }
            self.region.sleep(seen, left);
        }
    }

    /// Runs `change`, and publishes the new expiry to local reads before it sends a request or release to the RW (L7).
    fn update_read_lease(
        &mut self,
        lease: &ReadLease,
        change: impl FnOnce(&mut Requester),
    ) -> Result<(), LinkError> {
        let before = self.requester.words();
        change(&mut self.requester);
        lease.set_expiry(self.requester.expiry());
        let words = self.requester.words();
        if words == before {
            return Ok(());
        }
        let write = Post::Write { region: region::PROGRESS, at_word: progress::REQUEST, words: &words };
        self.upstream.link.post(&[write, Post::Ring { region: region::PROGRESS }])
    }

    /// Receives the records that arrived before the link ended, because the RW may have acknowledged them.
    fn drain(&mut self) -> Result<(), ApplyError> {
        self.upstream.pipeline.stop_throttling();
        let mut moved_at = Instant::now();
        while moved_at.elapsed() < DRAIN_MAX {
            let stepped = self.upstream.pipeline.step(&self.state.log, &self.state.positions)?;
            self.applied = stepped.applied;
            if stepped.moved {
                moved_at = Instant::now();
            } else if stepped.has_room && !stepped.awaits_eviction {
                // Nothing blocks reception, so the ring buffer has no complete record left.
                break;
            } else {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        Ok(())
    }

    fn word(&self, word: usize) -> u64 {
        self.region.words()[word].load(Ordering::Acquire)
    }

    /// Runs the apply pipeline once, and reports progress if needed. Returns whether it made progress.
    fn step(&mut self) -> Result<bool, LinkEnd> {
        let stepped = self.upstream.pipeline.step(&self.state.log, &self.state.positions)?;
        self.upstream.renew(stepped.echo_us);
        (self.received, self.applied, self.persisted) =
            (stepped.received, stepped.applied, stepped.persisted);
        self.awaits_eviction = stepped.awaits_eviction;
        let due = self.until_progress_is_due().is_zero();
        // The RW must learn of free space in the ring buffer even if no commit waits.
        let makes_room = self.received.get().saturating_sub(self.reported[0]) >= self.ring_bytes / ROOM_PARTS;
        if due || makes_room || self.is_awaited() || self.word(log::CLOCK) != self.reported[CLOCK_ECHO] {
            self.report()?;
        }
        // After the report, so that the RW checks the request against current progress.
        if let Some(lease) = &self.upstream.read_lease {
            self.update_read_lease(lease, |requester| requester.step(lease.offer(), lease_clock_us()))?;
        }
        let demand = self.upstream.pipeline.demand();
        if std::mem::replace(&mut self.demand, demand) != demand {
            let write = Post::Write { region: region::PROGRESS, at_word: progress::DEMAND, words: &[demand] };
            self.upstream.link.post(&[write, Post::Ring { region: region::PROGRESS }])?;
        }
        Ok(stepped.moved)
    }

    /// The positions, in the order of the progress words.
    fn positions(&self) -> [u64; progress::POSITIONS] {
        [self.received.get(), self.applied.get(), self.persisted.get()]
    }

    /// Whether a position that a commit awaits has advanced since the RW was last notified. `AWAITED` can arrive after
    /// the tail (S1), but the doorbell follows both and causes another step.
    fn is_awaited(&self) -> bool {
        let for_lease = if self.requester.is_requesting() { progress::bit(progress::RECEIVED) } else { 0 };
        let awaited = self.word(log::AWAITED) | for_lease;
        let mut moved =
            self.positions().into_iter().zip(self.notified).map(|(now, then)| now > then).enumerate();
        moved.any(|(bit, moved)| moved && awaited >> bit & 1 == 1)
    }

    /// Writes the progress words (S4). Notifies the RW's shipper only if it may be waiting: for the first report, a
    /// clock echo while the lease is short, free space in the ring buffer, or an awaited position.
    fn report(&mut self) -> Result<(), LinkError> {
        let positions @ [received, applied, persisted] = self.positions();
        // The echo renews the RW's quorum lease. A promise is acknowledged only after this stream has stopped (E3).
        let words = [received, applied, persisted, lease_clock_us(), self.word(log::CLOCK)];
        let is_new_clock = words[CLOCK_ECHO] != self.reported[CLOCK_ECHO];
        if is_new_clock {
            self.state.contact.note();
        }
        // Near the RW, a heartbeat leaves half a lease. With less, the renewal should not wait for the next one.
        let needs_renewal = is_new_clock && self.upstream.lease_left_us() < self.upstream.lease_us / 8 * 3;
        self.reported = words;
        let first = self.beat.replace(Instant::now()).is_none();
        let makes_room = received.saturating_sub(self.notified[0]) >= self.ring_bytes / ROOM_PARTS;
        let rings = first || needs_renewal || makes_room || self.is_awaited();
        if rings {
            self.notified = positions;
        }
        let write = Post::Write { region: region::PROGRESS, at_word: progress::RECEIVED, words: &words };
        let posts = [write, Post::Ring { region: region::PROGRESS }];
        self.upstream.link.post(&posts[..1 + usize::from(rings)])
    }
}

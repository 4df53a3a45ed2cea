//! One step of shipping to one RO: reads its progress, then writes log bytes and control words.

use std::sync::atomic::{Ordering, fence};
use std::time::{Duration, Instant};

use headwater_node::lease_clock_us;
use headwater_protocol::Lsn;
use headwater_protocol::regions::{log, progress, region, state};
use headwater_rdma::{LinkError, Post};
use headwater_wal::Wal;

use super::feed::Feed;
use super::lease_relay::LeaseRelay;
use super::{ShipError, Shipper};
use crate::lease::renewal::Renewal;

/// Indexes into the control words.
const AWAITED: usize = log::AWAITED - log::EPOCH;
const STATE: usize = log::STATE - log::EPOCH;

/// The shortest pause between two checks whether a quorum allows a replica's first lease.
const FIRST_LEASE_POLL_MIN: Duration = Duration::from_millis(1);

/// A write of the clocks.
#[derive(Clone, Copy)]
struct Heartbeat {
    /// The value of the lease clock that it carried.
    clock_us: u64,
    /// No later than its post.
    began: Instant,
}

impl Heartbeat {
    /// Whether some replica's first lease waits for a later heartbeat on this link.
    fn precedes_request(self, shipper: &Shipper) -> bool {
        shipper.replica.keeps_log && self.clock_us <= shipper.replicas.schedule.heartbeat_wanted_us()
    }
}

/// When the next step is due.
pub(super) enum Step {
    /// At once.
    Busy,
    /// When the RO's progress doorbell rings, or after this time.
    Idle(Duration),
}

/// All mutable state of shipping to one RO.
pub(super) struct ShipState {
    feed: Feed,
    read_lease: LeaseRelay,
    /// The RO's positions and clock, as last read.
    positions: [Lsn; progress::POSITIONS],
    clock: u64,
    demand: u64,
    /// The RO's echo of this RW's clock, as of the last shipment.
    clock_echo: u64,
    /// The control words, as last written.
    written: [u64; log::CONTROL_WORDS],
    /// The last heartbeat, and one that a voter has yet to echo.
    beat: Option<Heartbeat>,
    unechoed: Option<Heartbeat>,
    renewal: Renewal,
    /// The highest echo of the RO's clock.
    echoed: u64,
    /// Set before `STOPPING` is posted, because the RO may close the link before that post returns.
    pub(super) announced_shutdown: bool,
}

impl ShipState {
    pub(super) fn new(start: Lsn, heartbeat: Duration) -> ShipState {
        ShipState {
            feed: Feed::new(start, heartbeat),
            read_lease: LeaseRelay::default(),
            positions: [Lsn::ZERO; progress::POSITIONS],
            clock: 0,
            demand: 0,
            clock_echo: 0,
            written: [0; log::CONTROL_WORDS],
            beat: None,
            unechoed: None,
            renewal: Renewal::default(),
            echoed: 0,
            announced_shutdown: false,
        }
    }

    /// Changes whenever records or a new commit LSN are posted.
    pub(super) fn position(&self) -> u64 {
        let [_, tail, committed, ..] = self.written;
        tail.wrapping_add(committed)
    }

    /// Whether the replica has been told that it is paced.
    pub(super) fn is_paced(&self) -> bool {
        self.written[AWAITED] & log::PACED != 0
    }

    pub(super) fn is_far_behind(&self, wal: &Wal) -> bool {
        self.feed.is_far_behind(wal)
    }

    /// Writes the words that precede all others on a link.
    pub(super) fn announce(&self, shipper: &Shipper) -> Result<(), LinkError> {
        if !shipper.grants_read_leases() {
            return Ok(());
        }
        shipper.replica.link.write(region::LOG, log::READ_LEASE_US, &[shipper.committer.read_lease_us()])
    }

    /// Processes the RO's progress and posts at most one shipment. May block on a verbs link.
    pub(super) fn step(&mut self, shipper: &Shipper, is_paced: bool) -> Result<Step, ShipError> {
        let link = &shipper.replica.link;
        if link.closed() {
            // On a closed link, this fails with the reason for the closure.
            link.ring(region::LOG)?;
        }
        self.read_progress(shipper);
        // Nothing is posted behind a backlog, which thus holds at most one shipment.
        if !link.flush()? {
            self.feed.validate(&shipper.wal, &shipper.replica, self.positions[0])?;
            return Ok(Step::Idle(shipper.heartbeat));
        }
        self.read_lease.send(&shipper.replica)?;
        self.send(shipper, is_paced)
    }

    /// Commits what the RO's progress allows. It precedes `send`, which then writes the new commit LSN.
    fn read_progress(&mut self, shipper: &Shipper) {
        let Shipper { replica, committer, members, .. } = shipper;
        let clock = replica.word(progress::CLOCK);
        if clock != self.clock {
            if self.clock == 0
                && replica.keeps_log
                && members.acknowledge(replica.node, replica.handshake_revision)
            {
                committer.advance_if_awaited();
            }
            self.clock = clock;
            *replica.last_seen.lock() = Instant::now();
        }
        if let Some(beat) = self.unechoed.take_if(|beat| replica.word(progress::CLOCK_ECHO) >= beat.clock_us)
        {
            shipper.authority.confirmations().record(replica, beat.began);
        }
        let positions = replica.positions();
        let has_moved = std::mem::replace(&mut self.positions, positions) != positions;
        // F21. After a change of the mode, the members count only once enough of them have caught up.
        if has_moved && !committer.is_confirmed() && replica.keeps_log && self.clock != 0 {
            members.acknowledge(replica.node, replica.handshake_revision);
        }
        if shipper.grants_read_leases() && self.read_lease.needs_update(replica, committer, has_moved) {
            committer.advance();
        } else if has_moved && replica.keeps_log {
            committer.advance_if_awaited();
        }
    }

    /// Posts the next chunk of the log, if any, and the control words, if they changed or a heartbeat is due.
    fn send(&mut self, shipper: &Shipper, is_paced: bool) -> Result<Step, ShipError> {
        let Shipper { replica, wal, committer, heartbeat, .. } = shipper;
        let began = Instant::now();
        let [received, ..] = self.positions;
        // S7: a read waits for a timestamp that it has seen. Loaded first, so that `appended` covers that record.
        let demand = replica.word(progress::DEMAND);
        let is_demanded = std::mem::replace(&mut self.demand, demand) != demand;
        let appended = wal.appended();
        let chunk = self.feed.next_chunk(shipper, received, began)?;
        let (has_chunk, tail) = (chunk.is_some(), self.feed.tail_after(chunk.as_ref()));

        let closing = shipper.closing.is_stopped();
        // A heartbeat that is almost due goes with a round, and needs no wake-up of its own.
        let interval = if is_paced && has_chunk { *heartbeat * 3 / 4 } else { *heartbeat };
        let mut due =
            self.beat.is_none_or(|beat| beat.began.elapsed() >= interval || beat.precedes_request(shipper));
        // A distant replica's lease would expire if each renewal waited for the next heartbeat.
        let clock_echo = replica.word(progress::CLOCK_ECHO);
        let has_new_echo = std::mem::replace(&mut self.clock_echo, clock_echo) != clock_echo;
        let now = (due || closing || has_new_echo || self.echoed == 0).then(lease_clock_us);
        // The RO takes a commit LSN that comes with a clock echo as proof of freshness. It must therefore cover every
        // write that a client has seen, including a batch that is applied but not yet published.
        // A read can likewise see a timestamp before its batch is published.
        let needs_batch = now.is_some() || (is_demanded && committer.published() < wal.flushed());
        let committed = if needs_batch { committer.published_after_batch() } else { committer.published() };
        let stopping = closing && tail == committed;
        let state = if stopping { state::STOPPING } else { state::RUNNING };
        // Read after the log, because a record's condition is noted before it is appended.
        let awaited = if replica.keeps_log { committer.awaited() } else { 0 };
        let flags = log::UNORDERED
            | if shipper.grants_read_leases() { log::READ_LEASES } else { 0 }
            | if is_paced { log::PACED } else { 0 }
            | if shipper.authority.is_ending() { log::ENDING } else { 0 };
        let has_new_pace = is_paced != self.is_paced();
        let control = [wal.epoch().get(), tail.get(), committed.get(), state, awaited | flags];
        let mut clocks = now.map_or([0; 2], |now| [self.echo_us(shipper, now, committed), now]);
        // The first echo is sent at once, because the RO serves no strong read without it.
        due |= clocks[0] != 0 && self.echoed == 0;
        // The shutdown announcement is also sent at once.
        due |= stopping && self.written[STATE] != state;
        self.announced_shutdown |= stopping;
        let has_clocks = due || (has_new_echo && clocks[0] > self.echoed);
        // A new value would cause another echo, and so on without end.
        if let Some(beat) = self.beat.filter(|_| !due) {
            clocks[1] = beat.clock_us;
        }

        // An awaited position needs no write: a new bit is sent with its record, and a cleared bit can wait.
        if has_chunk || has_clocks || has_new_pace || control[..AWAITED] != self.written[..AWAITED] {
            let write = |at_word, words| Post::Write { region: region::LOG, at_word, words };
            let final_tail = if stopping { tail.get() } else { 0 };
            let unordered = has_clocks
                .then(|| [committed.get(), log::fresh_checksum(clocks[0], committed.get()), final_tail]);
            let posts = [
                write(log::FRESH_LSN, unordered.as_ref().map_or(&[][..], |words| words)),
                write(log::EPOCH, &control),
                write(log::CLOCK_ECHO, if has_clocks { &clocks[..] } else { &[] }),
                Post::Ring { region: region::LOG },
            ];
            match chunk {
                Some(chunk) => {
                    self.feed.post(wal, replica, chunk, posts)?;
                    committer.stages().ship.record_since(began);
                }
                None => replica.link.post(&posts)?,
            }
            self.written = control;
            if has_clocks {
                self.echoed = self.echoed.max(clocks[0]);
            }
            if due {
                self.beat = Some(Heartbeat { clock_us: clocks[1], began });
                self.unechoed = self.unechoed.or(self.beat).filter(|_| replica.keeps_log);
            }
            // Pairs with the fence in `Committer::commit_batch`: either the check below sees a newer commit LSN, or the
            // word written there follows the older one written here.
            fence(Ordering::SeqCst);
        }

        // A paced replica gets later records in the next round, as one batch (S7).
        let is_done = is_paced && self.feed.has_sent(appended);
        if !is_done && (has_chunk || committer.published() != committed) {
            return Ok(Step::Busy);
        }
        Ok(Step::Idle(self.until_next_step(shipper)))
    }

    fn until_next_step(&self, shipper: &Shipper) -> Duration {
        let until_heartbeat = match self.beat {
            None => Duration::ZERO,
            Some(beat) if beat.precedes_request(shipper) => FIRST_LEASE_POLL_MIN,
            Some(beat) => shipper.heartbeat.saturating_sub(beat.began.elapsed()),
        };
        // The voters' echoes do not wake this shipper. The checks become rarer, until only the heartbeats remain.
        let Some(since_us) = self.renewal.unconfirmed_since_us() else { return until_heartbeat };
        let waited = Duration::from_micros(lease_clock_us().saturating_sub(since_us));
        until_heartbeat.min(FIRST_LEASE_POLL_MIN.max(waited / 8))
    }

    /// The echo of the RO's clock that renews its epoch lease, or 0 (E3).
    fn echo_us(&mut self, shipper: &Shipper, now: u64, committed: Lsn) -> u64 {
        let was_waiting = self.renewal.unconfirmed_since_us().is_some();
        let echo_us = shipper.authority.may_renew(&mut self.renewal, self.clock, now, committed);
        // The first lease needs a confirmation that follows the first report, so that should not wait for a heartbeat.
        if !was_waiting && self.renewal.unconfirmed_since_us().is_some() {
            shipper.replicas.schedule.request_heartbeats(now);
        }
        echo_us.unwrap_or(0)
    }
}

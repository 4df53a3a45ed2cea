//! One step of shipping to one RO: reads its progress, then writes log bytes and control words.

use std::sync::atomic::{Ordering, fence};
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::regions::{log, progress, region, state};
use headwater_rdma::{LinkError, Post};
use headwater_wal::Wal;

use super::clocks::Clocks;
use super::feed::Feed;
use super::lease_relay::LeaseRelay;
use super::{ShipError, Shipper};

/// Indexes into the control words.
const AWAITED: usize = log::AWAITED - log::EPOCH;
const STATE: usize = log::STATE - log::EPOCH;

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
    clocks: Clocks,
    /// The RO's positions and demand, as last read.
    positions: [Lsn; progress::POSITIONS],
    demand: u64,
    /// The control words, as last written.
    written: [u64; log::CONTROL_WORDS],
    /// Set before `STOPPING` is posted, because the RO may close the link before that post returns.
    pub(super) announced_shutdown: bool,
}

impl ShipState {
    pub(super) fn new(start: Lsn, heartbeat: Duration) -> ShipState {
        ShipState {
            feed: Feed::new(start, heartbeat),
            read_lease: LeaseRelay::default(),
            clocks: Clocks::default(),
            positions: [Lsn::ZERO; progress::POSITIONS],
            demand: 0,
            written: [0; log::CONTROL_WORDS],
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
        let had_report = self.clocks.has_report();
        self.clocks.receive(shipper);
        let is_first_report = !had_report && self.clocks.has_report();
        if is_first_report
            && replica.keeps_log
            && members.acknowledge(replica.node, replica.handshake_revision)
        {
            committer.advance_if_awaited();
        }
        let positions = replica.positions();
        let has_moved = std::mem::replace(&mut self.positions, positions) != positions;
        // F21. After a change of the mode, the members count only once enough of them have caught up.
        if has_moved && !committer.is_confirmed() && replica.keeps_log && self.clocks.has_report() {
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
        let reading = self.clocks.read(shipper, interval, closing);
        // The RO takes a commit LSN that comes with a clock echo as proof of freshness. It must therefore cover every
        // write that a client has seen, including a batch that is applied but not yet published.
        // A read can likewise see a timestamp before its batch is published.
        let needs_batch = reading.is_some() || (is_demanded && committer.published() < wal.flushed());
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
        let announces_shutdown = stopping && self.written[STATE] != state;
        self.announced_shutdown |= stopping;
        let clocks =
            reading.and_then(|reading| self.clocks.words(shipper, reading, committed, announces_shutdown));

        // An awaited position needs no write: a new bit is sent with its record, and a cleared bit can wait.
        if has_chunk || clocks.is_some() || has_new_pace || control[..AWAITED] != self.written[..AWAITED] {
            let write = |at_word, words| Post::Write { region: region::LOG, at_word, words };
            let final_tail = if stopping { tail.get() } else { 0 };
            let unordered = clocks.map(|clocks| {
                [committed.get(), log::fresh_checksum(clocks.echo_us, committed.get()), final_tail]
            });
            let clock_words = clocks.map(|clocks| [clocks.echo_us, clocks.clock_us]);
            let posts = [
                write(log::FRESH_LSN, unordered.as_ref().map_or(&[][..], |words| words)),
                write(log::EPOCH, &control),
                write(log::CLOCK_ECHO, clock_words.as_ref().map_or(&[][..], |words| words)),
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
            if let Some(clocks) = clocks {
                self.clocks.record_sent(clocks, began, replica.keeps_log);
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
        Ok(Step::Idle(self.clocks.until_next_step(shipper)))
    }
}

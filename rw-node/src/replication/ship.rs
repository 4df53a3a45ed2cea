//! Ships the log into one RO's ring buffer (S1, S4).
//!
//! Each RO has its own thread, so a slow RO does not block shipping to the others.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};
use std::time::{Duration, Instant};

use headwater_node::{Stop, lease_clock_us};
use headwater_protocol::Lsn;
use headwater_protocol::regions::{log, progress, region, state};
use headwater_rdma::{LinkError, Post};
use headwater_wal::Wal;
use tracing::{info, warn};

use crate::lease::leader::Holds;
use crate::lease::quorum::echo_us;
use crate::lease::read::Outbox;
use crate::membership::members::Members;
use crate::replication::replicas::Replica;
use crate::write::commit::Commit;

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_rw_node::ship";

/// Words written in one go: enough to be worth it, little enough that the RO gets to work early.
const CHUNK_WORDS: u64 = 16 << 10;

/// Which of the control words says what is awaited.
const AWAITED: usize = log::AWAITED - log::EPOCH;
const STATE: usize = log::STATE - log::EPOCH;

/// What one shipper works with.
pub(crate) struct Shipper {
    pub(crate) replica: Arc<Replica>,
    pub(crate) wal: Arc<Wal>,
    pub(crate) commit: Arc<Commit>,
    pub(crate) members: Arc<Members>,
    /// Control words are written at least this often, and the clocks so often: a quarter of the lease.
    pub(crate) heartbeat: Duration,
    /// The reign ends, and another may begin: no lease is renewed any more (E3).
    pub(crate) stop: Stop,
    /// The log has its last record: what is published then is the end.
    pub(crate) closing: Stop,
    /// Whether nobody else can reign now: only then is the RO's lease renewed (E3).
    pub(crate) holds: Option<Holds>,
}

impl Shipper {
    /// Ships until the link closes. Never touches what the RO has not taken.
    pub(crate) fn run(self, start: Lsn) {
        let replica = self.replica.clone();
        let (name, transport) = (&replica.name, replica.link.transport());
        info!(
            target: LOG_TARGET, ro = %name, %transport, from = %start, why = %replica.why,
            "RO attached"
        );
        let Err(ended) = self.ship(start);
        match ended {
            // It is the RO that leaves, once it has heard that nothing follows: closed from here, the link could end before
            // that word has arrived.
            ShipError::Link(_) if self.has_everything() => {
                info!(target: LOG_TARGET, ro = %name, "RO detached with the complete log");
            }
            ShipError::Link(error) => warn!(target: LOG_TARGET, ro = %name, %error, "RO disconnected"),
            ShipError::Recycled => {
                warn!(
                    target: LOG_TARGET, ro = %name,
                    "RO needs deleted segments; it must fetch a checkpoint"
                );
            }
            ShipError::Log(error) => {
                tracing::error!(
                    target: LOG_TARGET, ro = %name, %error,
                    "cannot read the log for an RO; closing its link"
                );
            }
        }
        replica.link.close();
        self.commit.replicas.remove(&replica);
    }

    /// Whether the log has ended and the RO has applied all of it.
    fn has_everything(&self) -> bool {
        let applied = Lsn::new(self.replica.word(progress::APPLIED));
        self.closing.is_stopped() && applied >= self.commit.published()
    }

    /// Ends with the link.
    fn ship(&self, start: Lsn) -> Result<Infallible, ShipError> {
        let Shipper { replica, wal, commit, .. } = self;
        let link = &replica.link;
        let ring_bytes = wal.ring().bytes();
        let mut shipped = start;
        let mut written = [0; log::CONTROL_WORDS];
        let mut beat: Option<Instant> = None;
        let (mut clock, mut echoed) = (0, 0);
        let mut positions = [Lsn::ZERO; progress::POSITIONS];
        let mut buffer = Vec::new();
        let mut read_lease = LeaseRelay::default();
        link.write(region::LOG, log::READ_LEASE_US, &[commit.rules.read_lease_us])?;
        loop {
            let seen = replica.progress.rings();
            if link.closed() {
                // The call gives the reason.
                link.ring(region::LOG)?;
            }
            let now_clock = replica.word(progress::CLOCK);
            if now_clock != clock {
                if clock == 0 && replica.keeps_log && self.members.learnt(replica.node, replica.welcomed) {
                    commit.moved();
                }
                clock = now_clock;
                *replica.heard.lock() = Instant::now();
            }
            let came = replica.positions();
            let has_moved = std::mem::replace(&mut positions, came) != came;
            // Before the words are written that say what is published.
            if read_lease.needs_update(replica, commit, has_moved) {
                commit.advance();
            } else if has_moved {
                commit.moved();
            }
            read_lease.send(replica)?;
            let [taken, ..] = positions;

            // The log first, then the words that speak of it (S1).
            let mut news = false;
            let began = Instant::now();
            let chunk = self.chunk(shipped, taken, ring_bytes);
            // What is left in it is written over.
            buffer.resize(chunk.map_or(0, |(_, words)| words as usize), 0);
            let mut place = log::RING;
            if let Some((from, _)) = chunk {
                self.read(from, &mut buffer)?;
                place += (from.get() % ring_bytes / 8) as usize;
                shipped = from.advance(buffer.len() as u64 * 8);
                replica.shipped.store(shipped.get(), Ordering::Relaxed);
                news = true;
            }

            let closing = self.closing.is_stopped();
            let mut due = beat.is_none_or(|beat| beat.elapsed() >= self.heartbeat);
            let now = (due || echoed == 0).then(lease_clock_us);
            // With a clock goes a position that has everything that anybody was shown before.
            let flushed = if now.is_some() { commit.published_as_shown() } else { commit.published() };
            let stopping = closing && shipped == flushed;
            let state = if stopping { state::STOPPING } else { state::RUNNING };
            // After the log was looked at: what is awaited is noted before the record is there.
            let awaited = commit.awaited();
            // In the order of the words: epoch, tail, flushed, state, awaited.
            let control = [wal.epoch().get(), shipped.get(), flushed.get(), state, awaited];
            let mut clocks = [0; 2];
            if let Some(now) = now {
                // Asked after the clock was read: the lease that it gives ends a lease after a moment at which nobody else could reign.
                let reigns = !self.stop.is_stopped() && self.holds.as_ref().is_none_or(|holds| holds());
                // Nor is an RO as fresh as that which has come to a position that says nothing yet of what was recovered.
                let as_of =
                    if reigns && flushed >= wal.recovered() { commit.quorum_lease.as_of_us() } else { 0 };
                clocks = [echo_us(clock, now, as_of), now];
                // The first at once: without it the RO may not read strongly.
                due |= clocks[0] != 0 && echoed == 0;
            }
            // What is newly awaited is awaited of a record, and goes with the tail; that something no longer is can wait.
            if control[..AWAITED] != written[..AWAITED] || due {
                // By a write of its own: who finds the RO's clock also finds a flushed LSN from after it.
                let written_clocks = if due { &clocks[..] } else { &[] };
                let write = |at_word, words| Post::Write { region: region::LOG, at_word, words };
                // That the RW stops is said last: who finds it finds the tail, too.
                let (positions, state) = control.split_at(if stopping { STATE } else { control.len() });
                link.post(&[
                    write(place, &buffer),
                    write(log::EPOCH, positions),
                    write(log::STATE, state),
                    write(log::CLOCK_ECHO, written_clocks),
                    Post::Ring { region: region::LOG },
                ])?;
                if news {
                    commit.stages.ship.record_since(began);
                }
                written = control;
                if due {
                    echoed = echoed.max(clocks[0]);
                    beat = Some(Instant::now());
                }
                // Meets the fence in `Commit::carry`: either this finds what was published meanwhile, or the word written
                // there comes after the older one written here.
                fence(Ordering::SeqCst);
            }

            if !news && commit.published() == flushed {
                let since = beat.map_or(self.heartbeat, |beat| beat.elapsed());
                replica.progress.sleep(seen, self.heartbeat.saturating_sub(since));
            }
        }
    }

    /// What to write next: from where, and how many words. Bounded by what is appended, by what the RO has taken (S4), by the
    /// end of the ring and by the end of an epoch.
    fn chunk(&self, shipped: Lsn, taken: Lsn, ring_bytes: u64) -> Option<(Lsn, u64)> {
        let history = self.wal.history();
        let from = history.next_start(shipped);
        // What an RO says it has taken is believed only as far as that can be.
        let window = taken.min(from).advance(ring_bytes);
        let epoch_end = history.end_of_epoch_at(from).unwrap_or_else(|| self.wal.appended());
        let ring_end = from.advance(ring_bytes - from.get() % ring_bytes);
        let end = window.min(epoch_end).min(ring_end).min(from.advance(CHUNK_WORDS * 8));
        (end > from).then(|| (from, end.since(from) / 8))
    }

    /// Fills `out` with log words from the ring, or from segment files where the ring has gone past them; `out` then ends
    /// where the files do.
    fn read(&self, from: Lsn, out: &mut Vec<u64>) -> Result<(), ShipError> {
        let this_epoch = self.wal.history().current().is_some_and(|epoch| from >= epoch.start);
        let in_ring = this_epoch && self.wal.ring().copy_out(from, out).is_ok();
        self.replica.from_segments.store(!in_ring, Ordering::Relaxed);
        if in_ring {
            return Ok(());
        }
        // The ring overwrites only what is flushed, so there is at least one word.
        let flushed_words = self.wal.flushed().since(from) / 8;
        out.truncate(usize::try_from(flushed_words).unwrap_or(usize::MAX));
        self.wal.read(from, out).map_err(|error| {
            if from < self.wal.oldest() { ShipError::Recycled } else { ShipError::Log(error.to_string()) }
        })
    }
}

/// Carries the read lease words between one link and the commit lock.
#[derive(Default)]
struct LeaseRelay {
    /// Set by the RO's first request.
    outbox: Option<Arc<Outbox>>,
    received: [u64; 2],
    sent: [u64; 2],
}

impl LeaseRelay {
    /// Whether the RO has requested or released a lease, or has made progress that commits may wait for (L12).
    fn needs_update(&mut self, replica: &Replica, commit: &Commit, has_moved: bool) -> bool {
        let words = [progress::REQUEST, progress::RELEASED].map(|word| replica.word(word));
        if words == [0; 2] {
            return false;
        }
        self.outbox.get_or_insert_with(|| commit.read_leases().register(replica));
        std::mem::replace(&mut self.received, words) != words || has_moved
    }

    fn send(&mut self, replica: &Replica) -> Result<(), LinkError> {
        let words = self.outbox.as_ref().map_or(self.sent, |outbox| outbox.words());
        if std::mem::replace(&mut self.sent, words) == words {
            return Ok(());
        }
        let write = Post::Write { region: region::LOG, at_word: log::GRANT, words: &words };
        replica.link.post(&[write, Post::Ring { region: region::LOG }])
    }
}

/// Why shipping ended.
enum ShipError {
    Link(LinkError),
    Recycled,
    Log(String),
}

impl From<LinkError> for ShipError {
    fn from(error: LinkError) -> ShipError {
        ShipError::Link(error)
    }
}

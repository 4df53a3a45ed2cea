//! Read leases on the RW: the ROs that commits must wait for. `docs/internals/rules.md` lists the rules.
//!
//! [`ReadLeases`] is updated under the commit lock, so no grant overlaps a batch that is visible but not yet
//! published (L4). It never touches a link: it reads progress regions, and shippers send its decisions.
//!
//! Leases are negotiated in five spare shared words, so the handshake and the client protocol do not depend
//! on them. Nothing is stored on disk
//! (L11), and a holder need not be a member or count toward the commit quorum (L2).
//!
//! The RW sets the duration, because its writes bear the pause when a holder fails. An idle RO keeps its
//! lease; otherwise read and commit latency would depend on recent traffic.

mod holder;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use headwater_node::lease_clock_us;
use headwater_protocol::Lsn;
use headwater_protocol::regions::progress;
use headwater_protocol::status::{LeaseHolder, ReadLeaseGrants};
use headwater_rdma::Region;
use tokio::sync::Notify;
use tracing::{info, warn};
use uuid::Uuid;

use crate::replication::replicas::Replica;
pub(crate) use holder::LogPositions;
use holder::{Holder, Report};

/// The words `GRANT` and `SUSPENDED_UNTIL` for one link. Its shipper owns them.
#[derive(Default)]
pub(crate) struct Outbox([AtomicU64; 2]);

impl Outbox {
    pub(crate) fn words(&self) -> [u64; 2] {
        self.0.each_ref().map(|word| word.load(Ordering::Acquire))
    }
}

/// One link that has requested a lease. The entry outlives the link (L2).
struct Entry {
    node: Uuid,
    name: String,
    address: String,
    progress: Arc<Region>,
    outbox: Weak<Outbox>,
    holder: Holder,
}

impl Entry {
    fn report(&self) -> Report {
        let word = |word: usize| self.progress.words()[word].load(Ordering::Acquire);
        Report {
            request: word(progress::REQUEST),
            released: word(progress::RELEASED),
            received: Lsn::new(word(progress::RECEIVED)),
        }
    }

    fn notify_shipper(&self) {
        let Some(outbox) = self.outbox.upgrade() else { return };
        for (word, value) in outbox.0.iter().zip(self.holder.words()) {
            word.store(value, Ordering::Release);
        }
        self.progress.ring();
    }
}

/// All read leases of one epoch.
pub(crate) struct ReadLeases {
    duration_us: u64,
    entries: Vec<Entry>,
    suspensions: u64,
    expirations: u64,
    /// Notified when an entry starts to gate commits. Nothing else makes the next expiry earlier.
    pub(crate) joined: Arc<Notify>,
}

impl ReadLeases {
    pub(crate) fn new(duration_us: u64) -> ReadLeases {
        ReadLeases {
            duration_us,
            entries: Vec::new(),
            suspensions: 0,
            expirations: 0,
            joined: Arc::default(),
        }
    }

    /// Adds a link. Reconnecting does not end a suspension.
    pub(crate) fn register(&mut self, replica: &Replica) -> Arc<Outbox> {
        let earlier = self.entries.iter().filter(|entry| entry.node == replica.node);
        let suspension = earlier.map(|entry| entry.holder.suspension).max().unwrap_or_default();
        let outbox = Arc::default();
        self.entries.push(Entry {
            node: replica.node,
            name: replica.name.clone(),
            address: replica.address.clone(),
            progress: replica.progress.clone(),
            outbox: Arc::downgrade(&outbox),
            holder: Holder::new(self.duration_us, suspension),
        });
        outbox
    }

    /// Grants, suspends and ends leases. Returns the LSN that commits must not pass, if any (L1).
    pub(crate) fn update(&mut self, log: LogPositions) -> Option<Lsn> {
        let mut gate: Option<Lsn> = None;
        self.entries.retain_mut(|entry| {
            // The request is read before the clock, so the lease starts on the RO no later than it does here (L4).
            let report = entry.report();
            let now = lease_clock_us();
            let words = entry.holder.words();
            let events = entry.holder.step(report, log, now);
            if entry.holder.words() != words {
                entry.notify_shipper();
            }
            if events.joined {
                self.joined.notify_one();
                info!(ro = %entry.name, "read lease holder joined");
            }
            if events.suspended {
                self.suspensions += 1;
                let pause = Duration::from_micros(entry.holder.suspension.length_us);
                warn!(ro = %entry.name, ?pause, "read lease suspended: the RO delayed commits");
            }
            if events.expired {
                self.expirations += 1;
                warn!(ro = %entry.name, "read lease expired");
            }
            let gates = entry.holder.gates_until().is_some();
            if gates {
                gate = Some(gate.map_or(report.received, |gate| gate.min(report.received)));
            }
            gates || entry.outbox.strong_count() > 0 || entry.holder.suspension.is_recent(now)
        });
        gate
    }

    /// The time until an entry stops gating commits unless it is renewed.
    pub(crate) fn next_expiry(&self) -> Option<Duration> {
        let at = self.entries.iter().filter_map(|entry| entry.holder.gates_until()).min()?;
        Some(Duration::from_micros(at.saturating_sub(lease_clock_us())))
    }

    pub(crate) fn status(&self) -> ReadLeaseGrants {
        let now = lease_clock_us();
        let holder = |entry: &Entry| {
            let mut holder = LeaseHolder::default();
            holder.remaining_ms = entry.holder.gates_until()?.saturating_sub(now) / 1000;
            (holder.name, holder.address) = (entry.name.clone(), entry.address.clone());
            Some(holder)
        };
        let mut status = ReadLeaseGrants {
            duration_ms: self.duration_us / 1000,
            holders: self.entries.iter().filter_map(holder).collect(),
            ..ReadLeaseGrants::default()
        };
        (status.suspensions, status.expirations) = (self.suspensions, self.expirations);
        status
    }
}

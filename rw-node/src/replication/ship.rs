//! Ships the log into one RO's ring buffer (S1, S4).
//!
//! Each RO has its own thread, so a slow RO does not block shipping to the others. ROs are few, and a single
//! thread would need bounded buffers and an eviction policy.
//!
//! Shipping and flushing are unordered: either can lead (W2). A commit that needs both costs the slower one,
//! not their sum, and an RO usually has a record by the time it commits. One RO's position implies nothing
//! about another's.

mod feed;
mod lease_relay;
mod state;

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use headwater_node::Stop;
use headwater_protocol::Lsn;
use headwater_protocol::regions::{log, progress, region};
use headwater_protocol::replication::SILENT_LEASES;
use headwater_rdma::{CloseReason, LinkError, Poller, Region, Transport};
use headwater_wal::Wal;
use tracing::{info, warn};

use crate::lease::leader::Fence;
use crate::membership::members::Members;
use crate::replication::replicas::Replica;
use crate::write::commit::Committer;
use state::{ShipState, Step};

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_rw_node::ship";

/// The inputs of one shipper thread.
pub(crate) struct Shipper {
    pub(crate) replica: Arc<Replica>,
    pub(crate) wal: Arc<Wal>,
    /// The memory of the WAL's ring buffer.
    pub(crate) log_region: Arc<Region>,
    pub(crate) committer: Arc<Committer>,
    pub(crate) members: Arc<Members>,
    /// The longest interval between writes of the control words and the clocks: a quarter of the lease.
    pub(crate) heartbeat: Duration,
    /// The epoch is ending, so no lease is renewed (E3).
    pub(crate) stop: Stop,
    /// The log has its last record, so the commit LSN is final.
    pub(crate) closing: Stop,
    /// With etcd: limits the RO's lease (E3).
    pub(crate) fence: Option<Arc<Fence>>,
    pub(crate) busy_poll: Duration,
    pub(crate) is_embedded: bool,
    /// Closes the link if its user may no longer replicate.
    pub(crate) _access: Option<Arc<headwater_security::Access>>,
}

impl Shipper {
    /// Ships the log from `start` until the link closes.
    pub(crate) fn run(self, start: Lsn) {
        let replica = self.replica.clone();
        let (name, transport) = (&replica.name, replica.link.transport());
        let mut state = ShipState::new(start);
        if self.is_embedded {
            info!(target: LOG_TARGET, replica = %name, %transport, from = %start, "embedded replica attached");
            let Err(why) = self.ship(&mut state);
            info!(target: LOG_TARGET, replica = %name, %why, "embedded replica detached");
            return replica.link.close();
        }
        info!(
            target: LOG_TARGET, ro = %name, %transport, from = %start, why = %replica.why,
            "RO attached"
        );
        let Err(ended) = self.ship(&mut state);
        match ended {
            // At shutdown, the RO closes the link once it has seen `STOPPING`. If the RW closed it, that word could be
            // lost.
            ShipError::Link(_) if self.has_everything() => {
                info!(target: LOG_TARGET, ro = %name, "RO detached with the complete log");
            }
            // Closing the link can discard the RO's last progress report.
            ShipError::Link(LinkError::Closed { why: CloseReason::PeerGone }) if state.announced_shutdown => {
                info!(target: LOG_TARGET, ro = %name, "RO detached after the complete log was sent");
            }
            ShipError::Link(_) if self.committer.replicas.is_replaced(&replica) => {
                info!(target: LOG_TARGET, ro = %name, %transport, "RO replaced its link");
            }
            ShipError::Link(error) => warn!(target: LOG_TARGET, ro = %name, %error, "RO disconnected"),
            ShipError::SegmentsDeleted => {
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
        self.committer.replicas.remove(&replica);
    }

    fn grants_read_leases(&self) -> bool {
        !self.is_embedded || self.committer.replicas.embedded.read_leases
    }

    /// Whether the log has ended and the RO has applied all of it.
    fn has_everything(&self) -> bool {
        let applied = Lsn::new(self.replica.word(progress::APPLIED));
        self.closing.is_stopped() && applied >= self.committer.published()
    }

    /// Runs until the link or the log fails.
    fn ship(&self, state: &mut ShipState) -> Result<Infallible, ShipError> {
        let Replica { link, progress, name, .. } = &*self.replica;
        let is_timely = can_register(self.wal.ring().bytes(), self.heartbeat);
        // Embedded replicas get no RDMA registration, because each one counts against the RW's locked memory limit.
        match if is_timely && !self.is_embedded { link.register_source(&self.log_region) } else { Ok(()) } {
            Err(error @ LinkError::Closed { .. }) => return Err(error.into()),
            Err(error) => {
                warn!(target: LOG_TARGET, ro = %name, %error, "ring buffer not registered; shipping copies");
            }
            Ok(()) if !is_timely && link.transport() == Transport::Verbs => {
                let error = "ring_bytes exceeds 4 MiB per ms of the lease";
                warn!(target: LOG_TARGET, ro = %name, error, "ring buffer not registered; shipping copies");
            }
            Ok(()) => {}
        }
        if self.grants_read_leases() {
            link.write(region::LOG, log::READ_LEASE_US, &[self.committer.settings.read_lease_us])?;
        }
        let mut poller = Poller::new(&**link, progress, self.busy_poll);
        loop {
            let seen = progress.rings();
            let step = state.step(self)?;
            if !(self.is_embedded && self.committer.replicas.embedded.has_rounds()) {
                poller.stepped(state.position());
            }
            if let Step::Idle(timeout) = step {
                // Drop a frozen embedded replica, which counts toward `embedded_max`. Only tcp has its own timeout.
                let silence_max = self.heartbeat * 4 * SILENT_LEASES;
                if self.is_embedded && self.replica.last_seen.lock().elapsed() > silence_max {
                    return Err(LinkError::Closed { why: CloseReason::Silent(silence_max) }.into());
                }
                poller.wait(seen, timeout);
            }
        }
    }
}

/// Whether a ring buffer is small enough to be registered before the first heartbeat. An RO leaves after six silent
/// leases, so this assumes that the NIC registers at least 0.7 GB/s.
fn can_register(ring_bytes: u64, heartbeat: Duration) -> bool {
    u128::from(ring_bytes) <= heartbeat.as_millis() * (16 << 20)
}

/// Why shipping ended.
#[derive(Debug, thiserror::Error)]
enum ShipError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("it needs deleted segments")]
    SegmentsDeleted,
    #[error("cannot read the log: {0}")]
    Log(String),
}

impl ShipError {
    /// The log at `from` could not be read from its segment.
    fn of_read(wal: &Wal, from: Lsn, error: impl Display) -> ShipError {
        if from < wal.oldest() { ShipError::SegmentsDeleted } else { ShipError::Log(error.to_string()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_ring_buffer_needs_a_long_lease_to_be_registered() {
        let registers = |mib: u64, lease_ms| can_register(mib << 20, Duration::from_millis(lease_ms) / 4);
        assert!(registers(64, 20) && registers(1024, 500) && registers(16 << 10, 5000));
        assert!(!registers(128, 20) && !registers(2048, 500));
    }
}

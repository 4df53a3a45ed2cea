//! The life of one shipper, from the attach to the end of its link.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::Lsn;
use headwater_protocol::replication::SILENT_LEASES;
use headwater_rdma::{CloseReason, LinkError, Transport};
use tracing::{info, warn};

use super::state::{ShipState, Step};
use super::{ShipError, Shipper};
use crate::replication::replicas::Replica;
use crate::replication::schedule::Member;

/// The shared thread for a shipper on tcp. They are separate so that no slow work delays more urgent work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lane {
    /// Replicas that a commit can wait for.
    Awaited,
    Others,
    /// Replicas of both kinds while they are so far behind that a step may wait for the disk.
    CatchUp,
}

impl Lane {
    pub(super) const ALL: [Lane; 3] = [Lane::Awaited, Lane::Others, Lane::CatchUp];

    pub(super) fn thread_name(self) -> &'static str {
        match self {
            Lane::Awaited => "ship-awaited",
            Lane::Others => "ship-others",
            Lane::CatchUp => "ship-catch-up",
        }
    }
}

/// The shipper of a replica that is listed as attached. Dropping it closes the link and removes the replica.
pub(crate) struct ShipTask {
    shipper: Shipper,
    state: ShipState,
    /// As the schedule has it. `None` until the first step.
    is_awaited: Option<bool>,
    /// Permits and charges that last as long as the link.
    _resources: Box<dyn Any + Send>,
}

impl ShipTask {
    /// A task that ships the log from `start`.
    pub(crate) fn new(shipper: Shipper, start: Lsn, resources: impl Any + Send) -> ShipTask {
        let Replica { name, link, why, .. } = &*shipper.replica;
        let transport = link.transport();
        if shipper.is_embedded {
            info!(replica = %name, %transport, from = %start, "embedded replica attached");
        } else {
            info!(ro = %name, %transport, from = %start, %why, "RO attached");
        }
        let state = ShipState::new(start, shipper.heartbeat);
        ShipTask { shipper, state, is_awaited: None, _resources: Box::new(resources) }
    }

    pub(super) fn replica(&self) -> &Arc<Replica> {
        &self.shipper.replica
    }

    pub(super) fn is_embedded(&self) -> bool {
        self.shipper.is_embedded
    }

    pub(super) fn lane(&self) -> Lane {
        if self.state.is_far_behind(&self.shipper.wal) {
            Lane::CatchUp
        } else if self.shipper.is_awaited() {
            Lane::Awaited
        } else {
            Lane::Others
        }
    }

    /// A number that changes with the traffic that `busy_poll` counts. `None` for a paced replica.
    pub(super) fn polled_position(&self) -> Option<u64> {
        (!self.state.is_paced()).then(|| self.state.position())
    }

    /// Lets a NIC read the ring buffer in place, if that is possible. This can take long.
    pub(super) fn register_ring_buffer(&self) {
        let Shipper { replica, wal, log_region, heartbeat, is_embedded, .. } = &self.shipper;
        let Replica { link, name, .. } = &**replica;
        let is_timely = can_register(wal.ring().bytes(), *heartbeat);
        // Embedded replicas get no RDMA registration, because each one counts against the RW's locked memory limit.
        match if is_timely && !is_embedded { link.register_source(log_region) } else { Ok(()) } {
            // The first step reports it.
            Err(LinkError::Closed { .. }) => {}
            Err(error) => {
                warn!(ro = %name, %error, "ring buffer not registered; shipping copies");
            }
            Ok(()) if !is_timely && link.transport() == Transport::Verbs => {
                let error = "ring_bytes exceeds 4 MiB per ms of the lease";
                warn!(ro = %name, error, "ring buffer not registered; shipping copies");
            }
            Ok(()) => {}
        }
    }

    /// Takes one step. Returns `None`, and logs the reason, once the link or the log has failed.
    pub(super) fn step(&mut self) -> Option<Step> {
        self.try_step().map_err(|ended| self.log_end(ended)).ok()
    }

    /// Ends the task because the role ends.
    pub(super) fn close(mut self) {
        self.shipper.replica.link.close();
        self.step();
    }

    fn try_step(&mut self) -> Result<Step, ShipError> {
        let Shipper { replica, replicas, heartbeat, is_embedded, .. } = &self.shipper;
        let schedule = &replicas.schedule;
        if self.is_awaited.is_none() {
            self.state.announce(&self.shipper)?;
        }
        let is_awaited = self.shipper.is_awaited();
        if self.is_awaited.replace(is_awaited) != Some(is_awaited) {
            let link = (!is_embedded).then(|| replica.link.clone());
            schedule.set(Member { progress: replica.progress.clone(), link, is_awaited });
        }
        let step = self.state.step(&self.shipper, !is_awaited && schedule.has_rounds())?;
        // Drop a frozen embedded replica, which counts toward `embedded_max`. Only tcp has its own timeout.
        let silence_max = *heartbeat * 4 * SILENT_LEASES;
        if *is_embedded && matches!(step, Step::Idle(_)) && replica.last_seen.lock().elapsed() > silence_max {
            return Err(LinkError::Closed { why: CloseReason::Silent(silence_max) }.into());
        }
        Ok(step)
    }

    fn log_end(&self, ended: ShipError) {
        let shipper = &self.shipper;
        let replica = &shipper.replica;
        let name = &replica.name;
        let transport = replica.link.transport();
        if shipper.is_embedded {
            return info!(replica = %name, why = %ended, "embedded replica detached");
        }
        match ended {
            // At shutdown, the RO closes the link once it has seen `STOPPING`. If the RW closed it, that word could be
            // lost.
            ShipError::Link(_) if shipper.has_everything() => {
                info!(ro = %name, "RO detached with the complete log");
            }
            // Closing the link can discard the RO's last progress report.
            ShipError::Link(LinkError::Closed { why: CloseReason::PeerGone })
                if self.state.announced_shutdown =>
            {
                info!(ro = %name, "RO detached after the complete log was sent");
            }
            ShipError::Link(_) if shipper.replicas.is_replaced(replica) => {
                info!(ro = %name, %transport, "RO replaced its link");
            }
            ShipError::Link(error) => warn!(ro = %name, %error, "RO disconnected"),
            ShipError::SegmentsDeleted => {
                warn!(
                    ro = %name,
                    "RO needs deleted segments; it must fetch a checkpoint"
                );
            }
            ShipError::Log(error) => {
                tracing::error!(
                    ro = %name, %error,
                    "cannot read the log for an RO; closing its link"
                );
            }
        }
    }
}

impl Drop for ShipTask {
    fn drop(&mut self) {
        let Shipper { replica, replicas, is_embedded, .. } = &self.shipper;
        replica.link.close();
        replicas.schedule.remove(&replica.progress);
        if *is_embedded { replicas.embedded.remove(replica) } else { replicas.remove(replica) }
    }
}

/// Whether a ring buffer is small enough to be registered before the first heartbeat. An RO leaves after six silent
/// leases, so this assumes that the NIC registers at least 0.7 GB/s.
fn can_register(ring_bytes: u64, heartbeat: Duration) -> bool {
    u128::from(ring_bytes) <= heartbeat.as_millis() * (16 << 20)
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

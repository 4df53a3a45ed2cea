//! Read leases in a simulated cluster. All hosts' lease clocks run at the same rate, even while a process is paused.

use std::time::{Duration, Instant};

use fastrand::Rng;
use headwater_harness::FaultTestbed;
use headwater_protocol::ShardName;
use headwater_protocol::status::ReadLeaseState;

use super::{Cluster, NODES, PATIENCE};
use crate::kernel;

/// Values of `read_lease_duration` below, at and above the epoch lease. `None` is the default.
const DURATIONS: [Option<&str>; 5] = [Some("20ms"), Some("50ms"), None, None, Some("400ms")];
/// A slower write counts as a pause. The slowest healthy disks and links need less.
const PAUSE_MIN: Duration = Duration::from_millis(75);
/// The longest pause that a failed holder may cause at the default duration.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// How long writes are timed. It covers the link's timeout and the end of a first suspension.
const OBSERVATION: Duration = Duration::from_millis(1500);

/// The read lease settings of each node.
#[derive(Default)]
pub(super) struct ReadLeases {
    /// Whether the node requests a lease while it is an RO.
    pub(super) requested: [bool; NODES],
    /// The duration that it grants while it is the RW.
    pub(super) durations: [Option<&'static str>; NODES],
}

impl ReadLeases {
    /// At least one of the initial ROs requests a lease.
    pub(super) fn draw(chance: &mut Rng) -> ReadLeases {
        let mut requested = [(); NODES].map(|()| chance.bool());
        requested[chance.usize(1..NODES)] = true;
        ReadLeases { requested, durations: [(); NODES].map(|()| DURATIONS[chance.usize(..DURATIONS.len())]) }
    }
}

impl Cluster {
    /// Collects the nodes' counters before a fault can reset them.
    pub(super) async fn sample_lease_reads(&mut self) {
        for node in (0..NODES).filter(|node| self.read_leases.requested[*node]) {
            if let Some(status) = self.status(node).await {
                self.lease_reads.sample(&status);
            }
        }
        self.outcome.lease_reads = self.lease_reads.total();
    }

    /// Checks that a frozen holder and a killed one each pause writes once, for at most [`PAUSE_MAX`].
    ///
    /// Node 0 must be the RW. Seeds with another duration, or whose commit mode needs every RO, skip the check.
    pub(super) async fn check_write_pause(&mut self) -> Result<(), String> {
        let applies = self.read_leases.durations[0].is_none()
            && usize::from(self.features.commit.replicas()) < NODES - 1;
        let Some(holder) = (1..NODES).find(|node| applies && self.read_leases.requested[*node]) else {
            return Ok(());
        };
        // A retransmission would look like a pause. Let those in progress finish.
        kernel::set_packet_loss(false);
        self.rest(300..400).await;
        let freeze: fn(usize) = |process| kernel::set_paused(process, true);
        for (fault, inject) in [("frozen", freeze), ("killed", kernel::kill)] {
            self.nodes[holder].until_read_lease(ReadLeaseState::Held).await;
            // Vary the time since the last renewal.
            self.rest(0..50).await;
            let pauses = self.write_pauses_after(|| inject(self.processes[holder])).await?;
            if pauses.len() != 1 || pauses[0] > PAUSE_MAX {
                return Err(format!(
                    "a {fault} holder must pause writes once, for at most {PAUSE_MAX:?}: {pauses:?}"
                ));
            }
            self.outcome.write_pause_ms.insert(fault.into(), pauses[0].as_millis() as u64);
            self.heal().await?;
        }
        kernel::set_packet_loss(true);
        Ok(())
    }

    /// Returns the latencies above [`PAUSE_MIN`] of the writes that follow `fault`.
    async fn write_pauses_after(&self, fault: impl FnOnce()) -> Result<Vec<Duration>, String> {
        let writer = self.nodes[0].client(PATIENCE).await;
        let shard = ShardName::new("pause").expect("the name is valid");
        fault();
        let (began, mut pauses) = (Instant::now(), Vec::new());
        while began.elapsed() < OBSERVATION {
            let sent = Instant::now();
            let written = writer.append(&shard, kernel::now().to_string().into()).await;
            written.map_err(|error| format!("a write failed after a lease holder's failure: {error}"))?;
            pauses.extend(Some(sent.elapsed()).filter(|latency| *latency > PAUSE_MIN));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(pauses)
    }
}

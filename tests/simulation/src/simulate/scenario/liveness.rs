//! Checks that writes resume without an operator, while the faults of a turn last.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use headwater_client::{Cas, ClientError};
use headwater_harness::cluster::Node;
use headwater_harness::health;
use headwater_harness::load::Load;
use headwater_protocol::status::NodeReport;
use headwater_protocol::{Seqno, ShardName};
use tokio::time::sleep;
use tracing::info;

use super::catch_up::CatchUp;
use super::faults::Fault;
use super::{Cluster, ETCD_TTL, LEASE, NODES, PATIENCE};
use crate::kernel::{self, ProcessState};

/// The pause between two writes of a probe, and between two checks.
const INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a probe's request. It exceeds every outage limit, because a write that times out counts as
/// an outage. A write that starts a segment waits for five flushes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest outage after the RW's process has ended.
const CRASH_OUTAGE_MAX: Duration = Duration::from_secs(2);
/// The same after any other single fault.
const OUTAGE_MAX: Duration = ETCD_TTL.saturating_add(Duration::from_secs(3));
/// The same with the default TTL. A flush does not get shorter with the TTL, and a write may wait for several.
const SLOW_DISK_OUTAGE_MAX: Duration = Duration::from_secs(8);
/// How long an outage lasts before each check whether the cluster is right to wait.
const WAIT_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Why writes have not resumed.
enum NoService {
    /// The cluster is right to wait for an absent member.
    WriteAtRisk,
    /// Without etcd, the role has moved to a node that an injected fault keeps from serving, so the cluster needs an operator.
    RwLost,
    Failed(String),
}

/// The acknowledgements that the probes have received.
#[derive(Clone, Copy)]
struct Acknowledged {
    /// When the latest acknowledged write was sent.
    sent: Instant,
    at: Instant,
    longest_gap: Duration,
}

impl Cluster {
    /// `rw` was the RW before `faults`. Returns the outage, if it has a limit.
    pub(super) async fn check_liveness(
        &mut self,
        load: &Load,
        rw: usize,
        faults: &[Fault],
    ) -> Result<Option<Duration>, String> {
        // Some faults take effect only after a lease has expired, or a segment has filled up.
        let longest = match faults {
            _ if self.etcd.is_none() => LEASE * 10,
            [Fault::FullDisk] => ETCD_TTL * 4,
            _ => ETCD_TTL * 3 / 2,
        };
        let is_single = self.etcd.is_some() && faults.len() == 1;
        let hold = if is_single || self.chance.bool() { longest } else { LEASE.mul_f64(self.chance.f64()) };
        if !self.must_be_available(rw, faults) {
            sleep(hold.mul_f64(self.chance.f64())).await;
            return Ok(None);
        }
        info!(?faults, "checking liveness");
        let outage = match self.await_service(load, hold, rw, faults).await {
            Ok(outage) => outage,
            Err(NoService::WriteAtRisk) => {
                self.outcome.justified_waits += 1;
                return Ok(None);
            }
            Err(NoService::RwLost) => {
                self.outcome.waits_for_operator += 1;
                return Ok(None);
            }
            Err(NoService::Failed(why)) => return Err(format!("liveness, during {faults:?}: {why}")),
        };
        self.outcome.liveness_checks += 1;
        let limit = match faults {
            _ if !is_single => return Ok(None),
            [Fault::Kill | Fault::PowerLoss] => CRASH_OUTAGE_MAX,
            // These consist of several failures.
            [Fault::Promotion | Fault::KillInFileChange | Fault::PowerLossAfterCrash] => return Ok(None),
            [only] if only.is_blackout() => return Ok(None),
            [Fault::SlowDisk] => SLOW_DISK_OUTAGE_MAX,
            _ => OUTAGE_MAX,
        };
        if outage > limit {
            return Err(format!(
                "liveness, during {faults:?}: no write for {outage:?}; the limit is {limit:?}"
            ));
        }
        Ok(Some(outage))
    }

    /// Waits until a write that is sent after `hold` commits, and the workload's clients have found the RW too. Returns
    /// the longest time without an acknowledged write.
    async fn await_service(
        &mut self,
        load: &Load,
        hold: Duration,
        rw: usize,
        faults: &[Fault],
    ) -> Result<Duration, NoService> {
        let began = Instant::now();
        let acknowledged = Cell::new(Acknowledged { sent: began, at: began, longest_gap: Duration::ZERO });
        let nodes = Vec::from_iter(self.nodes.iter().map(|node| {
            let mut probed = Node::elsewhere(node.address());
            probed.record_in(load.history());
            probed
        }));
        let probes = select_all(nodes.iter().map(|node| Box::pin(probe(node, &acknowledged))));
        let served = async {
            let has_written = || acknowledged.get().sent > began + hold;
            let needed = usize::from(self.features.commit.replicas());
            let mut catch_up = CatchUp::default();
            let mut progressed_at = began;
            while !self.supervise_until(WAIT_CHECK_INTERVAL, has_written).await? {
                let reports = self.log_statuses().await;
                let rw = self.expected_rw(rw, &reports);
                if self.etcd.is_none() && self.viable_groups(rw).is_empty() {
                    return Err(NoService::RwLost);
                }
                if self.must_wait(rw, faults).await {
                    return Err(NoService::WriteAtRisk);
                }
                if faults.contains(&Fault::SlowDisk) && catch_up.has_advanced(&reports, needed) {
                    progressed_at = Instant::now();
                }
                if progressed_at.elapsed() > PATIENCE {
                    return Err(NoService::Failed(format!(
                        "no node acknowledged a write within {PATIENCE:?}"
                    )));
                }
            }
            let progress = || (load.progress().committed(), load.progress().strong_reads());
            let (writes, reads) = progress();
            let have_progressed = || progress().0 > writes && progress().1 > reads;
            if !self.supervise_until(PATIENCE, have_progressed).await? {
                return Err(NoService::Failed(format!(
                    "the clients did not both write and read within {PATIENCE:?}"
                )));
            }
            Ok(())
        };
        tokio::select! {
            biased;
            served = served => served.map(|()| acknowledged.get().longest_gap),
            (never, ..) = probes => match never {},
        }
    }

    /// The statuses of the nodes that respond.
    async fn log_statuses(&self) -> Vec<NodeReport> {
        let mut reports = Vec::new();
        for node in &self.nodes {
            reports.extend(health::report(node).await.ok());
        }
        for report in &reports {
            info!(report.name, ?report.positions, ?report.replicas, ?report.memory, "status during an outage");
        }
        reports
    }

    /// Returns whether `is_done` holds within `limit`. Meanwhile restarts each node that ends, as a supervisor would.
    async fn supervise_until(
        &mut self,
        limit: Duration,
        is_done: impl Fn() -> bool,
    ) -> Result<bool, NoService> {
        let is_supervised = |node: &usize| {
            kernel::state(self.processes[*node]) == ProcessState::Running && !self.disks[*node].is_full
        };
        let (supervised, began) = (Vec::from_iter((0..NODES).filter(is_supervised)), Instant::now());
        while !is_done() {
            if began.elapsed() > limit {
                return Ok(false);
            }
            sleep(INTERVAL).await;
            supervised.iter().try_for_each(|node| self.restart_if_ended(*node)).map_err(NoService::Failed)?;
        }
        Ok(true)
    }
}

/// Keeps writing to one node, so that no client's timeout counts toward an outage.
async fn probe(node: &Node, acknowledged: &Cell<Acknowledged>) -> Infallible {
    let shard = ShardName::new("liveness").expect("the name is valid");
    let mut head: Option<Seqno> = None;
    loop {
        if let Ok(connection) = node.open(PROBE_TIMEOUT).await {
            loop {
                let (sent, data) = (Instant::now(), kernel::now().to_string().into());
                match connection.compare_and_set(&shard, head, data, PROBE_TIMEOUT).await {
                    Ok(Cas::Committed(seqno, _)) => {
                        let (before, at) = (acknowledged.get(), Instant::now());
                        let longest_gap = before.longest_gap.max(at - before.at);
                        acknowledged.set(Acknowledged { sent, at, longest_gap });
                        head = Some(seqno);
                    }
                    Ok(Cas::Mismatch { head: actual, .. }) => {
                        head = actual;
                        continue;
                    }
                    Err(ClientError::Refused(_)) => {}
                    Err(_) => break,
                }
                sleep(INTERVAL).await;
            }
        }
        sleep(INTERVAL).await;
    }
}

//! Checks that writes resume without an operator, while the faults of a turn last.

use std::time::{Duration, Instant};

use futures_util::future::select_all;
use headwater_client::{Cas, ClientError};
use headwater_harness::accidents::Testbed;
use headwater_harness::cluster::Node;
use headwater_harness::load::Load;
use headwater_harness::{Explanation, FaultTestbed, LivenessCheck, health};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Seqno, ShardName};
use tokio::time::sleep;
use tracing::info;

use super::catch_up::CatchUp;
use super::faults::Fault;
use super::{Cluster, ELECTION_TIMEOUT, ETCD_TTL, LEASE};
use crate::kernel;
use crate::simulate::features::Feature;

/// The pause between two writes of a probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a probe's request. It exceeds every outage limit, because a write that times out counts as
/// an outage. A write that starts a segment waits for five flushes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest outage after the RW's process has ended.
const CRASH_OUTAGE_MAX: Duration = Duration::from_secs(2);
/// The same with `election_timeout`, after the RW has fallen silent. It leaves no time to wait for an etcd lease.
const SILENCE_OUTAGE_MAX: Duration = ELECTION_TIMEOUT.saturating_add(Duration::from_millis(1500));
/// The same after any other single fault.
const OUTAGE_MAX: Duration = ETCD_TTL.saturating_add(Duration::from_secs(3));
/// The same with the default TTL. A flush does not get shorter with the TTL, and a write may wait for several.
const SLOW_DISK_OUTAGE_MAX: Duration = Duration::from_secs(8);

/// Why a cluster is right not to serve.
enum Wait {
    /// It needs an absent member, without which an acknowledged write could be lost.
    WriteAtRisk,
    /// Without elections, the role has moved to a node that an injected fault keeps from serving, so the cluster needs an operator.
    RwLost,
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
            _ if !self.has_elections() => LEASE * 10,
            [Fault::FullDisk] => ETCD_TTL * 4,
            _ => ETCD_TTL * 3 / 2,
        };
        let is_single = self.has_elections() && faults.len() == 1;
        let hold = if is_single || self.chance.bool() { longest } else { LEASE.mul_f64(self.chance.f64()) };
        if !self.conditions(rw, faults).must_serve() {
            sleep(hold.mul_f64(self.chance.f64())).await;
            return Ok(None);
        }
        info!(?faults, "checking liveness");
        let check = LivenessCheck::begin(hold);
        match self.await_service(&check, load, rw, faults).await {
            Ok(None) => {}
            Ok(Some(Wait::WriteAtRisk)) => {
                self.outcome.justified_waits += 1;
                return Ok(None);
            }
            Ok(Some(Wait::RwLost)) => {
                self.outcome.waits_for_operator += 1;
                return Ok(None);
            }
            Err(why) => return Err(format!("liveness, during {faults:?}: {why}")),
        }
        let outage = check.longest_outage();
        self.outcome.liveness_checks += 1;
        let limit = match faults {
            _ if !is_single => return Ok(None),
            [Fault::Kill | Fault::PowerLoss] => CRASH_OUTAGE_MAX,
            [Fault::Pause] if self.has(Feature::ElectionTimeout) => SILENCE_OUTAGE_MAX,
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

    /// Runs the check with a probe on each node. Returns the reason if the cluster is right to wait.
    async fn await_service(
        &mut self,
        check: &LivenessCheck,
        load: &Load,
        rw: usize,
        faults: &[Fault],
    ) -> Result<Option<Wait>, String> {
        let nodes = Vec::from_iter(self.nodes.iter().map(|node| {
            let mut probed = Node::elsewhere(node.address());
            probed.record_in(load.history());
            probed
        }));
        let probes = async { select_all(nodes.iter().map(|node| Box::pin(probe(node, check)))).await.0 };
        let mut catch_up = CatchUp::default();
        let explain = async |cluster: &Cluster| cluster.explain_outage(rw, faults, &mut catch_up).await;
        let strong_reads = 1;
        check.run(self, load.progress(), strong_reads, probes, explain).await
    }

    /// `rw` was the RW before `faults`.
    async fn explain_outage(&self, rw: usize, faults: &[Fault], catch_up: &mut CatchUp) -> Explanation<Wait> {
        let reports = self.log_statuses().await;
        let conditions = self.conditions(self.expected_rw(rw, &reports), faults);
        if !self.has_elections() && conditions.viable_groups().is_empty() {
            Explanation::JustifiedWait(Wait::RwLost)
        } else if self.must_wait(&conditions, faults).await {
            Explanation::JustifiedWait(Wait::WriteAtRisk)
        } else if faults.contains(&Fault::SlowDisk) && self.is_catching_up(&reports, catch_up) {
            Explanation::Progress
        } else {
            Explanation::None
        }
    }

    /// Whether an RO has made progress since the last call.
    fn is_catching_up(&self, reports: &[NodeStatus], catch_up: &mut CatchUp) -> bool {
        let is_attached = |name: &str| reports.iter().flat_map(|rw| &rw.replicas).any(|ro| ro.name == name);
        let is_ro = |name: &str| reports.iter().any(|report| report.name == name && report.role == Role::Ro);
        let mut has_advanced = catch_up.has_advanced(reports, self.features.commit.replicas().into());
        for node in 0..self.nodes.len() {
            let name = self.name(node);
            if is_ro(&name) && !is_attached(&name) {
                has_advanced |= catch_up.has_written_more(&self.site.data_dir(node));
            }
        }
        has_advanced
    }

    /// The statuses of the nodes that respond.
    async fn log_statuses(&self) -> Vec<NodeStatus> {
        let mut reports = Vec::new();
        for node in &self.nodes {
            reports.extend(health::status(node).await.ok());
        }
        for report in &reports {
            info!(report.name, ?report.positions, ?report.replicas, ?report.memory, "status during an outage");
        }
        reports
    }
}

/// Keeps writing to one node, so that no client's timeout counts toward an outage.
async fn probe(node: &Node, check: &LivenessCheck) -> ! {
    let shard = ShardName::new("liveness").expect("the name is valid");
    let mut head: Option<Seqno> = None;
    loop {
        if let Ok(connection) = node.open(PROBE_TIMEOUT).await {
            loop {
                let sent = Instant::now();
                let data = kernel::now().to_string().into();
                match connection.compare_and_set(&shard, head, data, PROBE_TIMEOUT).await {
                    Ok(Cas::Committed(seqno, _)) => {
                        check.record_write(sent > check.hold_ends());
                        head = Some(seqno);
                    }
                    Ok(Cas::Mismatch { head: actual, .. }) => {
                        head = actual;
                        continue;
                    }
                    Err(ClientError::Refused(_)) => {}
                    Err(_) => break,
                }
                sleep(PROBE_INTERVAL).await;
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
}

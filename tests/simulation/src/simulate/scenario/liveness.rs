//! Checks that writes resume without an operator, while the faults of a turn last.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use headwater_client::{Cas, ClientError};
use headwater_harness::cluster::Node;
use headwater_harness::health;
use headwater_harness::load::Load;
use headwater_protocol::{Seqno, ShardName};
use tokio::time::sleep;
use tracing::info;

use super::faults::Fault;
use super::{CLIENTS, Cluster, ETCD, ETCD_TTL, LEASE, NODES, PATIENCE, host};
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
        let outage = self.await_service(load, hold).await;
        if outage.is_err() && self.waits_for_a_member(faults).await {
            return Ok(None);
        }
        let outage = outage.map_err(|why| format!("liveness, during {faults:?}: {why}"))?;
        self.outcome.liveness_checks += 1;
        let limit = match faults {
            _ if !is_single => return Ok(None),
            [Fault::Kill | Fault::PowerLoss] => CRASH_OUTAGE_MAX,
            // These consist of several failures.
            [Fault::Promotion | Fault::KillInFileChange | Fault::PowerLossAfterCrash] => return Ok(None),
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

    /// F17. Whether a crash has left a log in doubt, while a further fault keeps a member from the election.
    async fn waits_for_a_member(&self, faults: &[Fault]) -> bool {
        let can_promise = |node: usize| {
            let disk = self.disks[node];
            kernel::state(self.processes[node]) == ProcessState::Running
                && !disk.hangs
                && !disk.is_full
                && kernel::is_linked(host(node), host((node + 1) % NODES))
                && self.etcd.is_none_or(|_| kernel::is_linked(host(node), ETCD))
        };
        if (0..NODES).all(can_promise) {
            return false;
        }
        let mut is_in_doubt = false;
        for node in &self.nodes {
            let failover = health::report(node).await.ok().and_then(|report| report.failover);
            is_in_doubt |= failover.is_some_and(|failover| failover.doubt.is_some());
        }
        is_in_doubt && faults.len() > 1 && faults.iter().any(|fault| fault.ends_a_node())
    }

    /// The availability that `docs/internals/failover.md` and `docs/operations/etcd.md` promise.
    fn must_be_available(&self, rw: usize, faults: &[Fault]) -> bool {
        let replicas = usize::from(self.commit.replicas());
        let is_running = |process| kernel::state(process) == ProcessState::Running;
        let is_able = |node: &usize| {
            let reaches_etcd =
                self.etcd.is_none_or(|etcd| is_running(etcd) && kernel::is_linked(host(*node), ETCD));
            let disk = self.disks[*node];
            is_running(self.processes[*node]) && !disk.is_full && !disk.hangs && reaches_etcd
        };
        let can_serve = |node: usize, followers: usize| {
            let is_linked = |other: &usize| *other != node && kernel::is_linked(host(node), host(*other));
            is_able(&node)
                && kernel::is_linked(host(node), CLIENTS)
                && (0..NODES).filter(is_able).filter(is_linked).count() >= followers
        };
        let is_partitioned = (0..NODES).any(|node| !kernel::is_linked(host(node), host((node + 1) % NODES)));
        match faults {
            _ if self.etcd.is_none() => !faults.contains(&Fault::Promotion) && can_serve(rw, replicas),
            // Real nodes that share memory are on one host, and cannot be partitioned.
            _ if is_partitioned && self.transports.contains(&"shm") => false,
            // Every member confirms the RW.
            [only] if only.is_about_etcd() => true,
            // A node needs a promotion quorum, and then a commit quorum.
            _ => (0..NODES).any(|node| can_serve(node, replicas.max(NODES - replicas - 1))),
        }
    }

    /// Waits until a write that is sent after `hold` commits, and the workload's clients have found the RW too. Returns
    /// the longest time without an acknowledged write.
    async fn await_service(&mut self, load: &Load, hold: Duration) -> Result<Duration, String> {
        let began = Instant::now();
        let acknowledged = Cell::new(Acknowledged { sent: began, at: began, longest_gap: Duration::ZERO });
        let nodes = Vec::from_iter(self.nodes.iter().map(|node| {
            let mut probed = Node::elsewhere(node.address());
            probed.record_in(load.history());
            probed
        }));
        let probes = select_all(nodes.iter().map(|node| Box::pin(probe(node, &acknowledged))));
        let served = async {
            self.supervise_until("no node acknowledged a write", || acknowledged.get().sent > began + hold)
                .await?;
            let progress = || (load.progress().committed(), load.progress().strong_reads());
            let (writes, reads) = progress();
            let have_progressed = || progress().0 > writes && progress().1 > reads;
            self.supervise_until("the clients did not both write and read", have_progressed).await
        };
        tokio::select! {
            biased;
            served = served => served.map(|()| acknowledged.get().longest_gap),
            (never, ..) = probes => match never {},
        }
    }

    /// Waits for `is_done`. Meanwhile restarts each node that ends, as a supervisor would.
    async fn supervise_until(&mut self, failure: &str, is_done: impl Fn() -> bool) -> Result<(), String> {
        let is_supervised = |node: &usize| {
            kernel::state(self.processes[*node]) == ProcessState::Running && !self.disks[*node].is_full
        };
        let (supervised, began) = (Vec::from_iter((0..NODES).filter(is_supervised)), Instant::now());
        while !is_done() {
            if began.elapsed() > PATIENCE {
                return Err(format!("{failure} within {PATIENCE:?}"));
            }
            sleep(INTERVAL).await;
            supervised.iter().try_for_each(|node| self.restart_if_ended(*node))?;
        }
        Ok(())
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

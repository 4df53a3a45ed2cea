//! Faults that last until writes have resumed without an operator.
//!
//! [`Chaos::obstacle`] admits a fault only if it leaves a promotion quorum that reaches etcd, if there is one, and
//! k + 1 members that can commit.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_harness::accidents::{Recovery, Testbed};
use headwater_harness::load::Progress;
use headwater_harness::{Disruption, Explanation, FaultTestbed, Link, LivenessCheck, heal, health, make_rw};
use headwater_protocol::status::{NodeStatus, Role};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::catalog::Fault;
use super::cluster::ETCD_TTL;
use super::strace::{FLUSHES, Injection, WRITES_AND_FLUSHES};
use super::{Chaos, PATIENCE, WRITERS, files};

/// Each writer has one write in flight, so at least five of this many were sent after the count began.
const WRITES: u64 = WRITERS.len() as u64 + 5;
/// The same for strong reads: each of the four readers counts up to three at once.
const STRONG_READS: u64 = 4 * 3 + 5;
/// Writes may continue for a while after a fault. By this time, every lease from before it has expired.
const LEASES_EXPIRED: Duration = ETCD_TTL.saturating_mul(2);
/// Longer than any fault lasts.
const HANG: Duration = Duration::from_secs(1800);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Chaos {
    /// Waits for `hold`, and then until new writes and strong reads have succeeded. Repairs nothing.
    pub(super) async fn expect_progress(&mut self, fault: Fault, hold: Duration) -> Result<(), String> {
        let progress = self.load.as_ref().ok_or("the load has stopped")?.progress().clone();
        let check = LivenessCheck::begin(hold);
        // Chaos injects no fault that justifies a wait, and writes and reads share one time limit.
        let explain = async |_: &Chaos| Explanation::<!>::None;
        let run = check.run(self, &progress, STRONG_READS, observe_writers(&progress, &check), explain);
        let result = timeout(hold + PATIENCE, run).await.unwrap_or_else(|_| {
            let missing =
                if check.writes_have_resumed() { "strong reads or further writes" } else { "writes" };
            Err(format!("{missing} did not resume within {PATIENCE:?}"))
        });
        if let Err(why) = result {
            let nodes = self.describe_nodes().await;
            let why = format!("{fault}: {why} while the fault lasted");
            self.log(why.clone());
            return Err(format!("{why} ({nodes})"));
        }
        let ms = check.longest_outage().as_millis() as u64;
        let max = self.report.writes_resumed_ms_max.entry(fault).or_default();
        *max = ms.max(*max);
        self.log(format!("writes and strong reads work; writes paused for {ms} ms"));
        Ok(())
    }

    async fn describe_nodes(&self) -> String {
        let nodes = self.cluster.nodes.iter().map(async |node| {
            let state = match health::status(node).await {
                Ok(status) if status.role == Role::Rw => format!("is the RW of epoch {}", status.epoch),
                Ok(status) if status.upstream.as_ref().is_some_and(|rw| rw.connected) => {
                    format!("follows epoch {}", status.epoch)
                }
                Ok(status) => format!("is detached in epoch {}", status.epoch),
                Err(_) => "does not respond".into(),
            };
            format!("{} {state}", node.name())
        });
        join_all(nodes).await.join(", ")
    }

    pub(super) async fn dead_rw(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        Disruption::Kill(&[rw]).inject(self);
        self.expect_progress(fault, Duration::ZERO).await
    }

    pub(super) async fn frozen_rw(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        Disruption::Pause(&[rw]).inject(self);
        self.expect_progress(fault, Duration::ZERO).await
    }

    pub(super) async fn rw_without_etcd(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        let link = self.refused_or_stalled();
        Disruption::CutFromEtcd { node: rw, link }.inject(self);
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    pub(super) async fn etcd_down(&mut self, fault: Fault) -> Result<(), String> {
        let kills = self.rng.bool();
        self.log(format!("{} etcd", if kills { "kill" } else { "pause" }));
        let etcd = self.cluster.etcd()?;
        if kills {
            etcd.kill()
        } else {
            etcd.pause()
        }
        let progress = self.expect_progress(fault, LEASES_EXPIRED).await;
        let etcd = self.cluster.etcd()?;
        if kills {
            etcd.start().await?
        } else {
            etcd.resume()
        }
        progress
    }

    /// Restarts the ROs that use shared memory with tcp, because no proxy can cut their links. Returns the RW.
    pub(super) async fn replace_shm_links(&mut self, mut rw: usize) -> Result<usize, String> {
        while let Some(ro) =
            (0..self.cluster.nodes.len()).find(|node| *node != rw && self.cluster.uses_shm(*node))
        {
            self.log(format!("restart {} with a tcp link", self.name(ro)));
            self.cluster.restart_with_tcp(ro);
            rw = heal(self, Recovery::Unattended).await?;
        }
        Ok(rw)
    }

    /// Separates `node` from `peers` in both directions.
    pub(super) async fn partition(
        &mut self,
        fault: Fault,
        node: usize,
        peers: &[usize],
    ) -> Result<(), String> {
        let link = self.refused_or_stalled();
        Disruption::Partition { node, peers, link }.inject(self);
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    /// Breaks one or two links, so that one RO still reaches every node.
    pub(super) async fn partial_partition(
        &mut self,
        fault: Fault,
        rw: usize,
        ros: &[usize],
    ) -> Result<(), String> {
        match self.rng.u32(..4) {
            0 => self.partition(fault, ros[0], &ros[1..2]).await,
            1 | 2 if self.tolerates_two_broken_links() => self.partition(fault, rw, &ros[..2]).await,
            _ => self.partition(fault, rw, &ros[..1]).await,
        }
    }

    /// Breaks one direction of the links between the RW and one or all ROs.
    pub(super) async fn one_way_partition(
        &mut self,
        fault: Fault,
        rw: usize,
        ros: &[usize],
    ) -> Result<(), String> {
        let peers = if self.can_replace_rw() && self.rng.u32(..4) > 0 { ros } else { &ros[..1] };
        let is_inbound = !self.rng.bool();
        let link = if fault == Fault::OneWayData { Link::DropsPackets } else { self.refused_or_stalled() };
        Disruption::OneWayPartition { node: rw, peers, is_inbound, link }.inject(self);
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    fn refused_or_stalled(&mut self) -> Link {
        if self.rng.bool() { Link::RefusesConnections } else { Link::DropsConnections }
    }

    /// Delays each flush of `node`, and then kills `dead_rw` if there is one.
    pub(super) async fn slow_disk(
        &mut self,
        fault: Fault,
        node: usize,
        dead_rw: Option<usize>,
    ) -> Result<(), String> {
        // Every commit waits for the RW's flushes, and must fit into a client's deadline.
        let ms = self.rng.u64(if fault == Fault::SlowRwDisk { 100..500 } else { 400..1600 });
        self.log(format!("each flush of {} takes {ms} ms", self.name(node)));
        let mut tracer =
            self.cluster.trace(node, None, FLUSHES, Injection::Delay(Duration::from_millis(ms)))?;
        if let Some(rw) = dead_rw {
            self.rest(0..3000).await;
            self.dead_rw(fault, rw).await?;
        } else {
            self.expect_progress(fault, LEASES_EXPIRED).await?;
        }
        tracer.check_attached()
    }

    pub(super) async fn hung_disk(&mut self, fault: Fault, node: usize) -> Result<(), String> {
        self.log(format!("the disk of {} hangs", self.name(node)));
        let mut tracer = self.cluster.trace(node, None, WRITES_AND_FLUSHES, Injection::Delay(HANG))?;
        self.expect_progress(fault, LEASES_EXPIRED).await?;
        tracer.check_attached()
    }

    pub(super) async fn full_rw_disk(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        let (_, node) = self.cluster.disk()?;
        make_rw(self, node, rw).await?;
        let _ballast = self.keep_disk_full()?;
        self.expect_progress_despite_full_disk(fault, node).await
    }

    pub(super) async fn full_ro_disk_and_dead_rw(
        &mut self,
        fault: Fault,
        rw: usize,
        ro: usize,
    ) -> Result<(), String> {
        let (_, node) = self.cluster.disk()?;
        let next_rw = if rw == node { ro } else { rw };
        make_rw(self, next_rw, rw).await?;
        let _ballast = self.keep_disk_full()?;
        // Otherwise the RO has not noticed yet, and may win the election.
        if self.rng.bool() {
            self.until_full(node, |status| status.disk_full).await?;
        }
        self.dead_rw(fault, next_rw).await?;
        self.expect_progress_despite_full_disk(fault, node).await
    }

    /// An RW on a full disk accepts writes until its preallocated segments are full. Those writes prove nothing.
    async fn expect_progress_despite_full_disk(&mut self, fault: Fault, node: usize) -> Result<(), String> {
        let rejected = |status: &NodeStatus| status.errors.get("disk-full").copied().unwrap_or_default();
        let before = health::status(&self.cluster.nodes[node]).await.map_or(0, |status| rejected(&status));
        self.until_full(node, |status| status.role != Role::Rw || rejected(status) > before).await?;
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    /// Fills the small disk, and any space that its node frees, until the result is dropped.
    fn keep_disk_full(&mut self) -> Result<JoinSet<()>, String> {
        let (disk, node) = self.cluster.disk()?;
        let ballast = files::ballast(disk)?;
        self.log(format!("the disk of {} is full", self.name(node)));
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                sleep(POLL_INTERVAL).await;
                files::fill(&ballast);
            }
        });
        Ok(task)
    }

    /// Waits until the status of `node` shows the effect of its full disk.
    async fn until_full(&self, node: usize, shows_it: impl Fn(&NodeStatus) -> bool) -> Result<(), String> {
        let began = Instant::now();
        let limit = PATIENCE + self.time_to_write_a_checkpoint();
        while !health::status(&self.cluster.nodes[node]).await.is_ok_and(|status| shows_it(&status)) {
            if began.elapsed() > limit {
                return Err(format!("{} did not run out of disk space within {limit:?}", self.name(node)));
            }
            sleep(health::poll_interval(began.elapsed())).await;
        }
        Ok(())
    }
}

/// Records the load's acknowledged writes in `check`. Only their number is known, so writes count as sent after the hold
/// once there have been [`WRITES`] since its end.
async fn observe_writers(progress: &Progress, check: &LivenessCheck) -> ! {
    let mut recorded = progress.committed();
    let mut wanted = None;
    loop {
        let hold_has_ended = Instant::now() >= check.hold_ends();
        let committed = progress.committed();
        if hold_has_ended {
            wanted.get_or_insert(committed + WRITES);
        }
        if committed > recorded {
            check.record_write(wanted.is_some_and(|wanted| committed >= wanted));
            recorded = committed;
        }
        sleep(POLL_INTERVAL).await;
    }
}

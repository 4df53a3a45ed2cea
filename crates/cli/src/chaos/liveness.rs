//! Faults that last until writes have resumed without an operator.
//!
//! [`Chaos::obstacle`] admits a fault only if it leaves a promotion quorum that reaches etcd, and k + 1 members that
//! can commit.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::Promotion;
use headwater_harness::accidents::{Recovery, Testbed};
use headwater_harness::health;
use headwater_harness::proxy::{Block, Mode};
use headwater_protocol::status::{NodeStatus, Role};
use tokio::task::JoinSet;
use tokio::time::sleep;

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
    /// Waits for `at_least`, and then until new writes and strong reads have succeeded. Repairs nothing.
    pub(super) async fn expect_progress(&mut self, fault: Fault, at_least: Duration) -> Result<(), String> {
        let progress = self.load.as_ref().ok_or("the load has stopped")?.progress().clone();
        let began = Instant::now();
        let (mut committed, mut committed_at) = (progress.committed(), began);
        let (mut writes_wanted, mut reads_wanted, mut longest) = (None, None, Duration::ZERO);
        let missing = loop {
            longest = longest.max(committed_at.elapsed());
            if committed != progress.committed() {
                (committed, committed_at) = (progress.committed(), Instant::now());
            }
            let writes_work =
                began.elapsed() >= at_least && committed >= *writes_wanted.get_or_insert(committed + WRITES);
            let reads = progress.strong_reads();
            if writes_work && reads >= *reads_wanted.get_or_insert(reads + STRONG_READS) {
                break None;
            }
            if began.elapsed() > at_least + PATIENCE {
                break Some(if writes_work { "strong reads" } else { "writes" });
            }
            sleep(POLL_INTERVAL).await;
        };
        if let Some(missing) = missing {
            let nodes = self.describe_nodes().await;
            let why = format!("{fault}: {missing} did not resume within {PATIENCE:?} while the fault lasted");
            self.say(format!("   {why}"));
            return Err(format!("{why} ({nodes})"));
        }
        let ms = longest.as_millis() as u64;
        let max = self.report.writes_resumed_ms_max.entry(fault).or_default();
        *max = ms.max(*max);
        self.say(format!("   writes and strong reads work; writes paused for {ms} ms"));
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
        self.say(format!("{fault}: kill {}, and leave it down", self.name(rw)));
        self.cluster.kill(rw);
        self.expect_progress(fault, Duration::ZERO).await
    }

    pub(super) async fn frozen_rw(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        self.say(format!("{fault}: pause {}", self.name(rw)));
        self.cluster.pause(rw);
        self.expect_progress(fault, Duration::ZERO).await
    }

    pub(super) async fn rw_without_etcd(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        let (mode, what) = if self.rng.bool() { (Mode::Cut, "cut") } else { (Mode::Held, "stalled") };
        self.say(format!("{fault}: the network between {} and etcd is {what}", self.name(rw)));
        self.cluster.set_etcd_network(rw, mode);
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    pub(super) async fn etcd_down(&mut self, fault: Fault) -> Result<(), String> {
        let kills = self.rng.bool();
        self.say(format!("{fault}: {} etcd", if kills { "kill" } else { "pause" }));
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
            self.say(format!("restart {} with a tcp link", self.name(ro)));
            self.cluster.restart_with_tcp(ro);
            rw = self.heal(Recovery::Unattended).await?;
        }
        Ok(rw)
    }

    /// Separates `node` from `others` in both directions.
    pub(super) async fn partition(
        &mut self,
        fault: Fault,
        node: usize,
        others: &[usize],
    ) -> Result<(), String> {
        let (block, what) = self.cut_or_stall();
        self.say(format!(
            "{fault}: the network between {} and {} is {what}",
            self.name(node),
            self.names(others)
        ));
        for other in others {
            self.cluster.block(node, *other, block);
            self.cluster.block(*other, node, block);
        }
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    /// One RO still reaches every node.
    pub(super) async fn partial_partition(
        &mut self,
        fault: Fault,
        rw: usize,
        ros: &[usize],
    ) -> Result<(), String> {
        let tolerates_two = self.commit.replicas() <= 1 || self.can_replace_rw();
        match self.rng.u32(..4) {
            0 => self.partition(fault, ros[0], &ros[1..2]).await,
            1 | 2 if tolerates_two => self.partition(fault, rw, &ros[..2]).await,
            _ => self.partition(fault, rw, &ros[..1]).await,
        }
    }

    pub(super) async fn one_way_connections(
        &mut self,
        fault: Fault,
        rw: usize,
        ros: &[usize],
    ) -> Result<(), String> {
        let (senders, receivers) = self.one_way_sides(rw, ros);
        let (block, what) = self.cut_or_stall();
        let (from, to) = (self.names(&senders), self.names(&receivers));
        self.say(format!("{fault}: connections from {from} to {to} are {what}"));
        for sender in &senders {
            receivers.iter().for_each(|receiver| self.cluster.block(*sender, *receiver, block));
        }
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    pub(super) async fn one_way_data(
        &mut self,
        fault: Fault,
        rw: usize,
        ros: &[usize],
    ) -> Result<(), String> {
        let (senders, receivers) = self.one_way_sides(rw, ros);
        self.say(format!(
            "{fault}: data from {} to {} is stalled",
            self.names(&senders),
            self.names(&receivers)
        ));
        for sender in &senders {
            for receiver in &receivers {
                self.cluster.block(*sender, *receiver, Block::HeldToUpstream);
                self.cluster.block(*receiver, *sender, Block::HeldFromUpstream);
            }
        }
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    /// The RW and one or all ROs, in either order.
    fn one_way_sides(&mut self, rw: usize, ros: &[usize]) -> (Vec<usize>, Vec<usize>) {
        let ros = if self.can_replace_rw() && self.rng.u32(..4) > 0 { ros } else { &ros[..1] };
        if self.rng.bool() { (vec![rw], ros.into()) } else { (ros.into(), vec![rw]) }
    }

    fn cut_or_stall(&mut self) -> (Block, &'static str) {
        if self.rng.bool() { (Block::Cut, "cut") } else { (Block::Held, "stalled") }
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
        self.say(format!("{fault}: each flush of {} takes {ms} ms", self.name(node)));
        let mut tracer =
            self.cluster.trace(node, None, FLUSHES, Injection::Delay(Duration::from_millis(ms)))?;
        if let Some(rw) = dead_rw {
            self.pause(0..3000).await;
            self.dead_rw(fault, rw).await?;
        } else {
            self.expect_progress(fault, LEASES_EXPIRED).await?;
        }
        tracer.check_attached()
    }

    pub(super) async fn hung_disk(&mut self, fault: Fault, node: usize) -> Result<(), String> {
        self.say(format!("{fault}: the disk of {} hangs", self.name(node)));
        let mut tracer = self.cluster.trace(node, None, WRITES_AND_FLUSHES, Injection::Delay(HANG))?;
        self.expect_progress(fault, LEASES_EXPIRED).await?;
        tracer.check_attached()
    }

    pub(super) async fn full_rw_disk(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        let (_, node) = self.cluster.disk()?;
        self.make_rw(node, rw).await?;
        let _ballast = self.keep_disk_full(fault)?;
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
        self.make_rw(next_rw, rw).await?;
        let _ballast = self.keep_disk_full(fault)?;
        // Otherwise the RO has not noticed yet, and may win the election.
        if self.rng.bool() {
            self.until_full(node, |status| status.disk_full).await?;
        }
        self.say(format!("   kill {}, and leave it down", self.name(next_rw)));
        self.cluster.kill(next_rw);
        self.expect_progress(fault, Duration::ZERO).await?;
        self.expect_progress_despite_full_disk(fault, node).await
    }

    /// An RW on a full disk accepts writes until its preallocated segments are full. Those writes prove nothing.
    async fn expect_progress_despite_full_disk(&mut self, fault: Fault, node: usize) -> Result<(), String> {
        let rejected = |status: &NodeStatus| status.errors.get("disk-full").copied().unwrap_or_default();
        let before = health::status(&self.cluster.nodes[node]).await.map_or(0, |status| rejected(&status));
        self.until_full(node, |status| status.role != Role::Rw || rejected(status) > before).await?;
        self.expect_progress(fault, LEASES_EXPIRED).await
    }

    async fn make_rw(&mut self, node: usize, mut rw: usize) -> Result<(), String> {
        let began = Instant::now();
        while rw != node {
            if began.elapsed() > PATIENCE {
                return Err(format!("no switchover to {} succeeded in {PATIENCE:?}", self.name(node)));
            }
            self.promote(&Promotion { to: Some(self.name(node)), in_order: true, ..Promotion::default() })
                .await;
            rw = self.heal(Recovery::Unattended).await?;
        }
        Ok(())
    }

    /// Fills the small disk, and any space that its node frees, until the result is dropped.
    fn keep_disk_full(&mut self, fault: Fault) -> Result<JoinSet<()>, String> {
        let (disk, node) = self.cluster.disk()?;
        let ballast = files::ballast(disk)?;
        self.say(format!("{fault}: the disk of {} is full", self.name(node)));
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
        let (began, limit) = (Instant::now(), PATIENCE + self.time_to_write_a_checkpoint());
        while !health::status(&self.cluster.nodes[node]).await.is_ok_and(|status| shows_it(&status)) {
            if began.elapsed() > limit {
                return Err(format!("{} did not run out of disk space within {limit:?}", self.name(node)));
            }
            sleep(health::poll_interval(began.elapsed())).await;
        }
        Ok(())
    }
}

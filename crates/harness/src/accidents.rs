//! Operator accidents, shared by the simulation and `headwater chaos`.
//!
//! Each starts and ends with a healthy cluster and stays within the limits of `docs/internals/failover.md`. None may lose
//! an acknowledged write or allow a stale read. Recovery never uses `force`, and promotes a node only where the
//! accident can cost the cluster its RW.

mod clones;
mod disks;
pub(crate) mod promotions;
mod reconfiguration;
mod testbed;

use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::status::{NodeStatus, ReplicaStatus};

pub use self::testbed::{Disk, Recovery, Testbed};
use crate::health;
use crate::load::Load;
use crate::wait::PATIENCE;

/// A kind of accident.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Accident {
    /// The RW restarts from an older snapshot of its disk.
    RolledBackRw,
    /// An RO restarts from an older snapshot of its disk.
    RolledBackRo,
    /// An additional node starts from a copy of the RW's disk.
    ClonedRw,
    /// An additional node starts from a copy of an RO's disk.
    ClonedRo,
    /// The RW restarts with an empty disk.
    WipedRw,
    /// An RO restarts with an empty disk.
    WipedRo,
    /// The node that bootstrapped the cluster restarts with an empty disk, as `rw-node` with `peers`.
    WipedFirstNode,
    /// Two promotion commands overlap.
    ConcurrentPromotions,
    /// A switchover command dies after the RW has stepped down.
    InterruptedSwitchover,
    /// A non-voter joins, perhaps fails, and is removed without `forget`. Meanwhile the RW changes.
    NonVoter,
    /// The commit mode is changed, perhaps while a node fails, and is changed back after a change of the RW.
    CommitModeChange,
}

impl Accident {
    /// Every accident, with its name in reports.
    pub const ALL: &[(Accident, &str)] = &[
        (Accident::RolledBackRw, "rolled-back-rw"),
        (Accident::RolledBackRo, "rolled-back-ro"),
        (Accident::ClonedRw, "cloned-rw"),
        (Accident::ClonedRo, "cloned-ro"),
        (Accident::WipedRw, "wiped-rw"),
        (Accident::WipedRo, "wiped-ro"),
        (Accident::WipedFirstNode, "wiped-first-node"),
        (Accident::ConcurrentPromotions, "concurrent-promotions"),
        (Accident::InterruptedSwitchover, "interrupted-switchover"),
        (Accident::NonVoter, "non-voter"),
        (Accident::CommitModeChange, "commit-mode-change"),
    ];

    /// Injects the accident into a healthy cluster whose RW is node `rw`, and waits for recovery.
    /// `load` must be writing. An error says what the cluster failed to do.
    pub async fn inject(self, bed: &mut impl Testbed, load: &Load, rw: usize) -> Result<(), String> {
        let mut run = Run { bed, load, rw };
        let ro = run.ros()[0];
        match self {
            Accident::RolledBackRw => run.roll_back_rw().await,
            Accident::RolledBackRo => run.roll_back_ro().await,
            Accident::ClonedRw => run.clone_node(rw).await,
            Accident::ClonedRo => run.clone_node(ro).await,
            Accident::WipedRw => run.replace_disk(rw, Disk::Empty).await,
            Accident::WipedRo => run.replace_disk(ro, Disk::Empty).await,
            Accident::WipedFirstNode => run.replace_disk(0, Disk::Empty).await,
            Accident::ConcurrentPromotions => run.promote_concurrently().await,
            Accident::InterruptedSwitchover => run.interrupt_switchover().await,
            Accident::NonVoter => run.add_non_voter().await,
            Accident::CommitModeChange => run.change_commit_mode().await,
        }
    }
}

/// One accident in progress.
struct Run<'a, T> {
    bed: &'a mut T,
    load: &'a Load,
    /// The RW when the cluster was last healthy.
    rw: usize,
}

impl<T: Testbed> Run<'_, T> {
    /// The ROs, in random order.
    fn ros(&mut self) -> Vec<usize> {
        let mut ros = self.others(self.rw);
        self.bed.rng().shuffle(&mut ros);
        ros
    }

    fn others(&self, node: usize) -> Vec<usize> {
        (0..self.bed.nodes().len()).filter(|other| *other != node).collect()
    }

    /// *k*: the number of ROs that a commit waits for.
    fn replicas(&self) -> usize {
        self.bed.commit().replicas().into()
    }

    fn one_in(&mut self, n: u32) -> bool {
        self.bed.rng().u32(..n) == 0
    }

    /// A random duration of up to `leases` leases.
    fn up_to(&mut self, leases: u32) -> Duration {
        (T::LEASE * leases).mul_f64(self.bed.rng().f64())
    }

    fn log(&mut self, action: &str, node: usize) {
        self.bed.log(format!("{action} {}", self.bed.name(node)));
    }

    fn kill(&mut self, node: usize) {
        self.log("kill", node);
        self.bed.kill(node);
    }

    fn freeze(&mut self, node: usize) {
        self.log("freeze", node);
        self.bed.freeze(node);
    }

    fn kill_or_freeze(&mut self, node: usize) {
        if self.one_in(2) { self.kill(node) } else { self.freeze(node) }
    }

    fn start(&mut self, node: usize) {
        self.log("start", node);
        self.bed.start(node);
    }

    fn snapshot(&mut self, node: usize) -> Result<(), String> {
        self.log("snapshot the disk of", node);
        self.bed.snapshot(node).map_err(|error| format!("cannot snapshot a disk: {error}"))
    }

    async fn recover(&mut self, recovery: Recovery) -> Result<(), String> {
        self.rw = self.bed.recover(recovery).await?;
        Ok(())
    }

    /// Waits until a node's status meets `condition`.
    async fn until(
        &self,
        node: usize,
        what: &str,
        condition: impl Fn(&NodeStatus) -> bool,
    ) -> Result<NodeStatus, String> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            match health::status(&self.bed.nodes()[node]).await {
                Ok(status) if condition(&status) => return Ok(status),
                _ => tokio::time::sleep(health::poll_interval(began.elapsed())).await,
            }
        }
        Err(format!("{} did not {what} within {PATIENCE:?}", self.bed.name(node)))
    }

    /// Waits until `reached(position, end)` holds for every RO. `position` is how far the RO has applied and
    /// flushed the log, and `end` is where the RW's log ends now.
    async fn until_replicated(&self, reached: fn(&Lsn, &Lsn) -> bool) -> Result<(), String> {
        let rw = self.until(self.rw, "remain the RW", |rw| rw.positions.appended.is_some()).await?;
        let end = rw.positions.appended.unwrap_or_default();
        let has_log = |ro: &&ReplicaStatus| reached(&ro.applied.min(ro.persisted), &end);
        let all = |rw: &NodeStatus| rw.replicas.iter().filter(has_log).count() == self.bed.nodes().len() - 1;
        self.until(self.rw, "replicate its log", all).await.map(drop)
    }

    /// Waits until every RO durably knows of a commit that the snapshot lacks. No node can detect the rollback
    /// before that.
    async fn outdate_snapshot(&self) -> Result<(), String> {
        self.until_replicated(Lsn::gt).await?;
        // An RO persists the commit LSN with the next record.
        self.until_replicated(Lsn::gt).await
    }
}

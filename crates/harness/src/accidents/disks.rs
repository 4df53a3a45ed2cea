//! Rolled-back and wiped disks.

use headwater_client::Promotion;
use headwater_protocol::{CommitMode, Lsn};
use tokio::time::sleep;

use super::{Disk, Recovery, Run, Testbed};

impl<T: Testbed> Run<'_, T> {
    /// The snapshot may date from when the node was an RO.
    pub(super) async fn roll_back_rw(&mut self) -> Result<(), String> {
        let node = if self.one_in(4) { self.ros()[0] } else { self.rw };
        self.roll_back(node, node).await
    }

    /// The snapshot may date from when the node was the RW, or from before a promise.
    pub(super) async fn roll_back_ro(&mut self) -> Result<(), String> {
        let ros = self.ros();
        match self.bed.rng().u32(..4) {
            0 => self.roll_back(self.rw, ros[0]).await,
            1 => self.roll_back(ros[1], ros[0]).await,
            _ => self.roll_back(ros[0], self.rw).await,
        }
    }

    /// Takes a snapshot of `node`, and restores it after `rw` has committed more.
    async fn roll_back(&mut self, node: usize, rw: usize) -> Result<(), String> {
        self.snapshot(node)?;
        if self.one_in(4) {
            // The snapshot lacks a whole epoch.
            self.kill(self.rw);
            self.recover(Recovery::Unattended).await?;
        }
        self.make_rw(rw).await?;
        self.outdate_snapshot().await?;
        sleep(self.up_to(2)).await;
        self.replace_disk(node, Disk::Snapshot).await
    }

    /// Restarts a node with another disk.
    pub(super) async fn replace_disk(&mut self, node: usize, disk: Disk) -> Result<(), String> {
        let mut lost_rw = node == self.rw;
        if lost_rw && self.replicas() == 0 {
            // With `local`, a write that was not shipped exists only on the disk that is about to be lost.
            let _suspended = self.load.suspend_writes().await;
            self.until_replicated(Lsn::ge).await?;
            self.kill(node);
        } else {
            self.kill(node);
        }
        self.set_disk(node, disk)?;
        let _probe = self.load.probe(&self.bed.nodes()[node]);
        // With `local`, a rolled-back RW that reaches no member serves.
        let may_isolate = self.replicas() > 0 || disk == Disk::Empty;
        match self.bed.rng().u32(..3) {
            0 if may_isolate => self.start_alone(node, disk).await?,
            // The second of the k tolerated failures.
            1 if !lost_rw && self.replicas() >= 2 && disk == Disk::Snapshot => {
                lost_rw = true;
                self.kill(self.rw);
                self.start(node);
                self.until(node, "start", |_| true).await?;
                self.promote(&Promotion::default()).await;
            }
            _ => self.start(node),
        }
        self.recover(if lost_rw { Recovery::PROMPT } else { Recovery::Unattended }).await
    }

    /// Starts a node while no other node can tell it what its disk lacks.
    async fn start_alone(&mut self, node: usize, disk: Disk) -> Result<(), String> {
        // Without the RW's disk, these modes may have a write only in the ROs' memory.
        let needs_memory =
            node == self.rw && matches!(self.bed.commit(), CommitMode::Received(_) | CommitMode::Applied(_));
        for other in self.others(node) {
            if needs_memory { self.freeze(other) } else { self.kill_or_freeze(other) }
        }
        self.start(node);
        // An empty first node does not respond until a peer does.
        if disk == Disk::Snapshot {
            self.until(node, "start", |_| true).await?;
        }
        sleep(self.up_to(8)).await;
        Ok(())
    }

    pub(super) fn set_disk(&mut self, node: usize, disk: Disk) -> Result<(), String> {
        self.log(if disk == Disk::Empty { "wipe the disk of" } else { "restore the snapshot on" }, node);
        self.bed.set_disk(node, disk).map_err(|error| format!("cannot replace a disk: {error}"))
    }
}

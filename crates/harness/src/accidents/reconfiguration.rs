//! Non-voters that come and go (F20), and changes of the commit mode (F21).

use headwater_client::Promotion;
use headwater_protocol::CommitMode;
use tokio::time::sleep;

use super::{Disk, Recovery, Run, Testbed};
use crate::wait::PATIENCE;

impl<T: Testbed> Run<'_, T> {
    pub(super) async fn add_non_voter(&mut self) -> Result<(), String> {
        let spare = self.bed.add_spare().await;
        if !self.bed.make_spare_non_voter() {
            return Err("this testbed has no non-voters".into());
        }
        self.set_disk(spare, Disk::Empty)?;
        let _probe = self.load.probe(&self.bed.nodes()[spare]);
        self.start(spare);
        self.recover(Recovery::Unattended).await?;
        self.load.writes(10).await;
        if self.one_in(2) {
            self.kill_or_freeze(spare);
        } else if matches!(self.bed.commit(), CommitMode::Flushed(_)) {
            // Any write that the RW now commits with the non-voter's help is lost below.
            let voters = Vec::from_iter(self.ros().into_iter().filter(|ro| *ro != spare));
            voters.iter().for_each(|ro| self.kill(*ro));
            sleep(self.up_to(4)).await;
            self.kill(self.rw);
            for ro in voters {
                self.start(ro);
                self.until(ro, "start", |_| true).await?;
            }
        }
        self.replace_rw(self.bed.commit()).await?;
        self.load.writes(10).await;
        self.kill(spare);
        self.bed.remove_spare();
        self.recover(Recovery::Unattended).await
    }

    pub(super) async fn change_commit_mode(&mut self) -> Result<(), String> {
        let original = self.bed.commit();
        let modes = (1..self.bed.nodes().len() as u8).map(CommitMode::Flushed);
        let modes = Vec::from_iter(modes.filter(|mode| *mode != original));
        let mode = modes[self.bed.rng().usize(..modes.len())];
        if self.one_in(2) {
            let (client, delay) = (self.bed.client(), self.up_to(3));
            let victim = if self.one_in(2) { self.rw } else { self.ros()[0] };
            self.bed.log(format!("start to change the commit mode to {mode}"));
            // Either mode may hold afterwards.
            let _ = tokio::time::timeout(delay, client.set_cluster_commit_mode(mode)).await;
            self.kill(victim);
            if original.replicas() > 0 && victim == self.rw {
                self.promote(&Promotion::default()).await;
            }
            self.recover(Recovery::PATIENT).await?;
        }
        self.set_commit_mode(mode).await?;
        self.replace_rw(mode).await?;
        self.until(self.rw, "keep the commit mode", |rw| rw.commit == Some(mode)).await?;
        self.set_commit_mode(original).await
    }

    async fn set_commit_mode(&mut self, mode: CommitMode) -> Result<(), String> {
        self.bed.log(format!("change the commit mode to {mode}"));
        let changed = self.bed.client().with_deadline(PATIENCE).set_cluster_commit_mode(mode).await;
        changed.map_err(|error| format!("cannot change the commit mode to {mode}: {error}"))?;
        self.recover(Recovery::Unattended).await?;
        self.load.writes(10).await;
        Ok(())
    }

    /// By a failover, or by a switchover if `mode` would lose writes.
    async fn replace_rw(&mut self, mode: CommitMode) -> Result<(), String> {
        let in_order = mode == CommitMode::Local;
        if !in_order {
            self.kill(self.rw);
        }
        self.promote(&Promotion { in_order, ..Promotion::default() }).await;
        self.recover(Recovery::PATIENT).await
    }
}

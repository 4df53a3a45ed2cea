//! The operating procedures that start a cluster from copied data: drills, moves and restores.
//!
//! They run in random order after the last turn, so they copy the files that its faults have left. The new cluster must serve without
//! an operator, with the right data, commit mode and status, and must survive a failover.

mod backup;
mod ledger;

use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_client::Promotion;
use headwater_harness::accidents::{Recovery, Testbed};
use headwater_harness::cluster::eventually;
use headwater_harness::history::History;
use headwater_harness::load::Load;
use headwater_harness::{FaultTestbed, heal, heal_until_stable};
use headwater_protocol::CommitMode;
use headwater_protocol::status::{Problem, ProblemKind, cluster_problems};
use tokio::time::sleep;
use tracing::info;

use self::backup::{Backup, Source};
use self::ledger::Ledger;
use super::retention::retry;
use super::site::Hosts;
use super::{CLIENTS, Cluster, NODES, PATIENCE, SHARDS};
use crate::kernel;
use crate::simulate::features::Feature;

const STATUS_INTERVAL: Duration = Duration::from_millis(500);

impl Cluster {
    /// The cluster must be healthy, and have no clients.
    pub(super) async fn follow_procedures(&mut self, history: &Arc<History>) -> Result<(), String> {
        let mut procedures = vec![Feature::Drill, Feature::Move, Feature::Restore];
        procedures.retain(|procedure| self.has(*procedure));
        if procedures.is_empty() {
            return Ok(());
        }
        self.chance.shuffle(&mut procedures);
        self.stop_application();
        // An earlier report would hide a false one from a procedure.
        retry(async || self.client().acknowledge_loss().await).await?;
        for procedure in procedures {
            info!(%procedure, "following a procedure");
            let result = match procedure {
                Feature::Drill => self.drill().await,
                Feature::Move => self.relocate().await,
                _ => self.restore().await,
            };
            result.map_err(|why| format!("{procedure}: {why}"))?;
        }
        self.disturb_once_more(history).await.map_err(|why| format!("after the procedures: {why}"))
    }

    /// "Rehearse a restore" in `docs/operations/runbooks.md`.
    async fn drill(&mut self) -> Result<(), String> {
        let source = if self.chance.bool() { Source::AllDisks } else { self.draw_restore_source() };
        let backup = self.back_up("drill", source).await?;
        let mut site = self.site.clone();
        site.hosts = Hosts::Drill;
        site.etcd_host = Hosts::Drill.etcd();
        site.has_peers = true;
        if self.chance.bool() {
            site.name_prefix = "drill";
        }
        let mut drill = Cluster::new(self.chance.u64(..), self.features.clone(), site, &Arc::default());
        if self.etcd.is_some() && self.chance.bool() {
            drill.start_etcd();
        }
        drill.install(&backup).await?;

        // The original moves on, so that a copy which joined it would show other data.
        backup.ledger.clone().append(&self.client(), 3).await?;
        let contents = self.contents(0).await?;
        kernel::take_contacts();
        let result = drill.start_and_check(&backup).await;
        self.check_no_contact_with(&drill)?;
        result?;
        drill.retire_nodes();
        self.outcome.wrong.append(&mut drill.outcome.wrong);
        for (name, count) in &drill.outcome.faults {
            *self.outcome.faults.entry(name.clone()).or_default() += count;
        }
        drill.etcd.inspect(|etcd| kernel::kill(*etcd));

        self.fail_over().await.map_err(|why| format!("the original: {why}"))?;
        if self.contents(0).await? != contents {
            return Err("the original's contents have changed".into());
        }
        Ok(())
    }

    /// F24. During a drill, the only clients are those that were given the drill's addresses.
    fn check_no_contact_with(&self, drill: &Cluster) -> Result<(), String> {
        let is_original = |host| self.site.hosts.all().contains(&host) || host == self.site.etcd_host;
        let is_drill = |host| drill.site.hosts.all().contains(&host) || host == CLIENTS;
        match kernel::take_contacts()
            .into_iter()
            .find(|contact| is_drill(contact.from) && is_original(contact.to))
        {
            Some(contact) => Err(format!("a copy or its client has connected to the original: {contact:?}")),
            None => Ok(()),
        }
    }

    /// "Addresses" in `docs/operations/cluster.md`.
    async fn relocate(&mut self) -> Result<(), String> {
        let backup = self.back_up("move", Source::AllDisks).await?;
        self.retire_nodes();
        self.site.hosts = Hosts::Moved;
        self.site.has_peers = true;
        if self.chance.bool() {
            self.count("move-with-new-names");
            self.site.name_prefix = "moved";
        }
        self.nodes = super::nodes_at(&self.site, self.nodes[0].history());
        self.install_disks(&backup)?;
        self.start_and_check(&backup).await
    }

    /// "Restore a cluster" in `docs/operations/runbooks.md`.
    async fn restore(&mut self) -> Result<(), String> {
        let source = self.draw_restore_source();
        let backup = self.back_up("restore", source).await?;
        self.retire_nodes();
        self.install(&backup).await?;
        self.start_and_check(&backup).await
    }

    /// Kills the nodes, whose disks are not used again.
    fn retire_nodes(&mut self) {
        (0..NODES).for_each(|node| self.kill(node));
        self.check_quarantines();
    }

    /// Starts the nodes in any order, and checks what every procedure must end with.
    async fn start_and_check(&mut self, backup: &Backup) -> Result<(), String> {
        let mut order = Vec::from_iter(0..NODES);
        self.chance.shuffle(&mut order);
        let pause_ms_max = if self.chance.bool() { 10 } else { 4000 };
        for node in order {
            self.rest(0..pause_ms_max).await;
            self.spawn(node);
        }
        let mut rw = heal_until_stable(self, Recovery::Unattended).await?;
        if self.has(Feature::AutoMode) {
            rw = self.until_auto_mode().await?;
        }
        let report = self.nodes[rw].status().await;
        let commit = report.commit;
        if commit != Some(self.features.commit) {
            return Err(format!("the commit mode is {commit:?}, but was {}", self.features.commit));
        }
        for node in 0..NODES {
            backup.check(self.contents(node).await?).map_err(|why| format!("node {node}: {why}"))?;
        }
        let mut expected = backup.problems.clone();
        if backup.lacks_torn_record(&report) {
            self.count("backup-with-torn-record");
            expected.push(ProblemKind::WritesLost);
        }
        tokio::select! {
            biased;
            checked = self.check_status(&expected) => checked?,
            never = self.delete_corrupt_objects(), if backup.has_damaged_archive => match never {},
        }

        let mut ledger = Ledger::new(&format!("after-{}", backup.name));
        ledger.append(&self.client(), 3).await?;
        self.fail_over().await?;
        ledger.append(&self.client(), 3).await?;
        let node = self.chance.usize(..NODES);
        let mut contents = self.contents(node).await?;
        ledger.check(&mut contents, ledger.acknowledged()..=ledger.acknowledged())?;
        backup.check(contents).map_err(|why| format!("node {node}, after a failover: {why}"))
    }

    async fn problems(&self) -> Vec<Problem> {
        cluster_problems(&self.client().status().await)
    }

    /// Waits until the status has no problems but the `earlier` ones, and those that the scenario has caused.
    async fn check_status(&self, earlier: &[ProblemKind]) -> Result<(), String> {
        let is_expected = |kind: ProblemKind| match kind {
            _ if earlier.contains(&kind) => true,
            ProblemKind::ArchiveFailing | ProblemKind::ArchiveGap => self.has_missing_archive(),
            ProblemKind::RetentionClock | ProblemKind::ClockJumped => kernel::has_wrong_clock(),
            // With etcd, the original does not report that its voters alone can replace no RW.
            ProblemKind::FailoverImpossible => {
                self.has(Feature::Etcd) && self.etcd.is_none() && !self.can_commit_without_rw()
            }
            _ => false,
        };
        let began = Instant::now();
        while let Some(problem) = self.problems().await.into_iter().find(|problem| !is_expected(problem.kind))
        {
            if began.elapsed() > PATIENCE {
                return Err(format!("the status keeps reporting {problem:?}"));
            }
            sleep(STATUS_INTERVAL).await;
        }
        Ok(())
    }

    /// Replaces the RW without force. With `local` that is a switchover, because a crash could lose writes.
    async fn fail_over(&mut self) -> Result<(), String> {
        let rw = heal(self, Recovery::Unattended).await?;
        let in_order = self.features.commit == CommitMode::Local;
        info!(rw, "replacing the RW");
        if !in_order {
            self.kill(rw);
        }
        // Without etcd, the voters elect only an RW that could commit.
        if self.etcd.is_some() || (self.has_elections() && self.can_commit_without_rw()) {
            eventually("another RW is elected", async || self.rw().await).await;
        } else {
            let promoted = self.client().promote(&Promotion { in_order, ..Promotion::default() }).await;
            promoted.map_err(|error| format!("cannot replace the RW: {error}"))?;
        }
        heal_until_stable(self, Recovery::Unattended).await.map(drop)
    }

    /// Whether a successor of the RW would have enough ROs for the commit mode.
    fn can_commit_without_rw(&self) -> bool {
        usize::from(self.features.commit.replicas()) < NODES - 1
    }

    /// One more turn of faults. The history continues, so it must be linearizable across the procedures.
    async fn disturb_once_more(&mut self, history: &Arc<History>) -> Result<(), String> {
        let mut load = Load::new(history.clone(), SHARDS);
        load.pace(Duration::from_millis(50));
        load.slow_reads_during_outages(10);
        // No earlier writer has this size, so every entry stays unique.
        load.writer_of(&Vec::from_iter(&self.nodes), 2000).await;
        for node in &self.nodes {
            load.reader(node).await;
        }
        self.disturb(&load).await?;
        self.end_promotions().await;
        self.heal().await?;
        load.writes(10).await;
        load.stop().await;
        heal_until_stable(self, Recovery::PATIENT).await?;
        self.verify(history).await.map(drop)
    }
}

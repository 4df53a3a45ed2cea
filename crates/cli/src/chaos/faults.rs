//! Injects one fault into a healthy cluster. The caller heals the cluster afterwards.

use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use headwater_client::Promotion;
use headwater_harness::accidents::{Accident, Recovery, Testbed};
use headwater_harness::proxy::Mode;
use headwater_harness::{Disruption, FaultTestbed, heal_until_stable, promote};

use super::catalog::Fault;
use super::cluster::LEASE;
use super::{Chaos, files};

impl Chaos {
    /// Injects `fault` into the cluster whose RW is node `rw`. An error says what the cluster failed to do meanwhile, or why
    /// the fault could not be injected.
    pub(super) async fn inflict(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        self.say(fault.to_string());
        let rw = if fault.is_partition() { self.replace_shm_links(rw).await? } else { rw };
        let others = self.cluster.others(rw, &mut self.rng);
        let ro = others[0];
        match fault {
            Fault::KillRw => self.restart(&[rw]).await,
            Fault::KillRo => self.restart(&[ro]).await,
            Fault::KillRwAndRo => self.restart(&[rw, ro]).await,
            Fault::KillAll => self.restart(&[others, vec![rw]].concat()).await,
            Fault::PauseRw => self.pause_and_resume(rw).await,
            Fault::PauseRo => self.pause_and_resume(ro).await,
            Fault::CutRw => self.cut(rw, None).await,
            Fault::CutRo => self.cut(rw, Some(ro)).await,
            Fault::Switchover => self.switch_over(ro).await,
            Fault::Promotion => self.promotion(rw, &others).await,
            Fault::ForcedPromotion => self.forced_promotion(rw).await,
            Fault::OutdatedRw => self.outdated_rw(rw).await?,
            Fault::Minority => self.minority(rw, &others).await?,
            Fault::TornTail => {
                let node = self.rng.usize(..self.cluster.nodes.len());
                self.with_files_of(node, files::tear_tail).await?;
            }
            Fault::LostFile => self.with_files_of(ro, files::lose_one).await?,
            Fault::DamagedFile => self.with_files_of(ro, files::damage_one).await?,
            Fault::FullDisk => self.fill_disk().await?,
            Fault::Storm => self.storm(rw).await,
            Fault::TransportSwitch => self.transport_switch(fault).await?,
            Fault::InterruptedTransportSwitch => self.interrupted_transport_switch(fault).await?,
            Fault::RolledBackRw => self.accident(fault, Accident::RolledBackRw).await?,
            Fault::RolledBackRo => self.accident(fault, Accident::RolledBackRo).await?,
            Fault::ClonedRw => self.accident(fault, Accident::ClonedRw).await?,
            Fault::ClonedRo => self.accident(fault, Accident::ClonedRo).await?,
            Fault::WipedRw => self.accident(fault, Accident::WipedRw).await?,
            Fault::WipedRo => self.accident(fault, Accident::WipedRo).await?,
            Fault::WipedFirstNode => self.accident(fault, Accident::WipedFirstNode).await?,
            Fault::ConcurrentPromotions => self.accident(fault, Accident::ConcurrentPromotions).await?,
            Fault::InterruptedSwitchover => self.accident(fault, Accident::InterruptedSwitchover).await?,
            Fault::NonVoter => self.accident(fault, Accident::NonVoter).await?,
            Fault::CommitModeChange => self.accident(fault, Accident::CommitModeChange).await?,
            Fault::DeadRw => self.dead_rw(fault, rw).await?,
            Fault::FrozenRw => self.frozen_rw(fault, rw).await?,
            Fault::IsolatedRw => self.partition(fault, rw, &others).await?,
            Fault::RwWithoutEtcd => self.rw_without_etcd(fault, rw).await?,
            Fault::EtcdDown => self.etcd_down(fault).await?,
            Fault::PartialPartition => self.partial_partition(fault, rw, &others).await?,
            Fault::OneWayConnections | Fault::OneWayData => {
                self.one_way_partition(fault, rw, &others).await?
            }
            Fault::SlowRwDisk => self.slow_disk(fault, rw, None).await?,
            Fault::SlowRoDisk => self.slow_disk(fault, ro, None).await?,
            Fault::SlowRoDiskAndDeadRw => self.slow_disk(fault, ro, Some(rw)).await?,
            Fault::HungRwDisk => self.hung_disk(fault, rw).await?,
            Fault::HungRoDisk => self.hung_disk(fault, ro).await?,
            Fault::FullRwDisk => self.full_rw_disk(fault, rw).await?,
            Fault::FullRoDiskAndDeadRw => self.full_ro_disk_and_dead_rw(fault, rw, ro).await?,
            Fault::KillInStartup => self.kill_in_startup(fault).await?,
            Fault::KillInCheckpoint => self.kill_in_checkpoint(fault).await?,
            Fault::KillInPromotion => self.kill_in_promotion(fault, rw, ro).await?,
            Fault::KillInAttach => self.kill_in_attach(fault, rw, ro).await?,
        }
        Ok(())
    }

    async fn accident(&mut self, fault: Fault, accident: Accident) -> Result<(), String> {
        let rw = heal_until_stable(self, Recovery::Unattended).await?;
        let load = self.load.take().ok_or("the load has stopped")?;
        let recovered = accident.inject(self, &load, rw).await;
        self.load = Some(load);
        recovered.map_err(|why| format!("{fault}: {why}"))
    }

    /// Kills the nodes in a random order, and restarts them in another.
    pub(super) async fn restart(&mut self, nodes: &[usize]) {
        let mut nodes = nodes.to_vec();
        self.rng.shuffle(&mut nodes);
        Disruption::Kill(&nodes).inject(self);
        self.rest(0..600).await;
        self.rng.shuffle(&mut nodes);
        for node in &nodes {
            self.cluster.spawn(*node);
            self.rest(0..300).await;
        }
        self.log(format!("{} restarted", self.names(&nodes)));
    }

    pub(super) async fn pause_and_resume(&mut self, node: usize) {
        Disruption::Pause(&[node]).inject(self);
        let waited = self.rest_around_a_lease().await;
        self.cluster.resume(node);
        self.log(format!("{} resumes after {waited:?}", self.name(node)));
    }

    /// Sleeps for less than a lease or, just as often, for up to ten leases. Returns the duration.
    async fn rest_around_a_lease(&mut self) -> Duration {
        let lease = LEASE.as_millis() as u64;
        let ms = if self.rng.bool() { lease / 20..lease } else { lease..lease * 10 };
        self.rest(ms).await
    }

    /// Cuts or stalls the connections to the RW for a while: those of the RO `only`, or else all that pass its proxy.
    pub(super) async fn cut(&mut self, rw: usize, only: Option<usize>) {
        let pid = only.and_then(|ro| self.cluster.pid(ro));
        let recent = self.cluster.connections(rw).saturating_sub(1 + self.rng.usize(..6));
        let mode = match (pid, self.rng.u32(..3)) {
            (None, 0) => Mode::Cut,
            (None, 1) => Mode::HeldFromUpstream(recent),
            (None, _) => Mode::Held,
            (Some(pid), 0) => Mode::CutOf(pid),
            (Some(pid), _) => Mode::HeldOf(pid),
        };
        let peers = only.map_or_else(|| "all others".into(), |ro| self.name(ro));
        let state = match mode {
            Mode::Cut | Mode::CutOf(_) => "cut",
            Mode::HeldFromUpstream(_) => "stalled on one connection, in one direction",
            _ => "stalled",
        };
        self.log(format!("the network between {} and {peers} is {state}", self.name(rw)));
        self.cluster.set_network(rw, mode);
        let waited = self.rest_around_a_lease().await;
        self.cluster.set_network(rw, Mode::Open);
        self.log(format!("network restored after {waited:?}"));
    }

    pub(super) async fn switch_over(&mut self, ro: usize) {
        let to = self.rng.bool().then(|| self.name(ro));
        let promotion = Promotion { to, in_order: true, ..Promotion::default() };
        self.promote(&promotion).await;
    }

    /// Fails some ROs and then the RW, up to as many nodes as the commit mode tolerates, and promotes another node.
    async fn promotion(&mut self, rw: usize, ros: &[usize]) {
        let tolerated = usize::from(self.commit.replicas()).saturating_sub(1).min(ros.len() - 1);
        let failed_ros = &ros[..self.rng.usize(..=tolerated)];
        for &ro in failed_ros {
            match self.rng.u32(..3) {
                0 => Disruption::Pause(&[ro]).inject(self),
                1 => {
                    if let Some(pid) = self.cluster.pid(ro) {
                        self.log(format!("cut {} off from {}", self.name(ro), self.name(rw)));
                        self.cluster.set_network(rw, Mode::CutOf(pid));
                    }
                }
                _ => Disruption::Kill(&[ro]).inject(self),
            }
            self.rest(0..400).await;
        }
        Disruption::Kill(&[rw]).inject(self);
        if self.rng.bool() {
            failed_ros.iter().for_each(|ro| self.cluster.resume(*ro));
        }
        self.rest(0..300).await;
        if self.rng.u32(..4) == 0 {
            self.log(format!("{} restarts during the failover", self.name(rw)));
            self.cluster.spawn(rw);
            self.rest(0..100).await;
        }
        self.promote(&Promotion::default()).await;
        self.rest(0..500).await;
    }

    /// Pauses the RW, promotes another node, and resumes the superseded RW.
    pub(super) async fn forced_promotion(&mut self, rw: usize) {
        Disruption::Pause(&[rw]).inject(self);
        self.rest(0..300).await;
        // If commits wait for ROs, the promotion also succeeds without `force`.
        let promotion = Promotion { force: self.rng.bool(), ..Promotion::default() };
        self.promote(&promotion).await;
        self.rest(0..500).await;
        self.log(format!("{} resumes", self.name(rw)));
        self.cluster.resume(rw);
        self.rest(0..800).await;
    }

    /// Replaces the RW, and restarts it several times behind a partition, where it cannot learn that it is superseded.
    async fn outdated_rw(&mut self, rw: usize) -> Result<(), String> {
        Disruption::Kill(&[rw]).inject(self);
        self.rest(0..300).await;
        self.promote(&Promotion::default()).await;
        self.rest(0..500).await;
        for _ in 0..self.rng.u32(1..=3) {
            self.cluster.kill(rw);
            self.log(format!("{} restarts, cut off from the others", self.name(rw)));
            self.cluster.spawn_cut_off(rw);
            self.cluster.nodes[rw].serves().await?;
            self.rest(0..500).await;
        }
        self.log(format!("{} is reconnected", self.name(rw)));
        Ok(())
    }

    /// Leaves the RW with one RO, so that both get records that are never acknowledged. Then both fail, and the other ROs
    /// continue without those records.
    async fn minority(&mut self, rw: usize, ros: &[usize]) -> Result<(), String> {
        let minority = [rw, ros[0]];
        let other_ros = &ros[1..];
        Disruption::Pause(other_ros).inject(self);
        self.rest(0..500).await;
        if self.rng.bool() {
            self.log(format!("kill and restart {}", self.name(rw)));
            self.cluster.kill(rw);
            self.cluster.spawn(rw);
            // This takes a while, because the RW first asks the paused ROs whether it is superseded.
            self.cluster.nodes[rw].serves().await?;
            self.rest(0..1000).await;
        }
        let failure =
            if self.rng.bool() { Disruption::Kill(&minority) } else { Disruption::Pause(&minority) };
        failure.inject(self);
        self.log(format!("{} resume", self.names(other_ros)));
        other_ros.iter().for_each(|ro| self.cluster.resume(*ro));
        self.rest(0..300).await;
        self.promote(&Promotion::default()).await;
        self.rest(0..800).await;
        Ok(())
    }

    /// Runs a promotion or a switchover, and logs the command and its result.
    pub(super) async fn promote(&mut self, promotion: &Promotion) {
        let command = match promotion {
            Promotion { in_order: true, .. } => "switch over",
            Promotion { force: true, .. } => "promote with --force",
            _ => "promote",
        };
        let target = promotion.to.as_ref().map(|to| format!(" to {to}")).unwrap_or_default();
        self.log(format!("{command}{target}"));
        promote(self, promotion).await;
    }

    /// Kills a node, applies `change` to its data directory, and restarts it. `change` returns a description.
    async fn with_files_of(
        &mut self,
        node: usize,
        change: impl FnOnce(&Path, &mut Rng) -> Result<String, String>,
    ) -> Result<(), String> {
        Disruption::Kill(&[node]).inject(self);
        let dir = self.cluster.nodes[node].data_dir();
        let description = change(&dir, &mut self.rng)
            .map_err(|error| format!("cannot modify the files of {}: {error}", self.name(node)))?;
        self.log(description);
        self.rest(0..500).await;
        self.cluster.spawn(node);
        Ok(())
    }

    async fn fill_disk(&mut self) -> Result<(), String> {
        let Ok((disk, node)) = self.cluster.disk() else { return Ok(()) };
        let ballast = files::ballast(disk)?;
        self.log(format!("the disk of {} is full", self.name(node)));
        self.rest(200..2000).await;
        drop(ballast);
        self.log("disk space freed".into());
        Ok(())
    }

    /// Starts and ends random faults in quick succession, without waiting for the cluster to recover.
    async fn storm(&mut self, rw: usize) {
        for _ in 0..self.rng.usize(4..12) {
            let node = self.rng.usize(..self.cluster.nodes.len());
            match self.rng.u32(..5) {
                0 => Disruption::Kill(&[node]).inject(self),
                1 if self.cluster.pid(node).is_none() => {
                    self.log(format!("start {}", self.name(node)));
                    // This records the exit if it was unexpected.
                    self.cluster.kill(node);
                    self.cluster.spawn(node);
                }
                1 => Disruption::Pause(&[node]).inject(self),
                2 => {
                    self.log(format!("{} resumes", self.name(node)));
                    self.cluster.resume(node);
                }
                3 => {
                    let mode = [Mode::Cut, Mode::Held][self.rng.usize(..2)];
                    let state = if mode == Mode::Cut { "cut" } else { "stalled" };
                    self.log(format!("the network to {} is {state}", self.name(rw)));
                    self.cluster.set_network(rw, mode);
                }
                _ => {
                    self.log("network restored".into());
                    self.cluster.set_network(rw, Mode::Open);
                }
            }
            self.rest(0..400).await;
        }
    }
}

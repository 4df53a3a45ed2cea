//! The injected faults. Each starts from a healthy cluster, which is repaired afterwards.

use headwater_client::Promotion;
use headwater_harness::accidents::{Accident, Testbed};
use headwater_harness::proxy::Mode;

use super::catalog::Fault;
use super::cluster::LEASE;
use super::{Chaos, files};

impl Chaos {
    /// Does it. An error says what must not be.
    pub(super) async fn inflict(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
        let rw = if fault.is_partition() { self.replace_shm_links(rw).await? } else { rw };
        let others = self.cluster.others(rw, &mut self.rng);
        let ro = others[0];
        match fault {
            Fault::KillRw => self.restart(&[rw]).await,
            Fault::KillRo => self.restart(&[ro]).await,
            Fault::KillRwAndRo => self.restart(&[rw, ro]).await,
            Fault::KillAll => self.restart(&[others, vec![rw]].concat()).await,
            Fault::PauseRw => self.stop_for_a_while(rw).await,
            Fault::PauseRo => self.stop_for_a_while(ro).await,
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
            Fault::OneWayConnections => self.one_way_connections(fault, rw, &others).await?,
            Fault::OneWayData => self.one_way_data(fault, rw, &others).await?,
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
        let rw = self.stable_rw().await?;
        self.say(fault.to_string());
        let load = self.load.take().ok_or("the load has stopped")?;
        let recovered = accident.inject(self, &load, rw).await;
        self.load = Some(load);
        recovered.map_err(|why| format!("{fault}: {why}"))
    }

    pub(super) fn names(&self, nodes: &[usize]) -> String {
        nodes.iter().map(|node| self.name(*node)).collect::<Vec<_>>().join(", ")
    }

    /// Kills them in an order of its own, and starts them again in another.
    async fn restart(&mut self, nodes: &[usize]) {
        let mut nodes = nodes.to_vec();
        self.rng.shuffle(&mut nodes);
        self.say(format!("kill {}", self.names(&nodes)));
        nodes.iter().for_each(|node| self.cluster.kill(*node));
        self.pause(0..600).await;
        self.rng.shuffle(&mut nodes);
        for node in &nodes {
            self.cluster.spawn(*node);
            self.pause(0..300).await;
        }
        self.say(format!("   {} restarted", self.names(&nodes)));
    }

    /// Stops it for less, or for more, than its right lasts.
    async fn stop_for_a_while(&mut self, node: usize) {
        self.say(format!("pause {}", self.name(node)));
        self.cluster.pause(node);
        let waited = self.pause_by_the_lease().await;
        self.cluster.resume(node);
        self.say(format!("   {} resumes after {waited:?}", self.name(node)));
    }

    async fn pause_by_the_lease(&mut self) -> std::time::Duration {
        let lease = LEASE.as_millis() as u64;
        let ms = if self.rng.bool() { lease / 20..lease } else { lease..lease * 10 };
        self.pause(ms).await
    }

    /// Disturbs the network before the RW, for all or for one.
    async fn cut(&mut self, rw: usize, only: Option<usize>) {
        let pid = only.and_then(|ro| self.cluster.pid(ro));
        let recent = self.cluster.connections(rw).saturating_sub(1 + self.rng.usize(..6));
        let mode = match (pid, self.rng.u32(..3)) {
            (None, 0) => Mode::Cut,
            (None, 1) => Mode::HeldFromUpstream(recent),
            (None, _) => Mode::Held,
            (Some(pid), 0) => Mode::CutOf(pid),
            (Some(pid), _) => Mode::HeldOf(pid),
        };
        let whom = only.map_or_else(|| "all others".into(), |ro| self.name(ro));
        let what = match mode {
            Mode::Cut | Mode::CutOf(_) => "cut",
            Mode::HeldFromUpstream(_) => "stalled on one connection, in one direction",
            _ => "stalled",
        };
        self.say(format!("the network between {} and {whom} is {what}", self.name(rw)));
        self.cluster.set_network(rw, mode);
        let waited = self.pause_by_the_lease().await;
        self.cluster.set_network(rw, Mode::Open);
        self.say(format!("   network restored after {waited:?}"));
    }

    async fn switch_over(&mut self, ro: usize) {
        let to = self.rng.bool().then(|| self.name(ro));
        let promotion = Promotion { to, in_order: true, ..Promotion::default() };
        self.promote(&promotion).await;
    }

    /// The RW is lost, and as many ROs with it, or before it, as the commit mode survives.
    async fn promotion(&mut self, rw: usize, others: &[usize]) {
        let mut out = Vec::new();
        let spare = usize::from(self.commit.replicas()).saturating_sub(1).min(others.len() - 1);
        for ro in &others[..self.rng.usize(..=spare)] {
            match self.rng.u32(..3) {
                0 => {
                    self.say(format!("pause {}", self.name(*ro)));
                    self.cluster.pause(*ro);
                }
                1 => {
                    if let Some(pid) = self.cluster.pid(*ro) {
                        self.say(format!("cut {} off from {}", self.name(*ro), self.name(rw)));
                        self.cluster.set_network(rw, Mode::CutOf(pid));
                    }
                }
                _ => {
                    self.say(format!("kill {}", self.name(*ro)));
                    self.cluster.kill(*ro);
                }
            }
            out.push(*ro);
            self.pause(0..400).await;
        }
        self.say(format!("kill {}", self.name(rw)));
        self.cluster.kill(rw);
        if self.rng.bool() {
            out.iter().for_each(|ro| self.cluster.resume(*ro));
        }
        self.pause(0..300).await;
        let early = self.rng.u32(..4) == 0;
        if early {
            self.say(format!("   {} restarts during the failover", self.name(rw)));
            self.cluster.spawn(rw);
            self.pause(0..100).await;
        }
        self.promote(&Promotion::default()).await;
        self.pause(0..500).await;
    }

    /// The RW stands still, another is promoted, and the RW goes on.
    async fn forced_promotion(&mut self, rw: usize) {
        self.say(format!("pause {}", self.name(rw)));
        self.cluster.pause(rw);
        self.pause(0..300).await;
        // Where writes wait for ROs, it takes no force.
        let promotion = Promotion { force: self.rng.bool(), ..Promotion::default() };
        self.promote(&promotion).await;
        self.pause(0..500).await;
        self.say(format!("   {} resumes", self.name(rw)));
        self.cluster.resume(rw);
        self.pause(0..800).await;
    }

    /// The RW does not hear that it has a successor, however often it starts.
    async fn outdated_rw(&mut self, rw: usize) -> Result<(), String> {
        self.say(format!("kill {}", self.name(rw)));
        self.cluster.kill(rw);
        self.pause(0..300).await;
        self.promote(&Promotion::default()).await;
        self.pause(0..500).await;
        for _ in 0..self.rng.u32(1..=3) {
            self.cluster.kill(rw);
            self.say(format!("   {} restarts, cut off from the others", self.name(rw)));
            self.cluster.spawn_cut_off(rw);
            self.cluster.nodes[rw].serves().await?;
            self.pause(0..500).await;
        }
        self.say(format!("   {} is reconnected", self.name(rw)));
        Ok(())
    }

    /// What the RW wrote with one RO only, which no client was told of, is on both; the others go on without it.
    async fn minority(&mut self, rw: usize, others: &[usize]) -> Result<(), String> {
        let (with_rw, majority) = (others[0], &others[1..]);
        self.say(format!("pause {}", self.names(majority)));
        for ro in majority {
            self.cluster.pause(*ro);
        }
        self.pause(0..500).await;
        if self.rng.bool() {
            self.say(format!("   kill and restart {}", self.name(rw)));
            self.cluster.kill(rw);
            self.cluster.spawn(rw);
            // It asks those that stand still first, whether it has a successor.
            self.cluster.nodes[rw].serves().await?;
            self.pause(0..1000).await;
        }
        let way = self.rng.bool();
        for node in [rw, with_rw] {
            if way {
                self.say(format!("   kill {}", self.name(node)));
                self.cluster.kill(node);
            } else {
                self.say(format!("   pause {}", self.name(node)));
                self.cluster.pause(node);
            }
        }
        self.say(format!("   {} resume", self.names(majority)));
        majority.iter().for_each(|ro| self.cluster.resume(*ro));
        self.pause(0..300).await;
        self.promote(&Promotion::default()).await;
        self.pause(0..800).await;
        Ok(())
    }

    /// Has a node reign; says what came of it.
    pub(super) async fn promote(&mut self, promotion: &Promotion) {
        let what = match promotion {
            Promotion { in_order: true, .. } => "switch over",
            Promotion { force: true, .. } => "promote with --force",
            _ => "promote",
        };
        self.say(what.to_owned() + &promotion.to.as_ref().map_or(String::new(), |to| format!(" to {to}")));
        let result = self.cluster.client().promote(promotion).await;
        self.record(promotion, &result);
    }

    /// Kills a node, does something to its files, and starts it again.
    async fn with_files_of(
        &mut self,
        node: usize,
        change: impl FnOnce(&std::path::Path, &mut fastrand::Rng) -> Result<String, String>,
    ) -> Result<(), String> {
        self.cluster.kill(node);
        let dir = self.cluster.nodes[node].data_dir();
        let what = change(&dir, &mut self.rng)
            .map_err(|error| format!("cannot modify the files of {}: {error}", self.name(node)))?;
        self.say(format!("kill {}; {what}", self.name(node)));
        self.pause(0..500).await;
        self.cluster.spawn(node);
        Ok(())
    }

    async fn fill_disk(&mut self) -> Result<(), String> {
        let Ok((disk, node)) = self.cluster.disk() else { return Ok(()) };
        let ballast = files::ballast(disk)?;
        self.say(format!("the disk of {} is full", self.name(node)));
        self.pause(200..2000).await;
        drop(ballast);
        self.say("   disk space freed".into());
        Ok(())
    }

    /// One thing after the other, before the last is put right.
    async fn storm(&mut self, rw: usize) {
        self.say("storm of overlapping faults".into());
        for _ in 0..self.rng.usize(4..12) {
            let node = self.rng.usize(..self.cluster.nodes.len());
            let name = self.name(node);
            match self.rng.u32(..5) {
                0 => {
                    self.say(format!("   kill {name}"));
                    self.cluster.kill(node);
                }
                1 if self.cluster.pid(node).is_none() => {
                    self.say(format!("   start {name}"));
                    self.cluster.kill(node);
                    self.cluster.spawn(node);
                }
                1 => {
                    self.say(format!("   pause {name}"));
                    self.cluster.pause(node);
                }
                2 => {
                    self.say(format!("   {name} resumes"));
                    self.cluster.resume(node);
                }
                3 => {
                    let modes = [(Mode::Cut, "cut"), (Mode::Held, "stalled")];
                    let (mode, what) = modes[self.rng.usize(..2)];
                    self.say(format!("   the network to {} is {what}", self.name(rw)));
                    self.cluster.set_network(rw, mode);
                }
                _ => {
                    self.say("   network restored".into());
                    self.cluster.set_network(rw, Mode::Open);
                }
            }
            self.pause(0..400).await;
        }
    }
}

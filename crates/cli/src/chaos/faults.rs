//! The injected faults. Each starts from a healthy cluster, which is repaired afterwards.

use std::{fmt, fs};

use clap::ValueEnum;
use headwater_client::Promotion;
use headwater_harness::accidents::{Accident, Testbed};
use headwater_harness::proxy::Mode;
use headwater_protocol::CommitMode;
use serde::Serialize;

use super::cluster::LEASE;
use super::{Chaos, files};

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Fault {
    /// The RW is killed with SIGKILL, and restarted
    KillRw,
    /// An RO is killed and restarted
    KillRo,
    /// The RW and an RO are killed together, and restarted in any order
    KillRwAndRo,
    /// All nodes are killed together, and restarted in any order
    KillAll,
    /// The RW is paused with SIGSTOP, and resumed before or after a lease expires
    PauseRw,
    /// An RO is paused, and resumed before or after a lease expires
    PauseRo,
    /// The network between the RW and all others is cut or stalled
    CutRw,
    /// The network between the RW and one RO is cut or stalled
    CutRo,
    /// A switchover makes an RO the RW
    Switchover,
    /// The RW is killed, and up to as many ROs as the commit mode tolerates are killed, paused or cut off;
    /// another RO is promoted
    Promotion,
    /// The RW is paused, superseded by a promotion with or without --force, and resumed
    ForcedPromotion,
    /// The RW is killed and superseded, restarts repeatedly behind a partition, then rejoins
    OutdatedRw,
    /// The RW keeps too few ROs, and the others promote one; needs a commit mode that waits for 2 ROs
    Minority,
    /// A killed node finds garbage after the end of its log
    TornTail,
    /// A killed RO loses a segment or checkpoint, and resynchronizes if it needs that file
    LostFile,
    /// Like lost-file, but the file is truncated or has a flipped bit
    DamagedFile,
    /// A node's disk is temporarily full; needs permission to mount a tmpfs
    FullDisk,
    /// Nodes are killed, restarted, paused and partitioned at random for a few seconds, without repairs
    Storm,
    /// The RW restarts from an older snapshot of its disk
    RolledBackRw,
    /// An RO restarts from an older snapshot of its disk
    RolledBackRo,
    /// A fifth node starts from a copy of the RW's disk
    ClonedRw,
    /// A fifth node starts from a copy of an RO's disk
    ClonedRo,
    /// The RW restarts with an empty disk
    WipedRw,
    /// An RO restarts with an empty disk
    WipedRo,
    /// The first node restarts with an empty disk, as rw-node with --peers
    WipedFirstNode,
    /// Two promotion commands overlap
    ConcurrentPromotions,
    /// A switchover command dies after the RW has stepped down
    InterruptedSwitchover,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

impl Chaos {
    /// Why a fault cannot be had, if it cannot: by this commit mode an acknowledged write may be lost, or this machine cannot.
    pub(super) fn obstacle(&self, fault: Fault) -> Option<String> {
        match fault {
            Fault::Promotion | Fault::ForcedPromotion | Fault::OutdatedRw
                if self.commit == CommitMode::Local =>
            {
                Some("with --commit local writes would be lost".into())
            }
            // The others must be enough for a promotion, and those that stay with the RW too few for a write.
            Fault::Minority if self.commit.replicas() != 2 => {
                Some(format!("needs a commit mode that waits for 2 ROs, not {}", self.commit))
            }
            Fault::FullDisk => self.cluster.disk().err().cloned(),
            _ => None,
        }
    }

    /// The faults that are wanted and can be had. Never none, as what is asked for by name can be had.
    pub(super) fn possible(&self) -> Vec<Fault> {
        let is_wanted = |fault: &Fault| self.only.is_empty() || self.only.contains(fault);
        let is_possible = |fault: &Fault| self.obstacle(*fault).is_none();
        Fault::value_variants().iter().copied().filter(is_wanted).filter(is_possible).collect()
    }

    /// A stack with each possible fault. The operator accidents take longest, so they run last.
    pub(super) fn next_round(&mut self) -> Vec<Fault> {
        let is_accident = |fault: &Fault| Accident::ALL.iter().any(|(_, name)| *name == fault.to_string());
        let (mut accidents, mut others): (Vec<_>, Vec<_>) =
            self.possible().into_iter().partition(is_accident);
        self.rng.shuffle(&mut others);
        self.rng.shuffle(&mut accidents);
        [accidents, others].concat()
    }

    /// Does it. An error says what must not be.
    pub(super) async fn inflict(&mut self, fault: Fault, rw: usize) -> Result<(), String> {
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
            Fault::RolledBackRw => self.accident(fault, Accident::RolledBackRw, rw).await?,
            Fault::RolledBackRo => self.accident(fault, Accident::RolledBackRo, rw).await?,
            Fault::ClonedRw => self.accident(fault, Accident::ClonedRw, rw).await?,
            Fault::ClonedRo => self.accident(fault, Accident::ClonedRo, rw).await?,
            Fault::WipedRw => self.accident(fault, Accident::WipedRw, rw).await?,
            Fault::WipedRo => self.accident(fault, Accident::WipedRo, rw).await?,
            Fault::WipedFirstNode => self.accident(fault, Accident::WipedFirstNode, rw).await?,
            Fault::ConcurrentPromotions => self.accident(fault, Accident::ConcurrentPromotions, rw).await?,
            Fault::InterruptedSwitchover => self.accident(fault, Accident::InterruptedSwitchover, rw).await?,
        }
        Ok(())
    }

    async fn accident(&mut self, fault: Fault, accident: Accident, rw: usize) -> Result<(), String> {
        self.say(fault.to_string());
        let load = self.load.take().ok_or("the load has stopped")?;
        let recovered = accident.inject(self, &load, rw).await;
        self.load = Some(load);
        recovered.map_err(|why| format!("{fault}: {why}"))
    }

    fn names(&self, nodes: &[usize]) -> String {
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
        let ballast = files::fill(disk).map_err(|error| format!("cannot fill the disk: {error}"))?;
        self.say(format!("the disk of {} is full", self.name(node)));
        self.pause(200..2000).await;
        fs::remove_file(&ballast).map_err(|error| format!("{}: {error}", ballast.display()))?;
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

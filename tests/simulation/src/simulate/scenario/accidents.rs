//! Lets the shared operator accidents run on a simulated cluster.

use std::io;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use headwater_client::{Client, Options, Promoted, Promotion, PromotionError, ReadFrom};
use headwater_harness::accidents::{Accident, Disk, Recovery, Testbed};
use headwater_harness::cluster::{Node, eventually};
use headwater_harness::files::{copy_all, snapshot_all};
use headwater_harness::load::Load;
use headwater_protocol::CommitMode;
use tracing::info;

use super::{Cluster, NODES};
use crate::kernel;
use crate::simulate::features::Feature;

/// Holds a snapshot until it becomes a host's disk.
const SNAPSHOT: &str = "snapshot";

impl Cluster {
    /// Injects an accident. Consecutive seeds start with consecutive kinds, so a short campaign covers them all.
    pub(super) async fn inject_accident(&mut self, load: &Load, is_first: bool) -> Result<(), String> {
        self.end_promotions().await;
        let kind = if is_first { self.outcome.seed as usize } else { self.chance.usize(..) };
        let mut kinds = Accident::ALL.iter().cycle().skip(kind % Accident::ALL.len());
        let &(accident, name) =
            kinds.find(|(accident, _)| self.survives(*accident)).expect("the cycle is endless");
        if accident == Accident::CommitModeChange {
            // An RW refuses the command while it serves without the leader key.
            tokio::time::sleep_until(self.key_restored_at.into()).await;
        }
        let rw = self.heal_until_stable(Recovery::PATIENT).await?;
        if accident == Accident::CommitModeChange {
            // It also refuses until it has noticed that its disk has room again.
            let has_room = async || (!self.nodes[rw].status().await.disk_full).then_some(());
            eventually("the RW's disk has room", has_room).await;
        }
        info!(name, rw, "injecting an accident");
        self.count(name);
        accident.inject(self, load, rw).await.map_err(|why| format!("{name}: {why}"))
    }

    /// With `local`, an accident suspends the load before it replaces the RW's disk. It cannot suspend other clients, or
    /// the truncates of retention.
    fn survives(&self, accident: Accident) -> bool {
        let may_replace_rw_disk =
            matches!(accident, Accident::RolledBackRw | Accident::WipedRw | Accident::WipedFirstNode);
        let has_other_writers = self.has(Feature::Retention) || self.has(Feature::IdleShards);
        !(may_replace_rw_disk && has_other_writers && self.features.commit == CommitMode::Local)
    }
}

impl Testbed for Cluster {
    const LEASE: Duration = super::LEASE;

    fn commit(&self) -> CommitMode {
        self.features.commit
    }

    fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    fn name(&self, node: usize) -> String {
        format!("{}{node}", self.site.name_prefix)
    }

    fn client(&self) -> Client {
        Client::of(Options {
            nodes: self.nodes.iter().map(|node| node.address().to_owned()).collect(),
            deadline: Duration::from_secs(5),
            read_from: ReadFrom::Replicas,
            forward_to_rw: true,
            ..Options::default()
        })
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.chance
    }

    fn log(&mut self, step: String) {
        info!(step, "accident step");
    }

    fn record(&mut self, promotion: &Promotion, result: &Result<Promoted, PromotionError>) {
        info!(?promotion, ?result, "promotion finished");
        self.outcome.promotions += u32::from(result.is_ok());
    }

    fn start(&mut self, node: usize) {
        self.spawn(node);
    }

    fn kill(&mut self, node: usize) {
        kernel::kill(self.processes[node]);
    }

    fn freeze(&mut self, node: usize) {
        kernel::set_paused(self.processes[node], true);
    }

    fn snapshot(&mut self, node: usize) -> io::Result<()> {
        let copy = if self.chance.u32(..4) == 0 { copy_all } else { snapshot_all };
        kernel::outside(|| copy(&self.site.disk(node), Path::new(SNAPSHOT)))
    }

    fn set_disk(&mut self, node: usize, disk: Disk) -> io::Result<()> {
        self.outcome.wrong.extend(self.wrongly_quarantined(node));
        kernel::replace_disk(self.site.host(node), (disk == Disk::Snapshot).then_some(Path::new(SNAPSHOT)))
    }

    async fn add_spare(&mut self) -> usize {
        self.nodes.push(Node::elsewhere(&self.site.address(NODES)));
        NODES
    }

    fn make_spare_non_voter(&mut self) -> bool {
        self.spare_is_voter = false;
        true
    }

    fn remove_spare(&mut self) {
        self.spare_is_voter = true;
        self.nodes.truncate(NODES);
    }

    async fn recover(&mut self, recovery: Recovery) -> Result<usize, String> {
        self.heal_until_stable(recovery).await
    }
}

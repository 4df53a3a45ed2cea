//! Lets the shared operator accidents and the fault engine run on a simulated cluster.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use fastrand::Rng;
use headwater_client::{Client, Options, Promoted, Promotion, PromotionError, ReadFrom};
use headwater_harness::accidents::{Disk, Recovery, Testbed};
use headwater_harness::cluster::Node;
use headwater_harness::files::{copy_all, snapshot_all};
use headwater_harness::health::Unhealthy;
use headwater_harness::{FaultTestbed, Link, heal_until_stable};
use headwater_protocol::CommitMode;
use tracing::info;

use super::{Cluster, NODES, NODES_MAX};
use crate::kernel::{self, Faults, ProcessState};
use crate::simulate::features::Feature;

/// Holds a snapshot until it becomes a host's disk.
const SNAPSHOT: &str = "snapshot";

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
        info!(step, "test step");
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
        heal_until_stable(self, recovery).await
    }
}

impl FaultTestbed for Cluster {
    /// A drill may lack the etcd of its original.
    fn has_elections(&self) -> bool {
        self.etcd.is_some() || self.has(Feature::ElectionTimeout)
    }

    fn break_link(&mut self, from: usize, to: usize, link: Link) {
        kernel::set_link(self.site.host(from), self.site.host(to), link);
    }

    fn break_etcd_link(&mut self, node: usize, link: Link) {
        kernel::set_link(self.site.host(node), self.site.etcd_host, link);
        kernel::set_link(self.site.etcd_host, self.site.host(node), link);
    }

    fn repair(&mut self) {
        for node in 0..NODES {
            self.set_disk_faults(node, Faults::default());
            kernel::kill_at_file_operation(self.site.host(node), None);
        }
        self.processes[..self.nodes.len()].iter().for_each(|process| kernel::set_paused(*process, false));
        kernel::repair_links();
        self.etcd.iter().for_each(|etcd| kernel::set_paused(*etcd, false));
    }

    fn supervised_nodes(&self) -> Vec<usize> {
        let is_supervised = |node: &usize| {
            kernel::state(self.processes[*node]) == ProcessState::Running && !self.disks[*node].is_full
        };
        (0..NODES).filter(is_supervised).collect()
    }

    fn supervise(&mut self, node: usize) -> Result<(), String> {
        match kernel::state(self.processes[node]) {
            ProcessState::Running | ProcessState::Paused => {}
            ProcessState::Ended(Some(code)) if !self.may_end[node] => {
                let why = self.errors[node].get().map_or("no error was reported", |why| why);
                return Err(format!("node {node} exited unexpectedly with code {code}: {why}"));
            }
            ProcessState::Ended(_) => self.spawn(node),
        }
        Ok(())
    }

    async fn promote_as_operator(&mut self) {
        self.promote(false);
        self.end_promotions().await;
    }

    async fn record_recovery(&mut self, _rw: usize, _began: Instant, _last_problem: Option<Unhealthy>) {
        info!("cluster recovered");
        self.may_end = [false; NODES_MAX];
        self.evidence = Default::default();
        while let Some(promoted) = self.promotions.try_join_next() {
            self.count_promotion(promoted);
        }
    }
}

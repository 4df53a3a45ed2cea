//! Lets the shared operator accidents and the fault engine run on real processes.

use std::io;
use std::time::{Duration, Instant};

use fastrand::Rng;
use headwater_client::{Client, Promoted, Promotion, PromotionError};
use headwater_harness::accidents::{Disk, Recovery, Testbed};
use headwater_harness::cluster::Node;
use headwater_harness::health::Unhealthy;
use headwater_harness::proxy::Mode;
use headwater_harness::{FaultTestbed, Link, heal};
use headwater_protocol::CommitMode;

use super::{Chaos, cluster};

impl Testbed for Chaos {
    const LEASE: Duration = cluster::LEASE;

    fn commit(&self) -> CommitMode {
        self.commit
    }

    fn nodes(&self) -> &[Node] {
        &self.cluster.nodes
    }

    fn name(&self, node: usize) -> String {
        self.cluster.nodes[node].name().to_owned()
    }

    fn client(&self) -> Client {
        self.cluster.client()
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn log(&mut self, step: String) {
        self.say(format!("   {step}"));
    }

    fn record(&mut self, promotion: &Promotion, result: &Result<Promoted, PromotionError>) {
        match result {
            Ok(promoted) => {
                self.log(format!("{} is the RW of epoch {}", promoted.name, promoted.epoch));
                self.epochs.insert(promoted.epoch);
                self.report.switchovers += u64::from(promotion.in_order);
                self.report.promotions += u64::from(!promotion.in_order);
            }
            Err(error) => {
                self.log(format!("refused: {error}"));
                self.report.promotions_refused += 1;
            }
        }
    }

    fn start(&mut self, node: usize) {
        if node == 0 && !self.cluster.nodes[node].data_dir().exists() {
            self.cluster.spawn_first_with_peers();
        } else {
            self.cluster.spawn(node);
        }
    }

    fn kill(&mut self, node: usize) {
        self.cluster.kill(node);
    }

    fn freeze(&mut self, node: usize) {
        self.cluster.pause(node);
    }

    fn snapshot(&mut self, node: usize) -> io::Result<()> {
        self.cluster.snapshot(node)
    }

    fn set_disk(&mut self, node: usize, disk: Disk) -> io::Result<()> {
        self.count_rebuilds(node);
        self.cluster.set_disk(node, disk)
    }

    async fn add_spare(&mut self) -> usize {
        self.cluster.add(if self.rng.bool() { "shm" } else { "tcp" }).await
    }

    fn make_spare_non_voter(&mut self) -> bool {
        self.cluster.nodes.last_mut().map(|spare| spare.set("voter", "off")).is_some()
    }

    fn remove_spare(&mut self) {
        self.cluster.remove_last();
    }

    async fn recover(&mut self, recovery: Recovery) -> Result<usize, String> {
        heal(self, recovery).await
    }
}

impl FaultTestbed for Chaos {
    fn has_elections(&self) -> bool {
        self.report.has_elections()
    }

    fn break_link(&mut self, from: usize, to: usize, link: Link) {
        self.cluster.block(from, to, link.outgoing_block());
        if let Some(block) = link.incoming_block() {
            self.cluster.block(to, from, block);
        }
    }

    fn break_etcd_link(&mut self, node: usize, link: Link) {
        let mode = if link == Link::RefusesConnections { Mode::Cut } else { Mode::Held };
        self.cluster.set_etcd_network(node, mode);
    }

    fn repair(&mut self) {
        self.cluster.restore();
        self.report_unexpected_exits();
    }

    /// No fault of chaos allows a node to exit, so it has no supervisor.
    fn supervised_nodes(&self) -> Vec<usize> {
        Vec::new()
    }

    fn supervise(&mut self, _node: usize) -> Result<(), String> {
        Ok(())
    }

    async fn promote_as_operator(&mut self) {
        self.promote(&Promotion::default()).await;
    }

    async fn record_recovery(&mut self, rw: usize, began: Instant, last_problem: Option<Unhealthy>) {
        let ms = began.elapsed().as_millis();
        let problem = last_problem.map(|why| format!(" (last problem: {why})")).unwrap_or_default();
        self.log(format!("recovered after {ms} ms{problem}: {} is the RW", self.name(rw)));
        self.healed_at = Instant::now();
        self.count_elections(rw).await;
    }
}

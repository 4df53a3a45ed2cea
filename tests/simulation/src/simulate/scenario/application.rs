//! An application with an embedded replica. Its faults last for a whole turn of the cluster's faults.

use std::time::Duration;

use fastrand::Rng;
use headwater_embedded::{Choice, Consistency, Options, ReplicaOptions, ShardName};
use headwater_harness::application::{resume_with_reads, until_local};
use headwater_harness::cluster::Node;
use headwater_harness::history::{Client, Connection};
use headwater_harness::load::Load;
use tracing::info;

use super::faults::cut;
use super::site::Site;
use super::{APPLICATION, Cluster, NODES, PATIENCE};
use crate::kernel;
use crate::simulate::features::Feature;

/// The freezes that last for one write, before the one that lasts for the turn.
const SHORT_FREEZES: usize = 8;
/// Each link's name in reports, its transport, and whether it has a read lease.
const LINKS: [(&str, Choice, bool); 3] =
    [("lease", Choice::Tcp, true), ("shm", Choice::Shm, false), ("tcp", Choice::Tcp, false)];

pub(super) struct Application {
    node: Node,
    keep: ReplicaOptions,
    process: usize,
    /// Selects the next fault. They rotate, so a few seeds cover each one on each link.
    turn: u64,
    is_killed: bool,
    /// While it is frozen: a connection that it has accepted.
    frozen: Option<Connection>,
    /// The process's local reads at the last sample.
    sampled: u64,
}

impl Cluster {
    /// Starts the seed's application, if it has one, and adds its readers to `load`.
    pub(super) async fn start_application(&mut self, load: &mut Load) -> Result<(), String> {
        let seed = self.outcome.seed;
        if !self.has(Feature::Embedded) {
            return Ok(());
        }
        let (name, transport, read_lease) = LINKS[seed as usize % LINKS.len()];
        let mut keep = ReplicaOptions::default();
        (keep.name, keep.transport, keep.read_lease) = (name.into(), transport, read_lease);
        keep.rdma = "off".into();
        keep.newest = (Rng::with_seed(seed).u32(..3) == 0).then_some(6);
        let mut node = Node::elsewhere(&format!("{}:7600", kernel::address_of(APPLICATION)));
        load.application_readers(node.record_in(load.history()), seed);
        let process = spawn(&self.site, &node, &keep);
        let turn = seed / LINKS.len() as u64;
        self.application =
            Some(Application { node, keep, process, turn, is_killed: false, frozen: None, sampled: 0 });
        self.recover_application(load).await
    }

    pub(super) fn stop_application(&mut self) {
        if let Some(application) = self.application.take() {
            kernel::kill(application.process);
        }
    }

    /// Injects the application's next fault, and checks that writes continue.
    pub(super) async fn disturb_application(&mut self, load: &Load, rw: usize) {
        let Some(application) = &mut self.application else { return };
        application.turn += 1;
        let (writer, reader) = (self.nodes[rw].client(PATIENCE).await, application.node.connect().await);
        let fault = match application.turn % 4 {
            0 => {
                kernel::kill(application.process);
                application.is_killed = true;
                "killed"
            }
            1 => {
                for _ in 0..SHORT_FREEZES {
                    kernel::set_paused(application.process, true);
                    read_after_write(&writer, &reader, application.process).await;
                }
                application.frozen = Some(reader);
                kernel::set_paused(application.process, true);
                "frozen"
            }
            2 => {
                cut(APPLICATION, self.site.host(rw));
                read_after_write(&writer, &reader, application.process).await;
                "cut"
            }
            // It keeps its link to the RW, even if the other nodes lose theirs.
            _ => return,
        };
        info!(fault, "injecting a fault into the application");
        *self.outcome.faults.entry(format!("embedded-{}-{fault}", application.keep.name)).or_default() += 1;
        load.writes(10).await;
    }

    /// Switches over, unless the seed's faults have already made the application follow another RW.
    pub(super) async fn check_application_follows(&mut self, load: &Load) -> Result<(), String> {
        if self.application.is_none() || self.outcome.promotions + self.outcome.failovers > 0 {
            return Ok(());
        }
        self.promote(true);
        self.end_promotions().await;
        self.heal().await?;
        load.writes(10).await;
        self.recover_application(load).await
    }

    /// Restarts or resumes the application, and checks that it reads locally again.
    pub(super) async fn recover_application(&mut self, load: &Load) -> Result<(), String> {
        let Some(application) = &mut self.application else { return Ok(()) };
        if let Some(connection) = application.frozen.take() {
            resume_with_reads(&connection, load, || kernel::set_paused(application.process, false)).await;
        }
        if std::mem::take(&mut application.is_killed) {
            application.process = spawn(&self.site, &application.node, &application.keep);
            application.sampled = 0;
        }
        let status = until_local(&application.node, load).await?;
        let link =
            if application.keep.read_lease && !status.holds_lease { "tcp" } else { &application.keep.name };
        *self.outcome.embedded_reads.entry(link.into()).or_default() +=
            status.local_reads - application.sampled;
        application.sampled = status.local_reads;
        Ok(())
    }
}

/// Reads right after a write that the replica has missed, while its epoch lease may still be valid. Resumes `process`
/// once the read is waiting for it. Either call may fail; the history checks every response.
async fn read_after_write(writer: &Client, reader: &Connection, process: usize) {
    let shard = ShardName::new("embedded").expect("the name is valid");
    let _ = writer.append(&shard, kernel::now().to_string().into()).await;
    let resume = async {
        tokio::time::sleep(Duration::from_millis(2)).await;
        kernel::set_paused(process, false);
    };
    let _ = tokio::join!(reader.head(&shard, Consistency::Strong, PATIENCE), resume);
}

fn spawn(site: &Site, node: &Node, keep: &ReplicaOptions) -> usize {
    let (listen, keep) = (node.address().to_owned(), keep.clone());
    let options =
        Options { nodes: (0..NODES).map(|node| site.address(node)).collect(), ..Options::default() };
    kernel::start(APPLICATION, move || headwater_tests::application::run(&listen, options, keep, || {}))
}

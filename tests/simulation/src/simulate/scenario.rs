//! One seed's cluster, workload, injected faults and checks.

mod accidents;
mod application;
mod availability;
mod catch_up;
mod cluster_rollback;
mod damage;
mod doubt;
mod eviction;
mod faults;
mod format_upgrade;
mod idle;
mod reuse;
mod workload;
mod liveness;
mod procedures;
mod read_leases;
mod resize;
mod retention;
mod settings;
mod shared_storage;
mod silent_rw;
mod site;
mod stopped_clock;
mod testbed;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fastrand::Rng;
use headwater_client::Promotion;
use headwater_harness::accidents::{Recovery, Testbed};
use headwater_harness::cluster::{LeaseReadTally, Node, eventually};
use headwater_harness::history::History;
use headwater_harness::load::Load;
use headwater_harness::snapshot::Snapshot;
use headwater_harness::{FaultTestbed, audited_contents, contents, heal, heal_until_stable, health};
use headwater_protocol::Consistency;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_server::{Program, run_with};
use tokio::task::{JoinError, JoinSet};
use tracing::info;

use self::application::Application;
use self::doubt::Evidence;
pub(super) use self::faults::Fault;
use self::read_leases::ReadLeases;
use self::site::Site;
use super::features::{Feature, Features};
use super::outcome::Outcome;
use super::{Plan, etcd};
use crate::kernel::{self, Faults};

/// The number of nodes. Each has its own host, and the clients share another.
const NODES: usize = 3;
/// The permanent nodes and one clone.
const NODES_MAX: usize = NODES + 1;
/// The clients' host.
const CLIENTS: usize = 0;
/// The host of the application with an embedded replica.
const APPLICATION: usize = 1;
/// The number of shards that the clients write.
const SHARDS: usize = 3;
/// The timeout of requests to a cluster without faults.
const PATIENCE: Duration = Duration::from_secs(60);
/// The duration of the epoch lease.
const LEASE: Duration = Duration::from_millis(100);

/// Short, because simulated time costs CPU time.
const ETCD_TTL: Duration = Duration::from_secs(2);
/// The slower cases of an election take five timeouts, which is as long as they take with etcd.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(400);

struct Cluster {
    chance: Rng,
    features: Features,
    site: Site,
    /// The faults that turns draw from; all of them if it is empty.
    named_faults: Vec<Fault>,
    nodes: Vec<Node>,
    /// The transport that each node uses while it is an RO.
    transports: [&'static str; NODES],
    read_leases: ReadLeases,
    lease_reads: LeaseReadTally,
    application: Option<Application>,
    /// Whether the process that starts next creates the cluster.
    is_bootstrapping: bool,
    evidence: [Evidence; NODES_MAX],
    spare_is_voter: bool,
    /// The archive's directories of a branch that was rolled back.
    abandoned: Vec<PathBuf>,
    /// Each node's current process.
    processes: Vec<usize>,
    /// The error with which each of those processes ended, if it reported one.
    errors: Vec<Arc<OnceLock<String>>>,
    /// The injected faults of each node's disk.
    disks: [Faults; NODES_MAX],
    /// Whether each node is allowed to exit, because of a disk fault.
    may_end: [bool; NODES_MAX],
    /// The process of etcd, if the cluster uses it.
    etcd: Option<usize>,
    /// An RW that has served without the leader key has it again by then. Its status does not show that.
    key_restored_at: Instant,
    promotions: JoinSet<bool>,
    outcome: Outcome,
}

/// Runs the scenario of one seed.
pub(super) async fn run(seed: u64, features: Features, plan: &Plan) -> Outcome {
    let history: Arc<History> = Arc::default();
    let site = Site::original(&features);
    let mut cluster = Cluster::new(seed, features, site, &history);
    cluster.named_faults.clone_from(&plan.faults);
    if cluster.has(Feature::Eviction) {
        history.expect_eviction();
    }
    let load = Load::new(history.clone(), SHARDS);
    let run_result = cluster.run_workload(load, plan).await;
    let (counts, violations) = history.check();
    cluster.check_quarantines();
    let wrong = &mut cluster.outcome.wrong;
    wrong.extend(violations.first().map(|first| history.case(first).to_string()));
    let (atomic, violations) = history.check_atomic();
    wrong.extend(violations.iter().take(3).map(ToString::to_string));
    if run_result.is_ok() && atomic.unsettled > 0 {
        wrong.push(format!("the outcome of a write stayed unknown: {atomic:?}"));
    }
    wrong.extend(run_result.err());
    (cluster.outcome.committed, cluster.outcome.strong_reads) = (counts.committed, counts.strong_reads);
    let atomic = serde_json::to_value(atomic).and_then(serde_json::from_value);
    cluster.outcome.faults.insert("killed-between-file-operations".into(), kernel::file_operation_kills());
    cluster.outcome.atomic = atomic.expect("all counts are numbers");
    cluster.outcome
}

impl Cluster {
    fn new(seed: u64, features: Features, site: Site, history: &Arc<History>) -> Cluster {
        let mut chance = Rng::with_seed(seed ^ 0x5eed);
        let outcome = Outcome {
            seed,
            commit: features.commit.to_string(),
            features: features.iter().map(|feature| feature.to_string()).collect(),
            ..Outcome::default()
        };
        let read_leases = if features.has(Feature::ReadLeases) {
            ReadLeases::draw(&mut chance)
        } else {
            ReadLeases::default()
        };
        // No partition breaks a shared memory link.
        let is_all_tcp = features.has_elections() && chance.u32(..4) > 0;
        let transports = read_leases
            .requested
            .map(|holds| if chance.bool() || holds || is_all_tcp { "tcp" } else { "shm" });
        Cluster {
            chance,
            features,
            nodes: nodes_at(&site, history),
            site,
            named_faults: Vec::new(),
            transports,
            read_leases,
            lease_reads: LeaseReadTally::default(),
            application: None,
            is_bootstrapping: false,
            evidence: Default::default(),
            spare_is_voter: true,
            abandoned: Vec::new(),
            processes: vec![0; NODES_MAX],
            errors: vec![Arc::default(); NODES_MAX],
            disks: [Faults::default(); NODES_MAX],
            may_end: [false; NODES_MAX],
            etcd: None,
            key_restored_at: Instant::now(),
            promotions: JoinSet::new(),
            outcome,
        }
    }

    async fn run_workload(&mut self, mut load: Load, plan: &Plan) -> Result<(), String> {
        if self.has(Feature::Etcd) {
            self.start_etcd();
        }
        if self.has(Feature::Archive) {
            std::fs::create_dir(shared_storage::ARCHIVE).expect("cannot create a directory");
        }
        // With elections, faults last for several seconds, so the clients pause for longer.
        let slowdown = if self.has_elections() { 5 } else { 1 };
        let ms = |ms| Duration::from_millis(ms) * slowdown;
        if self.has(Feature::FormatUpgrade) {
            format_upgrade::record_old_entries(load.history()).await;
        }
        for node in 0..NODES {
            self.is_bootstrapping = node == 0;
            self.spawn(node);
        }
        self.heal().await?;
        if self.has(Feature::AutoMode) {
            self.until_auto_mode().await?;
        }
        if self.has(Feature::ClusterRollback) {
            self.roll_back_cluster().await?;
        } else {
            self.check_write_pause().await?;
        }
        // The pace decides whether writes are mostly batched or commit one by one.
        load.pace(ms([1, 5, 20][self.chance.usize(..3)]));
        let nodes: Vec<&Node> = self.nodes.iter().collect();
        for bytes in [60, 300, 1500, 4000] {
            load.writer_of(&nodes, bytes).await;
        }
        load.pace(ms(20));
        load.slow_reads_during_outages(10);
        for node in &self.nodes {
            load.reader(node).await;
            load.reader_of(node, Consistency::Eventual).await;
        }
        if self.has(Feature::Offload) {
            load.slow_shard(&nodes).await;
        }
        load.pace(ms(40));
        load.atomic_clients(&nodes, self.outcome.seed).await;
        if self.has(Feature::Quota) {
            load.quota_filler(&nodes, self.outcome.seed).await;
            // Faults could otherwise keep a short run from ever reaching the quota.
            let refused = async || (load.history().atomic_counts().over_quota > 0).then_some(());
            eventually("the memory quota refuses a commit", refused).await;
        }
        if self.has(Feature::Views) {
            load.view_reader(&nodes, self.outcome.seed, |_| None).await;
        }
        self.start_application(&mut load).await?;
        let retention = self.has(Feature::Retention).then(|| retention::start(self.client()));
        let idle = if self.has(Feature::IdleShards) {
            Some(self.start_idle_shards(self.client()).await?)
        } else {
            None
        };
        let reuse = self.has(Feature::NameReuse).then(|| reuse::start(self.client()));
        let run_result = self.inject_faults(&load, plan).await;
        let has_commits = load.history().atomic_counts().committed > 0;
        let history = load.stop().await;
        run_result?;
        let counts = history.atomic_counts();
        if has_commits && counts.feed_changes == 0 {
            return Err(format!("the feeds delivered nothing: {counts:?}"));
        }
        heal_until_stable(self, Recovery::PATIENT).await?;
        if let Some(workload) = reuse {
            self.outcome.reused_names = workload.finish().await?;
        }
        if let Some(workload) = idle {
            workload.finish().await?;
        }
        let retained = match retention {
            Some(workload) => workload.finish().await?,
            None => retention::Model::default(),
        };
        self.outcome.retention_removed = retained.removed_during_faults;
        if self.has(Feature::Offload) {
            self.check_shared_storage().await?;
        }
        if self.has(Feature::ClusterRollback) {
            self.check_branch().await?;
        }
        let contents = self.verify(&history).await?;
        retained.verify(&contents)?;
        if self.has(Feature::FormatUpgrade) {
            format_upgrade::check_old_entries(&contents)?;
            self.count("format-upgrade");
        }
        self.check_history_files().await?;
        self.check_format().await?;
        self.follow_procedures(&history).await
    }

    /// Alternates between turns of faults and accidents.
    async fn inject_faults(&mut self, load: &Load, plan: &Plan) -> Result<(), String> {
        for turn in 0..plan.turns.max(plan.accidents) {
            self.rest(0..200).await;
            self.sample_lease_reads().await;
            if self.has(Feature::Archive) && turn % 3 == 2 {
                self.prune().await?;
            }
            if turn < plan.turns {
                self.disturb(load).await?;
                load.writes(10).await;
                self.recover_application(load).await?;
            }
            if self.has(Feature::Damage) {
                self.damage_nodes(load).await?;
                if self.has(Feature::Archive) {
                    self.damage_archive().await?;
                }
                load.writes(10).await;
                self.recover_application(load).await?;
            }
            if turn < plan.accidents {
                self.inject_accident(load, turn == 0).await?;
                load.writes(10).await;
                if self.has(Feature::AutoMode) {
                    self.resize(load).await.map_err(|why| format!("resize: {why}"))?;
                }
                self.recover_application(load).await?;
            }
        }
        self.check_wait_for_silent_rw(load).await?;
        if self.has(Feature::StoppedClock) {
            self.check_stopped_clock(load).await.map_err(|why| format!("stopped clock: {why}"))?;
        }
        self.check_application_follows(load).await?;
        // The clients need an RW to settle their last writes.
        self.sample_lease_reads().await;
        self.end_promotions().await;
        self.heal().await.map(drop)
    }

    fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    /// Counts a fault or a procedure for the report.
    fn count(&mut self, name: &str) {
        *self.outcome.faults.entry(name.into()).or_default() += 1;
    }

    fn spawn(&mut self, node: usize) {
        // Node 0 bootstrapped the cluster. It always restarts as `rw-node`, whatever its current role.
        let program = if node == 0 { Program::Rw } else { Program::Ro };
        let args = self.arguments(node);
        self.evidence[node].collect(&self.site.data_dir(node));
        self.may_end[node] = self.disks[node].is_full || self.disks[node].fails_to_flush;
        let error: Arc<OnceLock<String>> = Arc::default();
        self.errors[node] = error.clone();
        let has_old_log = self.is_bootstrapping && self.has(Feature::FormatUpgrade);
        let data_dir = self.site.data_dir(node);
        self.processes[node] = kernel::start(self.site.host(node), move || {
            if has_old_log {
                format_upgrade::write_format_1_log(&data_dir);
            }
            if let Err(why) = run_with(program, args) {
                info!(%why, "node exited");
                let _ = error.set(why);
            }
        });
    }

    /// Starts an empty etcd, in place of the running one.
    fn start_etcd(&mut self) {
        self.etcd.inspect(|etcd| kernel::kill(*etcd));
        let incarnation = self.etcd.map_or(0, |etcd| etcd as i64);
        let address = self.site.etcd_address();
        self.etcd = Some(kernel::start(self.site.etcd_host, move || etcd::serve(address, incarnation)));
    }

    /// Starts a promotion in the background. `in_order` requests a switchover.
    fn promote(&mut self, in_order: bool) {
        let client = self.client();
        self.promotions.spawn(async move {
            let promoted = client.promote(&Promotion { in_order, ..Promotion::default() }).await;
            info!(?promoted, "promotion finished");
            promoted.is_ok()
        });
    }

    /// Waits until no promotion is under way.
    async fn end_promotions(&mut self) {
        while let Some(promoted) = self.promotions.join_next().await {
            self.count_promotion(promoted);
        }
    }

    fn count_promotion(&mut self, promoted: Result<bool, JoinError>) {
        self.outcome.promotions += u32::from(promoted.expect("a promotion does not panic"));
    }

    async fn status(&self, node: usize) -> Option<NodeStatus> {
        health::status(&self.nodes[node]).await.ok()
    }

    async fn rw(&self) -> Option<usize> {
        for node in 0..NODES {
            if self.status(node).await.is_some_and(|status| status.role == Role::Rw) {
                return Some(node);
            }
        }
        None
    }

    /// Ends all faults, and waits until the cluster is healthy. Returns the RW.
    async fn heal(&mut self) -> Result<usize, String> {
        heal(self, Recovery::PATIENT).await
    }

    /// All shards of a node, by strong reads.
    async fn contents(&self, node: usize) -> Result<Snapshot, String> {
        contents(&self.nodes[node]).await
    }

    /// Checks that every node has all the data, and returns it. The writers must have stopped.
    async fn verify(&mut self, history: &Arc<History>) -> Result<Snapshot, String> {
        let mut all = audited_contents(&self.nodes).await?;
        for (node, held) in all.iter().enumerate() {
            if *held != all[0] {
                self.outcome.wrong.push(format!("the contents of node {node} differ from those of node 0"));
            }
        }
        self.outcome
            .wrong
            .extend(history.lost_writes(&all[0]).into_iter().take(5).map(|lost| format!("lost: {lost}")));
        Ok(all.swap_remove(0))
    }
}

/// The permanent nodes, whose clients record their calls in `history`.
fn nodes_at(site: &Site, history: &Arc<History>) -> Vec<Node> {
    let mut nodes = Vec::from_iter((0..NODES).map(|node| Node::elsewhere(&site.address(node))));
    for node in &mut nodes {
        node.record_in(history);
    }
    nodes
}

//! One seed's cluster, workload, injected faults and checks.

mod accidents;
mod application;
mod cluster_rollback;
mod damage;
mod eviction;
mod faults;
mod format_upgrade;
mod idle;
mod reuse;
mod workload;
mod liveness;
mod read_leases;
mod retention;
mod shared_storage;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fastrand::Rng;
use headwater_client::{Connection, Promotion};
use headwater_harness::accidents::{Recovery, Testbed};
use headwater_harness::cluster::{LeaseReadTally, Node, eventually};
use headwater_harness::health::{self, Unhealthy};
use headwater_harness::history::History;
use headwater_harness::load::Load;
use headwater_harness::load::atomic::audit;
use headwater_harness::snapshot::{Snapshot, snapshot};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{CommitMode, Consistency};
use headwater_server::{Program, run_with};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinError, JoinSet};
use tracing::info;

use self::application::Application;
use self::read_leases::ReadLeases;
use super::{Plan, etcd};
use crate::kernel::{self, Faults, ProcessState};

/// The number of nodes. Each has its own host, and the clients share another.
const NODES: usize = 3;
/// The permanent nodes and one clone.
pub(crate) const NODES_MAX: usize = NODES + 1;
/// The clients' host.
const CLIENTS: usize = 0;
/// The host of etcd.
const ETCD: usize = NODES_MAX + 1;
/// The number of shards that the clients write.
const SHARDS: usize = 3;
/// The timeout for a cluster without faults to become healthy, and for reading a node's contents.
const PATIENCE: Duration = Duration::from_secs(60);
/// The duration of the epoch lease.
const LEASE: Duration = Duration::from_millis(100);

/// Short, because simulated time costs CPU time.
const ETCD_TTL: Duration = Duration::from_secs(2);

/// Seeds that end in these digits use etcd.
const ETCD_DIGITS: [u64; 4] = [0, 3, 5, 8];
/// One seed in this many has a memory quota, and a client that keeps filling it.
const SEEDS_PER_QUOTA: u64 = 7;
/// Above what the other clients keep.
const MEMORY_QUOTA: &str = "768KiB";

/// The result of one seed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) seed: u64,
    pub(crate) commit: String,
    pub(crate) faults: BTreeMap<String, u32>,
    pub(crate) committed: usize,
    pub(crate) strong_reads: usize,
    /// The counts of the atomic workload, by name.
    pub(crate) atomic: BTreeMap<String, u64>,
    /// A lower bound on the strong reads served under a read lease.
    pub(crate) lease_reads: u64,
    /// A lower bound on the reads that the embedded replica served itself, by its link when they were counted.
    pub(crate) embedded_reads: BTreeMap<String, u64>,
    /// How long a failed lease holder paused writes, by fault. Empty unless the seed measures it.
    pub(crate) write_pause_ms: BTreeMap<String, u64>,
    /// A lower bound on the bytes that nodes read from history files.
    pub(crate) cold_bytes: u64,
    /// The idle shards of all nodes at the end.
    pub(crate) idle_shards: u64,
    /// How often a name was reused after its tombstone had expired.
    pub(crate) reused_names: u64,
    /// The bytes of offloaded history files that the nodes read for one final scan each.
    pub(crate) archive_read_bytes: u64,
    /// The entries that retention removed while faults were being injected.
    pub(crate) retention_removed: u64,
    pub(crate) promotions: u32,
    /// The turns after which another node was the RW, without an operator's command.
    pub(crate) failovers: u32,
    /// The turns in which writes had to resume while the faults lasted.
    pub(crate) liveness_checks: u32,
    /// With etcd: the longest time without an acknowledged write after a single fault of the RW, by fault.
    pub(crate) outage_ms: BTreeMap<String, u64>,
    /// The violations that were found. Empty if the seed passed.
    pub(crate) wrong: Vec<String>,
    /// The simulated duration.
    pub(crate) seconds: f64,
    pub(crate) calls: u64,
    /// The same for every run of the seed.
    pub(crate) digest: String,
}

struct Cluster {
    chance: Rng,
    commit: CommitMode,
    nodes: Vec<Node>,
    /// The transport that each node uses while it is an RO.
    transports: [&'static str; NODES],
    read_leases: ReadLeases,
    lease_reads: LeaseReadTally,
    application: Option<Application>,
    has_retention: bool,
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
pub(super) async fn run(seed: u64, plan: Plan) -> Outcome {
    let history: Arc<History> = Arc::default();
    let mut cluster = Cluster::new(seed, &history);
    if cluster.evicts() {
        history.expect_eviction();
    }
    let load = Load::new(history.clone(), SHARDS);
    let run_result = cluster.run_workload(load, plan).await;
    let (counts, violations) = history.check();
    let quarantined = Vec::from_iter((0..NODES_MAX).flat_map(|node| cluster.wrongly_quarantined(node)));
    let wrong = &mut cluster.outcome.wrong;
    wrong.extend(violations.first().map(|first| history.case(first).to_string()));
    let (atomic, violations) = history.check_atomic();
    wrong.extend(violations.iter().take(3).map(ToString::to_string));
    if run_result.is_ok() && atomic.unsettled > 0 {
        wrong.push(format!("the outcome of a write stayed unknown: {atomic:?}"));
    }
    wrong.extend(run_result.err());
    wrong.extend(quarantined);
    (cluster.outcome.committed, cluster.outcome.strong_reads) = (counts.committed, counts.strong_reads);
    let atomic = serde_json::to_value(atomic).and_then(serde_json::from_value);
    cluster.outcome.faults.insert("killed-between-file-operations".into(), kernel::file_operation_kills());
    cluster.outcome.atomic = atomic.expect("all counts are numbers");
    cluster.outcome
}

impl Cluster {
    fn new(seed: u64, history: &Arc<History>) -> Cluster {
        let mut chance = Rng::with_seed(seed ^ 0x5eed);
        let ros = chance.u8(1..NODES as u8);
        let modes = [
            CommitMode::Local,
            CommitMode::Received(ros),
            CommitMode::Flushed(ros),
            CommitMode::Applied(ros),
        ];
        // With `local`, an automatic failover may lose writes.
        let commit = modes[chance.usize(usize::from(uses_etcd(seed))..modes.len())];
        let commit = damage::commit_mode(seed, commit, &mut chance);
        let outcome = Outcome {
            seed,
            commit: commit.to_string(),
            faults: BTreeMap::new(),
            committed: 0,
            strong_reads: 0,
            atomic: BTreeMap::new(),
            lease_reads: 0,
            embedded_reads: BTreeMap::new(),
            write_pause_ms: BTreeMap::new(),
            cold_bytes: 0,
            idle_shards: 0,
            reused_names: 0,
            archive_read_bytes: 0,
            retention_removed: 0,
            promotions: 0,
            failovers: 0,
            liveness_checks: 0,
            outage_ms: BTreeMap::new(),
            wrong: Vec::new(),
            seconds: 0.0,
            calls: 0,
            digest: String::new(),
        };
        let mut nodes: Vec<Node> = (0..NODES).map(|node| Node::elsewhere(&address(node))).collect();
        for node in &mut nodes {
            node.record_in(history);
        }
        let read_leases = ReadLeases::draw(seed);
        // No partition breaks a shared memory link.
        let is_all_tcp = uses_etcd(seed) && chance.u32(..4) > 0;
        let transports = read_leases
            .requested
            .map(|holds| if chance.bool() || holds || is_all_tcp { "tcp" } else { "shm" });
        Cluster {
            chance,
            commit,
            nodes,
            transports,
            read_leases,
            lease_reads: LeaseReadTally::default(),
            application: None,
            has_retention: false,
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

    async fn run_workload(&mut self, mut load: Load, plan: Plan) -> Result<(), String> {
        let seed = self.outcome.seed;
        self.has_retention = self.uses_retention(plan);
        if uses_etcd(seed) {
            self.start_etcd();
        }
        if self.offloads() {
            std::fs::create_dir(shared_storage::ARCHIVE).expect("cannot create a directory");
        }
        // Faults last for several TTLs with etcd, so its clients pause for longer.
        let ms = |ms| Duration::from_millis(ms) * if uses_etcd(seed) { 5 } else { 1 };
        for node in 0..NODES {
            self.spawn(node);
        }
        self.heal().await?;
        if self.rolls_back() {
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
        if self.offloads() {
            load.slow_shard(&nodes).await;
        }
        load.pace(ms(40));
        load.atomic_clients(&nodes, self.outcome.seed).await;
        if self.has_quota() {
            load.quota_filler(&nodes, self.outcome.seed).await;
            // Faults could otherwise keep a short run from ever reaching the quota.
            let refused = async || (load.history().atomic_counts().over_quota > 0).then_some(());
            eventually("the memory quota refuses a commit", refused).await;
        }
        self.start_application(&mut load).await?;
        let mut upgrade = self.start_format_upgrade();
        let retention = self.has_retention.then(|| retention::start(self.client()));
        let idle =
            if self.has_idle_shards() { Some(self.start_idle_shards(self.client()).await?) } else { None };
        let reuse = self.reuses_names().then(|| reuse::start(self.client()));
        let run_result = self.inject_faults(&load, plan).await;
        let is_upgraded = upgrade.try_join_next().transpose().expect("the upgrade does not panic").is_some();
        drop(upgrade);
        let has_commits = load.history().atomic_counts().committed > 0;
        let history = load.stop().await;
        run_result?;
        let counts = history.atomic_counts();
        if (is_upgraded || !self.starts_in_older_format()) && has_commits && counts.feed_changes == 0 {
            return Err(format!("the feeds delivered nothing: {counts:?}"));
        }
        self.heal_until_stable().await?;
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
        if self.offloads() {
            self.check_shared_storage().await?;
        }
        if self.rolls_back() {
            self.check_branch().await?;
        }
        self.verify(&history, &retained).await?;
        self.check_history_files().await?;
        self.check_format(is_upgraded).await
    }

    /// Alternates between turns of faults and accidents.
    async fn inject_faults(&mut self, load: &Load, plan: Plan) -> Result<(), String> {
        for turn in 0..plan.turns.max(plan.accidents) {
            self.rest(0..200).await;
            self.sample_lease_reads().await;
            if self.offloads() && turn % 3 == 2 {
                self.prune().await?;
            }
            if turn < plan.turns {
                self.disturb(load).await?;
                load.writes(10).await;
                self.recover_application(load).await?;
            }
            if self.damages_files() {
                self.damage_nodes(load).await?;
                if self.offloads() {
                    self.damage_archive().await?;
                }
                load.writes(10).await;
                self.recover_application(load).await?;
            }
            if turn < plan.accidents {
                self.inject_accident(load, turn == 0).await?;
                load.writes(10).await;
                self.recover_application(load).await?;
            }
        }
        self.check_application_follows(load).await?;
        // The clients need an RW to settle their last writes.
        self.sample_lease_reads().await;
        self.end_promotions().await;
        self.heal().await.map(drop)
    }

    fn has_quota(&self) -> bool {
        self.outcome.seed.is_multiple_of(SEEDS_PER_QUOTA)
    }

    async fn rest(&mut self, ms: std::ops::Range<u64>) {
        let ms = self.chance.u64(ms);
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    fn spawn(&mut self, node: usize) {
        // Node 0 bootstrapped the cluster. It always restarts as `rw-node`, whatever its current role.
        let program = if node == 0 { Program::Rw } else { Program::Ro };
        let disk = kernel::disk(host(node));
        let mut args: Vec<OsString> = vec!["node".into()];
        let mut set = |flag: &str, value: String| args.extend([format!("--{flag}").into(), value.into()]);
        set("name", self.name(node));
        set("listen", address(node));
        set("pg-listen", "off".into());
        set("http-listen", "off".into());
        set("data-dir", disk.join("data").display().to_string());
        if program == Program::Ro {
            // Any other node works as the seed address, because an RO redirects to the RW.
            set("rw", address((node + 1) % NODES));
        } else {
            set("peers", (1..NODES).map(address).collect::<Vec<_>>().join(","));
        }
        if node == NODES && !self.spare_is_voter {
            set("voter", "off".into());
        }
        // A clone has the settings of node 0.
        let like = node % NODES;
        set("transport", self.transports[like].into());
        set("ring-bytes", "64KiB".into());
        set("entry-bytes-max", "8KiB".into());
        set("page-entries", "4".into());
        set("segment-bytes", "64KiB".into());
        set("checkpoint-bytes", "128KiB".into());
        set("log-keep-bytes", "256KiB".into());
        set("scrub-every", "2s".into());
        set("lease", format!("{}ms", LEASE.as_millis()));
        set("commit", self.commit.to_string());
        if self.etcd.is_some() {
            set("etcd", etcd_address().to_string());
            set("etcd-ttl", format!("{}s", ETCD_TTL.as_secs()));
        }
        if self.starts_in_older_format() && self.processes.iter().all(|process| *process == 0) {
            set("log-format-max", "2".into());
        }
        set("evict-above", self.evict_above(like).into());
        if self.offloads() {
            set("archive", shared_storage::ARCHIVE.into());
            set("archive-every", shared_storage::ARCHIVE_EVERY.into());
            set("offload-above", self.offload_above(like).into());
        }
        if self.has_quota() {
            set("memory-quota", MEMORY_QUOTA.into());
        } else if self.has_idle_shards() {
            set("memory-quota", idle::MEMORY_QUOTA.into());
            // The disk has 4 GiB, so it counts as nearly full: checkpoints and compaction are early (W12).
            set("disk-headroom", "4095MiB".into());
        }
        if self.outcome.seed >= application::FIRST_SEED {
            set("embedded-read-leases", "on".into());
        }
        if self.has_retention {
            set("retention-every", retention::EVERY.into());
        }
        if self.read_leases.requested[like] {
            set("read-lease", "on".into());
        }
        if let Some(duration) = self.read_leases.durations[like] {
            set("read-lease-duration", duration.into());
        }
        self.may_end[node] = self.disks[node].is_full || self.disks[node].fails_to_flush;
        let error: Arc<OnceLock<String>> = Arc::default();
        self.errors[node] = error.clone();
        self.processes[node] = kernel::start(host(node), move || {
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
        self.etcd = Some(kernel::start(ETCD, move || etcd::serve(etcd_address(), incarnation)));
    }

    fn start_ended(&mut self) -> Result<(), String> {
        (0..self.nodes.len()).try_for_each(|node| self.restart_if_ended(node))
    }

    /// Fails if the node had no reason to end.
    fn restart_if_ended(&mut self, node: usize) -> Result<(), String> {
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
        self.heal_with(Recovery::PATIENT).await
    }

    /// F17: without etcd, a restarted RW can take its role back from a healthy cluster. The final checks use single
    /// connections, which that switchover would close.
    async fn heal_until_stable(&mut self) -> Result<(), String> {
        /// Twice the interval at which that node checks whether it has caught up.
        const SWITCH_BACK_MAX: Duration = Duration::from_secs(1);
        self.heal().await?;
        if self.etcd.is_none() {
            tokio::time::sleep(SWITCH_BACK_MAX).await;
            self.heal().await?;
        }
        Ok(())
    }

    async fn heal_with(&mut self, recovery: Recovery) -> Result<usize, String> {
        self.repair();
        let recovery = if self.etcd.is_some() { Recovery::Unattended } else { recovery };
        let began = Instant::now();
        let mut asked = began;
        loop {
            // A node may still exit now, because of an earlier disk fault.
            self.start_ended()?;
            match health::check(&self.nodes).await {
                Ok(rw) => {
                    info!("cluster recovered");
                    self.may_end = [false; NODES_MAX];
                    while let Some(promoted) = self.promotions.try_join_next() {
                        self.count_promotion(promoted);
                    }
                    return Ok(rw);
                }
                Err(why) if began.elapsed() > PATIENCE => {
                    return Err(format!("the cluster did not recover within {PATIENCE:?}: {why}"));
                }
                Err(Unhealthy::NoRw(why)) if recovery.is_due(asked.elapsed()) => {
                    info!(%why, "the operator promotes a node");
                    self.promote(false);
                    self.end_promotions().await;
                    asked = Instant::now();
                }
                Err(_) => tokio::time::sleep(health::poll_interval(began.elapsed())).await,
            }
        }
    }

    /// Checks that every node has all the data. The writers must have stopped.
    async fn verify(&mut self, history: &Arc<History>, retained: &retention::Model) -> Result<(), String> {
        let mut all: Vec<Snapshot> = Vec::new();
        for node in &self.nodes {
            let gives = |error| format!("cannot read the contents of {}: {error}", node.address());
            audit(node).await.map_err(gives)?;
            let connection = Connection::open(node.address(), PATIENCE).await.map_err(gives)?;
            let connection = history.connection(connection, node.address());
            all.push(snapshot(&connection, Consistency::Strong, PATIENCE).await.map_err(gives)?);
        }
        for (node, held) in all.iter().enumerate() {
            if *held != all[0] {
                self.outcome.wrong.push(format!("the contents of node {node} differ from those of node 0"));
            }
        }
        self.outcome
            .wrong
            .extend(history.lost_writes(&all[0]).into_iter().take(5).map(|lost| format!("lost: {lost}")));
        retained.verify(&all[0])
    }
}

fn uses_etcd(seed: u64) -> bool {
    ETCD_DIGITS.contains(&(seed % 10))
}

fn etcd_address() -> SocketAddr {
    (kernel::address_of(ETCD), 2379).into()
}

/// The host of a node.
fn host(node: usize) -> usize {
    node + 1
}

fn address(node: usize) -> String {
    format!("{}:7600", kernel::address_of(host(node)))
}

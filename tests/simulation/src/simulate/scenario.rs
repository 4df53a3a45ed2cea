//! One seed's cluster, workload, injected faults and checks.

mod accidents;
mod read_leases;

use std::collections::BTreeMap;
use std::ffi::OsString;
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

use self::read_leases::ReadLeases;
use super::Plan;
use crate::kernel::{self, Faults, ProcessState};

/// Nodes of a cluster; each has a host of its own, and the clients have one, too.
const NODES: usize = 3;
/// The permanent nodes and one clone.
pub(crate) const NODES_MAX: usize = NODES + 1;
/// The clients' host.
const CLIENTS: usize = 0;
/// How much befalls a cluster at most before all is put right again.
const FAULTS_MAX: usize = 3;
/// Shards that the clients write.
const SHARDS: usize = 3;
/// How long a cluster with nothing wrong may take until it is well, or a node until it gives all that it holds.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long an RO's right to read strongly lasts.
const LEASE: Duration = Duration::from_millis(100);

/// One seed in this many has a memory quota, and a client that keeps filling it.
const SEEDS_PER_QUOTA: u64 = 7;
/// Above what the other clients keep.
const MEMORY_QUOTA: &str = "768KiB";

/// What a seed came to.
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
    /// How long a failed lease holder paused writes, by fault. Empty unless the seed measures it.
    pub(crate) write_pause_ms: BTreeMap<String, u64>,
    pub(crate) promotions: u32,
    /// What is not as promised; nothing, if all is.
    pub(crate) wrong: Vec<String>,
    /// Of the simulated time, s.
    pub(crate) seconds: f64,
    pub(crate) calls: u64,
    /// The same for every run of the seed.
    pub(crate) digest: String,
}

struct Cluster {
    chance: Rng,
    commit: CommitMode,
    nodes: Vec<Node>,
    /// By which transport each attaches while it is an RO.
    transports: [&'static str; NODES],
    read_leases: ReadLeases,
    lease_reads: LeaseReadTally,
    /// Their present processes.
    processes: Vec<usize>,
    /// Why each of these has ended, if it says so.
    errors: Vec<Arc<OnceLock<String>>>,
    /// What is wrong with their disks.
    disks: [Faults; NODES_MAX],
    /// Nodes that such a disk may end.
    may_end: [bool; NODES_MAX],
    /// No host loses its power before all is well again: commits may rest on what it has in memory only, and be lost with the RW.
    keeps_power: bool,
    promotions: JoinSet<bool>,
    outcome: Outcome,
}

/// Lives through a seed.
pub(super) async fn run(seed: u64, plan: Plan) -> Outcome {
    let history: Arc<History> = Arc::default();
    let mut cluster = Cluster::new(seed, &history);
    let load = Load::new(history.clone(), SHARDS);
    let lived = cluster.live(load, plan).await;
    let (counts, violations) = history.check();
    let wrong = &mut cluster.outcome.wrong;
    wrong.extend(violations.first().map(|first| history.case(first).to_string()));
    let (atomic, violations) = history.check_atomic();
    wrong.extend(violations.iter().take(3).map(ToString::to_string));
    if lived.is_ok() && atomic.unsettled > 0 {
        wrong.push(format!("the outcome of a write stayed unknown: {atomic:?}"));
    }
    wrong.extend(lived.err());
    wrong.extend((0..NODES_MAX).flat_map(damaged));
    (cluster.outcome.committed, cluster.outcome.strong_reads) = (counts.committed, counts.strong_reads);
    let atomic = serde_json::to_value(atomic).and_then(serde_json::from_value);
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
        let commit = modes[chance.usize(..modes.len())];
        let outcome = Outcome {
            seed,
            commit: commit.to_string(),
            faults: BTreeMap::new(),
            committed: 0,
            strong_reads: 0,
            atomic: BTreeMap::new(),
            lease_reads: 0,
            write_pause_ms: BTreeMap::new(),
            promotions: 0,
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
        let transports =
            read_leases.requested.map(|holds| if chance.bool() || holds { "tcp" } else { "shm" });
        Cluster {
            chance,
            commit,
            nodes,
            transports,
            read_leases,
            lease_reads: LeaseReadTally::default(),
            processes: vec![0; NODES_MAX],
            errors: vec![Arc::default(); NODES_MAX],
            disks: [Faults::default(); NODES_MAX],
            may_end: [false; NODES_MAX],
            keeps_power: false,
            promotions: JoinSet::new(),
            outcome,
        }
    }

    async fn live(&mut self, mut load: Load, plan: Plan) -> Result<(), String> {
        for node in 0..NODES {
            self.spawn(node);
        }
        self.heal().await?;
        self.check_write_pause().await?;
        // Many writes at once, or each on its own.
        load.pace(Duration::from_millis([1, 5, 20][self.chance.usize(..3)]));
        let nodes: Vec<&Node> = self.nodes.iter().collect();
        for bytes in [60, 300, 1500, 4000] {
            load.writer_of(&nodes, bytes).await;
        }
        load.pace(Duration::from_millis(20));
        load.slow_reads_during_outages(10);
        for node in &self.nodes {
            load.reader(node).await;
            load.reader_of(node, Consistency::Eventual).await;
        }
        load.pace(Duration::from_millis(40));
        load.atomic_clients(&nodes, self.outcome.seed).await;
        if self.has_quota() {
            load.quota_filler(&nodes, self.outcome.seed).await;
            // Faults could otherwise keep a short run from ever reaching the quota.
            let refused = async || (load.history().atomic_counts().over_quota > 0).then_some(());
            eventually("the memory quota refuses a commit", refused).await;
        }
        let lived = self.inject_faults(&load, plan).await;
        let history = load.stop().await;
        lived?;
        self.heal().await?;
        self.verify(&history).await
    }

    /// Alternates between turns of faults and accidents.
    async fn inject_faults(&mut self, load: &Load, plan: Plan) -> Result<(), String> {
        for turn in 0..plan.turns.max(plan.accidents) {
            self.rest(0..200).await;
            self.sample_lease_reads().await;
            if turn < plan.turns {
                self.disturb().await?;
                load.writes(10).await;
            }
            if turn < plan.accidents {
                self.inject_accident(load, turn == 0).await?;
                load.writes(10).await;
            }
        }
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
        // Whoever began the cluster is started as it was then, whatever its role is by now.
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
            // Any other will do: who asks an RO is told of the RW.
            set("rw", address((node + 1) % NODES));
        } else {
            set("peers", (1..NODES).map(address).collect::<Vec<_>>().join(","));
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
        set("lease", format!("{}ms", LEASE.as_millis()));
        set("commit", self.commit.to_string());
        if self.has_quota() {
            set("memory-quota", MEMORY_QUOTA.into());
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

    /// Starts those again that have ended. An error if one of them had no reason to.
    fn start_ended(&mut self) -> Result<(), String> {
        for node in 0..self.nodes.len() {
            match kernel::state(self.processes[node]) {
                ProcessState::Running | ProcessState::Paused => {}
                ProcessState::Ended(Some(code)) if !self.may_end[node] => {
                    let why = self.errors[node].get().map_or("no error was reported", |why| why);
                    return Err(format!("node {node} exited unexpectedly with code {code}: {why}"));
                }
                ProcessState::Ended(_) => self.spawn(node),
            }
        }
        Ok(())
    }

    fn lose_power(&mut self, node: usize) {
        self.kill(node);
        kernel::lose_power(host(node));
    }

    fn set_disk_faults(&mut self, node: usize, faults: Faults) {
        self.disks[node] = faults;
        kernel::set_disk_faults(host(node), faults);
    }

    /// Has something befall it, perhaps more at once, and puts all right again.
    async fn disturb(&mut self) -> Result<(), String> {
        let rests_on_memory = matches!(self.commit, CommitMode::Received(_) | CommitMode::Applied(_));
        let is_one_under_way = !self.promotions.is_empty();
        self.keeps_power = rests_on_memory && (is_one_under_way || self.chance.bool());
        let mut node = self.chance.usize(..NODES);
        for fault in 0..self.chance.usize(1..=FAULTS_MAX) {
            // As whoever watches over processes does.
            if fault > 0 && self.chance.bool() {
                self.start_ended()?;
            }
            self.befall(node).await;
            // Often the same one again: a slow disk and a loss of power say more together.
            if self.chance.bool() {
                node = self.chance.usize(..NODES);
            }
        }
        self.heal().await.map(drop)
    }

    /// Does something to it, mostly to one node. Nothing of it is put right again here.
    async fn befall(&mut self, node: usize) {
        let other = (node + self.chance.usize(1..NODES)) % NODES;
        let faults = [
            "kill",
            "kill-two",
            "kill-all",
            "pause",
            "cut",
            "isolation",
            "disk",
            "clock",
            "promotion",
            "power-loss",
            "power-loss-after-crash",
            "blackout",
        ];
        let possible = if self.keeps_power { faults.len() - 3 } else { faults.len() };
        let fault = faults[self.chance.usize(..possible)];
        info!(fault, node, other, "injecting a fault");
        *self.outcome.faults.entry(fault.into()).or_default() += 1;
        match fault {
            "kill" => self.kill(node),
            "kill-two" => {
                self.kill(node);
                self.rest(0..50).await;
                self.kill(other);
            }
            "kill-all" => (0..NODES).for_each(|node| self.kill(node)),
            "power-loss" => self.lose_power(node),
            "power-loss-after-crash" => {
                // What the crash left to the system, and the node has read back, may not have reached the disk yet.
                self.kill(node);
                self.spawn(node);
                self.rest(0..400).await;
                self.lose_power(node);
            }
            "blackout" => {
                (0..NODES).for_each(|node| self.kill(node));
                (0..NODES).for_each(|node| self.lose_power(node));
            }
            "pause" => self.freeze(node),
            "cut" => kernel::set_cut(host(node), host(other), true),
            "isolation" => {
                let first = if self.chance.bool() { CLIENTS } else { host(0) };
                set_cut_off(node, first, true);
            }
            "disk" => {
                let fails_to_flush = self.chance.u32(..4) == 0;
                let slowness = self.chance.u64(1..200);
                let is_full = !fails_to_flush && self.chance.bool();
                // Without room it serves on, but does not begin.
                let begins = !self.promotions.is_empty() || self.status(node).await.is_none();
                self.may_end[node] |= fails_to_flush || is_full && begins;
                self.set_disk_faults(node, Faults { is_full, fails_to_flush, slowness });
            }
            "clock" => kernel::set_clock_off_by(host(node), self.chance.i64(-1 << 42..1 << 42)),
            _ => self.succeed().await,
        }
        let most = if self.chance.bool() { LEASE.as_millis() as u64 } else { 10 * LEASE.as_millis() as u64 };
        self.rest(0..most).await;
    }

    /// Has another node reign, in order or because the RW is lost; perhaps two people do so at once, or more befalls the cluster meanwhile.
    async fn succeed(&mut self) {
        let may_lose = match self.commit {
            CommitMode::Local => true,
            CommitMode::Flushed(_) => false,
            CommitMode::Received(_) | CommitMode::Applied(_) => !self.keeps_power,
        };
        let in_order = may_lose || self.chance.bool();
        if let Some(rw) = self.rw().await.filter(|_| !in_order) {
            let other = (rw + self.chance.usize(1..NODES)) % NODES;
            // Where writes wait for one RO only, nobody may be promoted with another node gone, and this is told.
            let lost = if self.chance.u32(..3) == 0 { vec![other, rw] } else { vec![rw] };
            for node in lost {
                if self.chance.bool() {
                    self.kill(node);
                } else {
                    self.freeze(node);
                }
                self.rest(0..30).await;
            }
        }
        self.promote(in_order);
        if self.chance.u32(..4) == 0 {
            self.rest(0..30).await;
            self.promote(in_order);
        }
        if self.chance.bool() {
            self.end_promotions().await;
        }
    }

    /// Begins to have another node reign.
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

    /// Puts everything right, and waits until the cluster is well. Returns the RW.
    async fn heal(&mut self) -> Result<usize, String> {
        self.heal_with(Recovery::PATIENT).await
    }

    async fn heal_with(&mut self, recovery: Recovery) -> Result<usize, String> {
        for node in 0..NODES {
            self.set_disk_faults(node, Faults::default());
            set_cut_off(node, CLIENTS, false);
            kernel::set_paused(self.processes[node], false);
        }
        let began = Instant::now();
        let mut asked = began;
        loop {
            // Also one that only now comes to hear of its disk.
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

    /// Whether everything is there, on all nodes; nobody writes any more.
    async fn verify(&mut self, history: &Arc<History>) -> Result<(), String> {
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
        Ok(())
    }
}

/// What a node has set aside as damaged. Nobody damages files here: what a loss of power leaves must not be taken for that.
fn damaged(node: usize) -> Vec<String> {
    let entries = std::fs::read_dir(kernel::disk(host(node)).join("data"));
    let names = entries.into_iter().flatten().flatten().map(|entry| entry.file_name());
    let damaged = names.filter(|name| name.to_string_lossy().contains("damaged"));
    damaged.map(|name| format!("node {node} quarantined its files as corrupt: {}", name.display())).collect()
}

/// Cuts a node's links to all hosts from `first` on, or mends them.
fn set_cut_off(node: usize, first: usize, is_cut: bool) {
    let others = (first..=NODES).filter(|other| *other != host(node));
    others.for_each(|other| kernel::set_cut(host(node), other, is_cut));
}

/// The host of a node.
fn host(node: usize) -> usize {
    node + 1
}

fn address(node: usize) -> String {
    format!("{}:7600", kernel::address_of(host(node)))
}

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::time::{Duration, Instant};

use fastrand::Rng;
use futures_util::FutureExt;
use headwater_harness::accidents::Recovery;
use headwater_harness::application::Applications;
use headwater_harness::files::copy_all;
use headwater_harness::history::History;
use headwater_harness::load::Load;
use headwater_harness::{FaultTestbed, heal, heal_until_stable};
use headwater_protocol::{CommitMode, Consistency, Epoch};
use std::sync::Arc;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::signals::Signals;

mod catalog;
mod cluster;
mod crash_points;
mod endpoints;
mod faults;
mod files;
mod liveness;
mod options;
mod prune;
mod report;
mod strace;
mod switches;
mod testbed;
mod tls;
mod verify;

use catalog::Fault;
use cluster::Cluster;
pub(crate) use options::ChaosArgs;
use report::Report;

/// Shards that the clients write.
const SHARDS: usize = 3;
/// The entry size of each writer, in bytes. Two writers share each shard.
const WRITERS: [usize; 2 * SHARDS] = [60, 120, 300, 700, 1500, 4000];
/// The atomic workload's clients pause this many times as long as the others.
const ATOMIC_SLOWDOWN: u32 = 4;
/// Writes that must be accepted between two faults.
const WRITES_BETWEEN: u64 = 30;
/// The timeout of each wait for the cluster.
const PATIENCE: Duration = Duration::from_secs(60);
/// Checks of the history between faults take at most 1 / `JUDGING_PART` of a run's time.
const JUDGING_PART: u32 = 30;

/// Starts a cluster, injects faults, and verifies the clients' history.
pub(crate) async fn run(out: Output, args: ChaosArgs) -> Result<Exit, Failure> {
    if (args.etcd || args.election_timeout.is_some()) && args.commit.replicas() == 0 {
        let flag = if args.etcd { "--etcd on" } else { "--election-timeout" };
        let why = format!(
            "{flag} needs a commit mode that waits for an RO: with local, an election can lose writes"
        );
        return Err(Failure::Usage(why));
    }
    let mut signals = Signals::listen()?;
    for program in ["rw-node", "ro-node"] {
        if headwater_harness::cluster::find_program(program).is_none() {
            let why =
                format!("{program} was not found next to headwater; build or install all three programs");
            return Err(Failure::Failed(why));
        }
    }
    let temporary = std::env::temp_dir();
    let dir = tempfile::Builder::new().prefix("headwater-chaos-").tempdir();
    let dir = dir.map_err(Failure::file("create a directory in", &temporary))?;
    let archive = cluster::archive(dir.path());
    fs::create_dir(&archive).map_err(Failure::file("create", &archive))?;
    let seed = args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000_000));
    let mut chaos = Chaos::new(out, &args, seed, dir.path()).await.map_err(Failure::Failed)?;
    chaos.check_only()?;
    let options = [(args.read_lease, ", read leases on"), (args.etcd, ", etcd on"), (args.tls, ", TLS on")];
    let options: String = options.iter().filter(|(is_on, _)| *is_on).map(|(_, text)| *text).collect();
    let timeout = args.election_timeout.map(|timeout| format!(", election timeout {timeout:?}"));
    chaos.say(format!("seed {seed}, commit mode {}{options}{}", args.commit, timeout.unwrap_or_default()));
    let judged = tokio::select! {
        judged = chaos.exercise_and_judge(&args) => Some(judged),
        () = signals.next() => None,
    };
    let is_interrupted = judged.is_none();
    chaos.report.stuck = judged.and_then(Result::err);
    chaos.end();
    let exit = chaos.report.exit();
    if args.keep || exit != Exit::Done {
        chaos.keep(&dir.keep());
    }
    if is_interrupted && exit == Exit::Done {
        if let Some(kept_in) = &chaos.report.kept_in {
            out.note(format_args!("logs, files and history are kept in {kept_in}"));
        }
        return Err(Failure::Interrupted);
    }
    Ok(out.outcome(exit, &chaos.report, || chaos.report.people(out)))
}

/// The state of one run.
struct Chaos {
    out: Output,
    rng: Rng,
    commit: CommitMode,
    pace: Duration,
    only: Vec<Fault>,
    cluster: Cluster,
    /// The epochs that are accounted for: as the first, as the result of a command, or as an election.
    epochs: BTreeSet<Epoch>,
    load: Option<Load>,
    history: Arc<History>,
    began: Instant,
    /// When the cluster last recovered.
    healed_at: Instant,
    said: Vec<String>,
    report: Report,
}

impl Chaos {
    async fn new(out: Output, args: &ChaosArgs, seed: u64, dir: &Path) -> Result<Chaos, String> {
        let history: Arc<History> = Arc::default();
        history.expect_eviction();
        let load = Load::new(history.clone(), SHARDS);
        let cluster = Cluster::new(dir, args, &history).await?;
        Ok(Chaos {
            out,
            rng: Rng::with_seed(seed),
            commit: args.commit,
            pace: Duration::from_millis(args.pace_ms),
            only: args.only.clone(),
            cluster,
            epochs: BTreeSet::new(),
            load: Some(load),
            history,
            began: Instant::now(),
            healed_at: Instant::now(),
            said: Vec::new(),
            report: Report::new(seed, args),
        })
    }

    /// Fails if `--only` names a fault that this run cannot inject.
    fn check_only(&self) -> Result<(), Failure> {
        for fault in &self.only {
            if let Some(why) = self.obstacle(*fault) {
                return Err(Failure::Usage(format!("--only {fault}: {why}")));
            }
        }
        Ok(())
    }

    /// Prints one line of progress, and keeps it for `chaos.log`.
    fn say(&mut self, what: String) {
        let line = format!("{:>7.3} s  {what}", self.began.elapsed().as_secs_f64());
        if !self.out.is_json() {
            // The run continues if its output is closed, because the exit code still gives the verdict.
            let _ = writeln!(io::stdout(), "{line}");
        }
        let now = humantime::format_rfc3339_micros(std::time::SystemTime::now());
        self.said.push(format!("{now} {line}"));
    }

    /// Injects the faults, and then runs the final checks. An error says why the run could not finish.
    async fn exercise_and_judge(&mut self, args: &ChaosArgs) -> Result<(), String> {
        let exercised = async {
            let exercised = self.exercise(args).await;
            // After a failure, the clients need a repaired cluster to settle their last writes.
            self.cluster.restore();
            self.stop_load().await;
            exercised?;
            self.cluster.endpoints.check()?;
            let rw = heal_until_stable(self, Recovery::Unattended).await?;
            self.compare(rw).await
        };
        // The harness reports some failures by panicking.
        let held = AssertUnwindSafe(exercised).catch_unwind().await;
        let held =
            held.unwrap_or_else(|_| Err("the harness panicked; see standard error for the location".into()));
        // The history is checked even after a failure. This comes last, because the final reads are part of it.
        self.judge().await?;
        self.find_lost_writes(&held?);
        match self.report.atomic.unsettled {
            0 => Ok(()),
            writes => Err(format!("the outcome of {writes} writes was still unknown after {PATIENCE:?}")),
        }
    }

    /// Starts the cluster and the load, and injects faults until the time or the rounds are used up.
    async fn exercise(&mut self, args: &ChaosArgs) -> Result<(), String> {
        self.cluster.start().await?;
        let mut rw = heal(self, Recovery::PATIENT).await?;
        self.start_load().await;
        let mut applications = None;
        if let Some(load) = self.load.as_mut().filter(|_| args.embedded) {
            let addresses: Vec<_> = self.cluster.nodes.iter().map(|node| node.address()).collect();
            applications = Some(Applications::start(&self.cluster.nodes[rw], &addresses, load).await?);
        }
        self.began = Instant::now();
        for (fault, why) in self.skipped() {
            self.say(format!("skipping {fault}: {why}"));
            self.report.skipped.insert(fault, why);
        }
        let mut round = 0;
        let mut judged = Duration::ZERO;
        let mut faults: Vec<Fault> = Vec::new();
        while self.report.is_right()
            && args.rounds.map_or(self.began.elapsed().as_secs() < args.seconds, |rounds| round <= rounds)
        {
            let Some(fault) = faults.pop() else {
                round += 1;
                faults = self.next_round();
                continue;
            };
            *self.report.faults.entry(fault).or_default() += 1;
            if let Some(applications) = &mut applications {
                self.say(applications.disturb().await);
            }
            self.inflict(fault, rw).await?;
            rw = heal(self, Recovery::PATIENT).await?;
            self.prune_if_due().await?;
            self.undisturbed().await?;
            self.cluster.endpoints.check()?;
            if let (Some(applications), Some(load)) = (&mut applications, &self.load) {
                applications.recover(load).await?;
                self.report.embedded_reads.clone_from(&applications.local_reads);
            }
            // The next fault may reset the nodes' counters.
            self.report.lease_reads = self.cluster.sample_lease_reads().await;
            if judged * JUDGING_PART < self.began.elapsed() {
                let began = Instant::now();
                self.judge().await?;
                judged += began.elapsed();
            }
        }
        if self.report.is_right() {
            self.cluster.endpoints.until_resumed(self.healed_at).await?;
            self.say("every node serves writes and strong reads over HTTP and SQL".into());
        }
        Ok(())
    }

    async fn start_load(&mut self) {
        let Some(load) = &mut self.load else { return };
        load.pace(self.pace);
        load.slow_reads_during_outages(10);
        let nodes: Vec<_> = self.cluster.nodes.iter().collect();
        for bytes in WRITERS {
            load.writer_of(&nodes, bytes).await;
        }
        for node in &self.cluster.nodes {
            load.reader(node).await;
            load.reader_of(node, Consistency::Eventual).await;
        }
        load.slow_shard(&nodes).await;
        load.pace(ATOMIC_SLOWDOWN * self.pace);
        load.atomic_clients(&nodes, self.report.seed).await;
        self.cluster.endpoints.start_clients(load, self.pace);
    }

    /// A generous estimate of the time in which the writers fill the log between two checkpoints.
    fn time_to_write_a_checkpoint(&self) -> Duration {
        500 * self.pace
    }

    async fn stop_load(&mut self) {
        if let Some(load) = self.load.take() {
            load.stop().await;
        }
    }

    /// Lets the clients run without a fault, until they have committed [`WRITES_BETWEEN`] writes.
    async fn undisturbed(&mut self) -> Result<(), String> {
        let Some(progress) = self.load.as_ref().map(|load| load.progress().clone()) else { return Ok(()) };
        let wanted = progress.committed() + WRITES_BETWEEN;
        let began = Instant::now();
        self.rest(0..500).await;
        while progress.committed() < wanted {
            if began.elapsed() > PATIENCE {
                return Err(format!("too few writes committed in {PATIENCE:?} without a fault"));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Counts the new epochs in the RW's log. If the RW does not respond, the next call counts them.
    async fn count_elections(&mut self, rw: usize) {
        if !self.has_elections() {
            return;
        }
        let Ok(connection) = self.cluster.nodes[rw].open(PATIENCE).await else { return };
        let Ok(report) = connection.status(PATIENCE).await else { return };
        let earlier = report.failover.epochs.iter().map(|end| end.epoch);
        for epoch in earlier.chain([report.epoch]) {
            let is_first = self.epochs.is_empty();
            self.report.elections +=
                u64::from(self.epochs.insert(epoch) && !is_first && epoch.get().is_multiple_of(Epoch::TERM));
        }
    }

    /// Reports the nodes that exited unexpectedly.
    fn report_unexpected_exits(&mut self) {
        for ended in self.cluster.ended() {
            self.say(ended.clone());
            self.report.ended_by_themselves.push(ended);
        }
    }

    /// Kills the nodes, and completes the report.
    fn end(&mut self) {
        (0..self.cluster.nodes.len()).for_each(|node| self.cluster.kill(node));
        self.report_unexpected_exits();
        self.report.seconds = self.began.elapsed().as_secs_f64();
        self.report.without_writes_ms_max = self.history.longest_without_writes().as_millis() as u64;
        self.report.transport_switches = self.transport_switches();
        (0..self.cluster.nodes.len()).for_each(|node| self.count_rebuilds(node));
    }

    /// Counts the quarantined logs on a disk that is no longer used.
    fn count_rebuilds(&mut self, node: usize) {
        let aside = files::quarantine(&self.cluster.nodes[node].data_dir());
        self.report.rebuilt += aside.damaged + aside.diverged;
        self.report.rebuilt_diverged += aside.diverged;
    }

    /// Saves the list of faults and the clients' history beside the nodes' logs and files. If one cannot be saved, the
    /// others still are.
    fn keep(&mut self, dir: &Path) {
        self.report.kept_in = Some(dir.display().to_string());
        let chaos = dir.join("chaos.log");
        let calls = dir.join("history.log");
        let said = fs::write(&chaos, self.said.join("\n") + "\n");
        let write = || {
            let mut file = BufWriter::new(File::create(&calls)?);
            self.history.write_to(&mut file)?;
            file.flush()
        };
        let mut kept = vec![
            said.map_err(Failure::file("write", &chaos)),
            write().map_err(Failure::file("write", &calls)),
        ];
        if let Ok((_, node)) = self.cluster.disk() {
            let from = self.cluster.nodes[node].data_dir();
            let to = dir.join(self.cluster.nodes[node].name());
            kept.push(copy_all(&from, &to).map_err(Failure::file("copy", &from)));
        }
        kept.into_iter().filter_map(Result::err).for_each(|failure| self.out.note(failure));
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    pub(super) fn args(flags: &str) -> ChaosArgs {
        let words = ["chaos"].into_iter().chain(flags.split_whitespace());
        ChaosArgs::from_arg_matches(&ChaosArgs::augment_args(Command::new("chaos")).get_matches_from(words))
            .unwrap()
    }

    async fn chaos(only: &[Fault], dir: &Path) -> Chaos {
        let args = ChaosArgs { only: only.to_vec(), ..args("--commit local") };
        Chaos::new(Output::new(true), &args, 7, dir).await.unwrap()
    }

    #[tokio::test]
    async fn liveness_is_checked_only_where_writes_can_resume() {
        let dir = tempfile::tempdir().unwrap();
        let mut chaos = chaos(&[], dir.path()).await;
        assert!(!chaos.possible().into_iter().any(Fault::checks_liveness));
        assert_eq!(chaos.obstacle(Fault::PartialPartition), None);
        assert_eq!(chaos.obstacle(Fault::DeadRw).unwrap(), "needs --etcd on or --election-timeout");
        chaos.report.etcd = true;
        chaos.commit = CommitMode::Received(2);
        assert!(chaos.possible().contains(&Fault::DeadRw));
        assert!(chaos.obstacle(Fault::FullRoDiskAndDeadRw).unwrap().contains("waits for 1 RO"));
        chaos.commit = CommitMode::Flushed(3);
        assert!(chaos.obstacle(Fault::DeadRw).unwrap().contains("at most 2 ROs"));
        assert!(chaos.possible().contains(&Fault::EtcdDown));
    }

    #[tokio::test]
    async fn an_election_timeout_adds_every_liveness_fault_but_those_of_etcd() {
        let dir = tempfile::tempdir().unwrap();
        let args = args("--election-timeout 1s --commit flushed:1");
        let mut chaos = Chaos::new(Output::new(true), &args, 7, dir.path()).await.unwrap();
        let without_etcd = chaos.possible();
        assert!(without_etcd.contains(&Fault::FrozenRw));
        chaos.report.etcd = true;
        let mut only_with_etcd = chaos.possible();
        only_with_etcd.retain(|fault| !without_etcd.contains(fault));
        assert_eq!(only_with_etcd, [Fault::RwWithoutEtcd, Fault::EtcdDown]);
    }

    #[tokio::test]
    async fn requesting_an_unavailable_fault_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        chaos(&[Fault::KillRw], dir.path()).await.check_only().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let failure = chaos(&[Fault::KillRw, Fault::Minority], dir.path()).await.check_only();
        let failure = failure.unwrap_err();
        assert_eq!(failure.exit(), Exit::Usage);
        assert!(failure.to_string().starts_with("--only minority: "), "{failure}");
        let dir = tempfile::tempdir().unwrap();
        let all = chaos(&[], dir.path()).await;
        all.check_only().unwrap();
        assert!(all.possible().contains(&Fault::KillRw) && !all.possible().contains(&Fault::Minority));
    }

    /// A directory that cannot be written stands for a full disk.
    #[tokio::test]
    async fn an_unwritable_artifact_does_not_prevent_saving_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let mut chaos = chaos(&[], dir.path()).await;
        fs::create_dir(dir.path().join("chaos.log")).unwrap();
        chaos.keep(dir.path());
        assert!(dir.path().join("history.log").is_file());
        assert_eq!(chaos.report.kept_in, Some(dir.path().display().to_string()));
    }
}

//! The rounds: which workloads run on which systems, and in what order.

use std::env::temp_dir;
use std::fs::File;
use std::io::Write;
use std::time::Instant;

use benches::figures::outputs;
use benches::system::{Failure, Reads, System};
use headwater_protocol::CommitMode;

use crate::contender::Contender::{
    self, BaselineShm, BaselineTcp, Etcd, Etcd3, HeadwaterFlushed, HeadwaterLone, HeadwaterPg, HeadwaterShm,
    HeadwaterTcp, PgQuorum, PgReadCommitted, PgSerializable, PgStandby, Redis,
};
use crate::results::{Results, Run};
use crate::usage::{Memory, anonymous_bytes};
use crate::workload::{self, Beside, LARGE_BYTES, LARGE_STREAMS};
use crate::{Args, machine};

pub(crate) const SINGLE: &str = "single";
pub(crate) const VISIBLE: &str = "visible";
pub(crate) const COMMIT_LOCAL: &str = "commit local";
pub(crate) const COMMIT_FLUSHED: &str = "commit flushed 1";
pub(crate) const CAS: &str = "cas, 64 streams";
pub(crate) const CAS_ON_4: &str = "cas, 64 streams on 4 connections";
const CAS_1024: &str = "cas, 1024 streams on 64 connections";
pub(crate) const LARGE: &str = "64 KiB entries";
pub(crate) const OTHERS: &str = "fresh, others written";
pub(crate) const SAME: &str = "fresh, the same written";
pub(crate) const MIX: &str = "mix";

/// The system name of the disk's own rate in [`LARGE`].
pub(crate) const SEQUENTIAL: &str = "sequential write";

pub(crate) struct Contest<'a> {
    args: &'a Args,
    rounds: usize,
    round: usize,
    seconds: f64,
    raw: File,
    results: Results,
}

/// Whether `name` contains `word`, in which a final `$` matches the end of the name.
fn matches(name: &str, word: &str) -> bool {
    word.strip_suffix('$').map_or(name.contains(word), |end| name.ends_with(end))
}

impl Contest<'_> {
    pub(crate) fn new(args: &Args) -> Result<Contest<'_>, Failure> {
        let (rounds, seconds) = if args.quick { (3, 2.0) } else { (5, 5.0) };
        for dir in [temp_dir()].iter().chain(&args.replica_dir) {
            if machine::is_in_memory(dir)? {
                eprintln!("warning: {} is in memory, so flushes there cost nothing", dir.display());
            }
        }
        Ok(Contest {
            args,
            rounds: args.rounds.unwrap_or(rounds),
            round: 0,
            seconds: args.seconds.unwrap_or(seconds),
            raw: outputs(&args.raw, args.plots.as_deref())?,
            results: Results::default(),
        })
    }

    pub(crate) async fn run(mut self) -> Result<Results, Failure> {
        let began = Instant::now();
        for round in 0..self.rounds {
            eprintln!("round {} of {} ({:.0} s)", round + 1, self.rounds, began.elapsed().as_secs_f64());
            self.round = round;
            self.single().await?;
            self.commit_modes().await?;
            self.writes().await?;
            self.large_entries().await?;
            self.reads().await?;
            self.freshness().await?;
            self.mix().await?;
            self.check_selection()?;
        }
        Ok(self.results)
    }

    /// Fails if `--only` or a `--systems` word selected nothing.
    fn check_selection(&self) -> Result<(), Failure> {
        let ran = |word: &str| self.results.runs.iter().any(|run| matches(&run.system, word));
        // The rows of the freshness workloads are named after read levels.
        let ran_fresh = |word: &str| ran("strong") && matches(HeadwaterShm.name(), word);
        match self.args.systems.iter().find(|word| !ran(word) && !ran_fresh(word)) {
            Some(word) => Err(format!("--systems {word:?} matches no system of the selected workloads")),
            None if self.results.runs.is_empty() => {
                Err(format!("--only {:?} matches no workload", self.args.only))
            }
            None => Ok(()),
        }
    }

    fn wants(&self, workload: &str) -> bool {
        matches(workload, &self.args.only)
    }

    /// Reverses `items` in every other round, so that none of them always runs first.
    fn alternate<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items = Vec::from_iter(items);
        if self.round % 2 == 1 {
            items.reverse();
        }
        items
    }

    /// The selected ones of `contenders` in this round's order; none unless one of `workloads` is selected.
    fn select(&self, workloads: &[&str], contenders: &[Contender]) -> Vec<Contender> {
        let Args { systems, baseline, .. } = self.args;
        self.alternate(contenders.iter().copied().filter(|contender| {
            workloads.iter().any(|workload| self.wants(workload))
                && (systems.is_empty() || systems.iter().any(|word| matches(contender.name(), word)))
                && (baseline.is_some() || !contender.is_baseline())
        }))
    }

    fn add(&mut self, workload: &str, system: &str, run: Run) -> Result<(), Failure> {
        let run = Run { workload: workload.into(), system: system.into(), round: self.round, ..run };
        if let Some(error) = &run.first_error {
            eprintln!("{workload}, {system}: {} errors, the first: {error}", run.errors);
        }
        let line = serde_json::to_string(&run).map_err(|e| e.to_string())?;
        writeln!(self.raw, "{line}").map_err(|e| format!("{}: {e}", self.args.raw.display()))?;
        self.results.runs.push(run);
        Ok(())
    }

    /// One client that waits for each response, and the flush and round trip that each of its writes needs.
    async fn single(&mut self) -> Result<(), Failure> {
        let contenders = self.select(&[SINGLE, VISIBLE], &[HeadwaterShm, HeadwaterLone]);
        for &contender in &contenders {
            let running = contender.start(self.args).await?;
            let outcome = workload::compare_and_set(&running.system, 1, 1, 1024, self.seconds / 2.0).await?;
            self.add(SINGLE, contender.name(), Run::of(outcome))?;
            if let (HeadwaterShm, System::Headwater(headwater)) = (contender, &running.system) {
                let later = workload::visible_after(headwater, 1000).await?;
                self.add(VISIBLE, contender.name(), Run::figure(later))?;
            }
        }
        if !contenders.is_empty() {
            let (flush, round_trip) = machine::flush_and_round_trip(&temp_dir())?;
            self.add(SINGLE, "fdatasync", Run::figure(flush))?;
            self.add(SINGLE, "round trip", Run::figure(round_trip))?;
        }
        Ok(())
    }

    /// One client's latency in two commit modes, on the same cluster.
    async fn commit_modes(&mut self) -> Result<(), Failure> {
        let modes = [(COMMIT_LOCAL, CommitMode::Local), (COMMIT_FLUSHED, CommitMode::Flushed(1))];
        for contender in self.select(&[COMMIT_LOCAL, COMMIT_FLUSHED], &[HeadwaterTcp, HeadwaterShm]) {
            let running = contender.start(self.args).await?;
            for (name, mode) in self.alternate(modes.into_iter().filter(|(name, _)| self.wants(name))) {
                let outcome = workload::commit(&running.system, mode, self.seconds / 2.0).await?;
                self.add(name, contender.name(), Run::of(outcome))?;
            }
        }
        Ok(())
    }

    async fn writes(&mut self) -> Result<(), Failure> {
        // Systems that a goal compares run next to each other.
        let mut all = vec![
            PgReadCommitted,
            HeadwaterLone,
            Etcd,
            PgQuorum,
            HeadwaterFlushed,
            Etcd3,
            HeadwaterShm,
            HeadwaterPg,
        ];
        // PostgreSQL executes a connection's statements serially, so it gains nothing from fewer connections.
        let mut multiplexing = vec![HeadwaterLone, HeadwaterShm];
        if !self.args.quick {
            all.extend([HeadwaterTcp, PgSerializable, PgStandby, Redis]);
            multiplexing.extend([HeadwaterTcp, HeadwaterFlushed]);
        }
        let loads = [(CAS, 64, 64, &all), (CAS_ON_4, 64, 4, &multiplexing), (CAS_1024, 1024, 64, &all)];
        for &(name, shards, connections, contenders) in &loads[..if self.args.quick { 2 } else { 3 }] {
            for contender in self.select(&[name], contenders) {
                let running = contender.start(self.args).await?;
                let outcome =
                    workload::compare_and_set(&running.system, shards, connections, 1024, self.seconds)
                        .await?;
                self.add(name, contender.name(), Run::of(outcome))?;
            }
        }
        Ok(())
    }

    /// Large entries, and the disk's sequential rate.
    async fn large_entries(&mut self) -> Result<(), Failure> {
        for contender in self.select(&[LARGE], &[HeadwaterLone]) {
            let running = contender.start(self.args).await?;
            let (system, streams) = (&running.system, LARGE_STREAMS);
            let outcome =
                workload::compare_and_set(system, streams, streams, LARGE_BYTES, self.seconds).await?;
            drop(running);
            self.add(LARGE, contender.name(), Run::of(outcome).with_write_bytes(LARGE_BYTES))?;
            let (appends, overwrites) = machine::sequential_writes(&temp_dir(), self.seconds / 2.0)?;
            for (name, writes) in [(SEQUENTIAL, appends), ("sequential overwrite", overwrites)] {
                self.add(LARGE, name, Run { writes, ..Run::default() }.with_write_bytes(LARGE_BYTES))?;
            }
        }
        Ok(())
    }

    async fn reads(&mut self) -> Result<(), Failure> {
        for (clients, writes) in [(1, 0), (16, 0), (64, 0), (64, 20)] {
            let contenders: &[Contender] = match (self.args.quick, clients, writes) {
                (false, 1, _) => {
                    &[BaselineShm, HeadwaterShm, HeadwaterTcp, BaselineTcp, PgReadCommitted, Etcd, Etcd3]
                }
                (false, ..) => &[HeadwaterShm, HeadwaterTcp, PgReadCommitted, Etcd, Etcd3],
                (true, 1, _) if self.args.baseline.is_some() => {
                    &[BaselineShm, HeadwaterShm, HeadwaterTcp, BaselineTcp]
                }
                (true, _, 20) => &[HeadwaterShm, PgReadCommitted, Etcd],
                (true, ..) => &[],
            };
            let name = format!("heads, {clients} clients, {writes} % writes");
            for contender in self.select(&[&name], contenders) {
                let reads = if contender == PgReadCommitted { Reads::Primary } else { Reads::Replica };
                let running = contender.start(self.args).await?;
                let outcome = workload::heads(&running.system, clients, reads, writes, self.seconds).await?;
                self.add(&name, contender.name(), Run::of(outcome))?;
            }
        }
        Ok(())
    }

    /// Strong and eventual reads on the same RO.
    async fn freshness(&mut self) -> Result<(), Failure> {
        for contender in self.select(&[OTHERS, SAME], &[HeadwaterShm]) {
            let running = contender.start(self.args).await?;
            for (beside, name) in [(Beside::Other, OTHERS), (Beside::Same, SAME)] {
                if !self.wants(name) {
                    continue;
                }
                for (reads, level) in
                    self.alternate([(Reads::Eventual, "eventual"), (Reads::Replica, "strong")])
                {
                    let label = format!("{}-{beside:?}-{level}", self.round);
                    let outcome =
                        workload::beside_writes(&running.system, reads, beside, self.seconds, label).await?;
                    self.add(name, level, Run::of(outcome))?;
                }
            }
        }
        Ok(())
    }

    async fn mix(&mut self) -> Result<(), Failure> {
        for contender in self.select(&[MIX], &[HeadwaterShm, BaselineShm]) {
            let running = contender.start(self.args).await?;
            let nodes = running.system.nodes();
            let empty: Vec<u64> = nodes.iter().map(anonymous_bytes).collect::<Result<_, _>>()?;
            let mut run = Run::of(workload::mix(&running.system, self.seconds).await?);
            for (node, empty_bytes) in nodes.iter().zip(empty) {
                run.memory.push(Memory::of(node, empty_bytes).await?);
            }
            self.add(MIX, contender.name(), run)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_final_dollar_matches_the_end_of_a_name() {
        let selected = |word| [CAS, CAS_ON_4].map(|name| matches(name, word));
        assert_eq!(selected(""), [true, true]);
        assert_eq!(selected("64 streams"), [true, true]);
        assert_eq!(selected("64 streams$"), [true, false]);
        assert_eq!(selected("on 4"), [false, true]);
    }
}

use benches::figures::{self, Aim, Judged, Spread};
use comfy_table::Table;
use headwater_harness::bench::load::{Measured, Summary};
use headwater_protocol::status::NodeStatus;
use serde::Serialize;

use crate::pair::{Contender, Workload};
use crate::{CONTENDERS, OTHERS_WRITTEN, SIZED, SLOTS, TABLE, WORKLOADS};

/// One contender, one workload, one round.
#[derive(Serialize, Debug)]
pub(crate) struct Run {
    workload: &'static str,
    transport: &'static str,
    contender: &'static str,
    shard_slots: u32,
    page_slots: u32,
    round: usize,
    reads: Summary,
    writes: Summary,
    /// Timestamps fetched for a strong read.
    fetches: f64,
    /// Of reads that the global timestamp served, those that used another one's fetch, %.
    reused: f64,
    /// Reads that waited for the log, %.
    waited: f64,
    /// Reads that did although their shard had nothing new that was not applied, %.
    waited_falsely: f64,
    errors: u64,
    first_error: Option<String>,
}

impl Run {
    pub(crate) fn of(
        workload: Workload,
        contender: Contender,
        (shard_slots, page_slots): (u32, u32),
        round: usize,
        measured: &Measured,
        (before, after): (&NodeStatus, &NodeStatus),
    ) -> Run {
        let served = |way| {
            let count = |status: &NodeStatus| status.served.get(way).copied().unwrap_or_default();
            (count(after) - count(before)) as f64
        };
        let reads = (after.strong_reads - before.strong_reads) as f64;
        Run {
            workload: workload.name,
            transport: contender.transport,
            contender: contender.name,
            shard_slots,
            page_slots,
            round,
            reads: measured.reads(),
            writes: measured.writes(),
            fetches: (after.fetches - before.fetches) as f64 / reads,
            reused: 100.0 * served("reused-global") / (served("reused-global") + served("fetched-global")),
            waited: 100.0 * served("waited") / reads,
            waited_falsely: 100.0 * served("waited-falsely") / reads,
            errors: measured.errors,
            first_error: measured.first_error.clone(),
        }
    }
}

/// Every run.
#[derive(Default)]
pub(crate) struct Results(pub(crate) Vec<Run>);

impl Results {
    /// A figure's spread over the rounds.
    fn spread(
        &self,
        workload: Workload,
        contender: Contender,
        slots: (u32, u32),
        figure: impl Fn(&Run) -> f64,
    ) -> Option<Spread> {
        let wanted = |run: &&Run| {
            (run.workload, run.transport, run.contender, (run.shard_slots, run.page_slots))
                == (workload.name, contender.transport, contender.name, slots)
        };
        Spread::of(self.0.iter().filter(wanted).map(figure).collect())
    }

    /// Reads a second by those of `plain`, in the same round.
    fn gain(&self, workload: Workload, contender: Contender, plain: Contender) -> Option<Spread> {
        let by_plain = |run: &Run| {
            let same = |other: &&Run| {
                (other.workload, other.transport, other.contender, other.round)
                    == (run.workload, plain.transport, plain.name, run.round)
            };
            self.0.iter().find(same).map_or(f64::NAN, |plain| run.reads.per_s / plain.reads.per_s)
        };
        self.spread(workload, contender, TABLE, by_plain)
    }

    /// What each contender does of each workload: medians.
    pub(crate) fn contenders(&self) -> Table {
        let header = [
            "workload",
            "transport",
            "contender",
            "reads/s",
            "gain",
            "p50 µs",
            "p99 µs",
            "fetches/read",
            "reused %",
            "waited %",
            "false waits %",
        ];
        let mut table = figures::table(3, header);
        for workload in WORKLOADS {
            for contender in CONTENDERS {
                let median = |figure: fn(&Run) -> f64, digits: usize| {
                    let spread = self.spread(workload, contender, TABLE, figure);
                    let found = spread.filter(|spread| spread.median.is_finite());
                    found.map_or_else(String::new, |found| format!("{:.digits$}", found.median))
                };
                let gain = self.gain(workload, contender, CONTENDERS[0]);
                table.add_row([
                    workload.name.to_owned(),
                    contender.transport.to_owned(),
                    contender.name.to_owned(),
                    median(|run| run.reads.per_s, 0),
                    gain.map_or_else(String::new, |gain| format!("{:.2}", gain.median)),
                    median(|run| run.reads.p50_us, 0),
                    median(|run| run.reads.p99_us, 0),
                    median(|run| run.fetches, 2),
                    median(|run| run.reused, 0),
                    median(|run| run.waited, 1),
                    median(|run| run.waited_falsely, 1),
                ]);
            }
        }
        table
    }

    /// False waits by the size of the timestamp table, with one level alone.
    pub(crate) fn sizes(&self) -> Table {
        let header = [
            "slots",
            "shard level only: false waits %",
            "reads/s",
            "page level only: false waits %",
            "reads/s",
        ];
        let mut table = figures::table(0, header);
        let (workload, contender) = SIZED;
        for slots in SLOTS {
            let mut cells = vec![slots.to_string()];
            for slots in [(slots, 1), (1, slots)] {
                let falsely = self.spread(workload, contender, slots, |run| run.waited_falsely);
                let reads = self.spread(workload, contender, slots, |run| run.reads.per_s);
                cells.push(falsely.map_or_else(String::new, |spread| spread.to_string()));
                cells.push(reads.map_or_else(String::new, |spread| format!("{:.0}", spread.median)));
            }
            table.add_row(cells);
        }
        table
    }

    /// Whether each part is worth what it should be.
    pub(crate) fn goals(&self) -> Table {
        let [plain, reuse, levels, ..] = CONTENDERS;
        let goals = [
            ("reads/s: + shared fetches / read-wait, other shards written", reuse),
            ("reads/s: + shards, pages / read-wait, other shards written", levels),
        ];
        let judge = |(goal, contender)| {
            Some(Judged::new(goal, Aim::AtLeast(2.0), self.gain(OTHERS_WRITTEN, contender, plain)?))
        };
        figures::goals(&goals.into_iter().filter_map(judge).collect::<Vec<_>>())
    }
}

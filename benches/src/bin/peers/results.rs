//! The results of all runs, and their tables.

use benches::figures::{self, Judged, Spread};
use benches::system::Failure;
use comfy_table::Table;
use headwater_harness::bench::load::Summary;
use serde::Serialize;
use serde_json::json;

use crate::goals::GOALS;
use crate::usage::{Cpu, Memory, Outcome};
use crate::{Args, plot};

/// One system, one workload, one round.
#[derive(Clone, Default, Serialize, Debug)]
pub(crate) struct Run {
    pub(crate) workload: String,
    pub(crate) system: String,
    pub(crate) round: usize,
    pub(crate) reads: Summary,
    pub(crate) writes: Summary,
    /// A single latency in µs, for a measurement without load.
    pub(crate) figure_us: Option<f64>,
    pub(crate) errors: u64,
    pub(crate) first_error: Option<String>,
    /// CPU time per completed read or write.
    pub(crate) cpu_us: Option<Cpu>,
    /// Data written per second, for large entries and their baselines.
    pub(crate) bytes_per_s: Option<f64>,
    /// Each node's memory after the mix, the RW first.
    pub(crate) memory: Vec<Memory>,
}

impl Run {
    /// The run of a load. The caller fills in its names and round.
    pub(crate) fn of(Outcome { measured, cpu }: Outcome) -> Run {
        Run {
            reads: measured.reads(),
            writes: measured.writes(),
            errors: measured.errors,
            first_error: measured.first_error,
            cpu_us: cpu,
            ..Run::default()
        }
    }

    /// Like [`Run::of`], for a single latency.
    pub(crate) fn figure(micros: f64) -> Run {
        Run { figure_us: Some(micros), ..Run::default() }
    }

    /// Sets the data rate, given that every write has `bytes` bytes.
    pub(crate) fn with_write_bytes(self, bytes: usize) -> Run {
        Run { bytes_per_s: Some(self.writes.per_s * bytes as f64), ..self }
    }
}

/// Every run.
#[derive(Default, Debug)]
pub(crate) struct Results {
    pub(crate) runs: Vec<Run>,
}

impl Results {
    /// That system's run of a round.
    pub(crate) fn find(&self, workload: &str, system: &str, round: usize) -> Option<&Run> {
        self.runs.iter().find(|run| run.workload == workload && run.system == system && run.round == round)
    }

    pub(crate) fn rounds(&self) -> usize {
        self.runs.iter().map(|run| run.round + 1).max().unwrap_or_default()
    }

    /// Workloads and systems in the order in which they were run, with a figure's spread over the rounds.
    pub(crate) fn spreads(&self, figure: impl Fn(&Run) -> f64) -> Vec<(&str, &str, Spread)> {
        let first = self.runs.iter().filter(|run| run.round == 0);
        let spread = |run: &Run| {
            let rounds = (0..self.rounds()).filter_map(|round| self.find(&run.workload, &run.system, round));
            Spread::of(rounds.map(&figure).collect())
        };
        first.filter_map(|run| Some((&*run.workload, &*run.system, spread(run)?))).collect()
    }

    /// Prints and draws what was asked for.
    pub(crate) fn show(&self, args: &Args) -> Result<(), Failure> {
        let judged: Vec<Judged> = GOALS.iter().filter_map(|goal| goal.judge(self)).collect();
        if let Some(dir) = &args.plots {
            plot::draw(self, dir)?;
        }
        if args.json {
            println!("{}", json!({ "rounds": self.rounds(), "goals": judged, "runs": self.runs }));
            return Ok(());
        }
        println!("{}", self.loads());
        println!("\nGoals, computed within each round: median (min to max)\n{}", figures::goals(&judged));
        Ok(())
    }

    fn loads(&self) -> Table {
        let load =
            ["workload", "system", "writes/s", "p50 µs", "p99 µs", "reads/s", "p50 µs", "p99 µs", "MB/s"];
        let mut table =
            figures::table(2, load.into_iter().chain(["RW CPU µs", "ROs CPU µs", "client CPU µs"]));
        let figures: [fn(&Run) -> f64; 10] = [
            |run| run.writes.per_s,
            |run| run.figure_us.unwrap_or(run.writes.p50_us),
            |run| run.writes.p99_us,
            |run| run.reads.per_s,
            |run| run.reads.p50_us,
            |run| run.reads.p99_us,
            |run| run.bytes_per_s.unwrap_or_default() / 1e6,
            |run| run.cpu_us.as_ref().and_then(|cpu| cpu.rw).unwrap_or_default(),
            |run| run.cpu_us.as_ref().map_or(0.0, |cpu| cpu.ros.iter().sum()),
            |run| run.cpu_us.as_ref().map_or(0.0, |cpu| cpu.generator),
        ];
        let columns = figures.map(|figure| self.spreads(figure));
        for (row, (workload, system, _)) in columns[0].iter().enumerate() {
            let mut cells = vec![(*workload).to_owned(), (*system).to_owned()];
            cells.extend(columns.iter().map(|column| match column[row].2.median {
                0.0 => String::new(),
                median if median < 100.0 => format!("{median:.1}"),
                median => format!("{median:.0}"),
            }));
            table.add_row(cells);
        }
        table
    }
}

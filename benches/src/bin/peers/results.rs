use benches::figures::{self, Judged, Spread};
use benches::system::Failure;
use comfy_table::Table;
use headwater_harness::bench::load::{Measured, Summary};
use serde::Serialize;
use serde_json::json;

use crate::goals::GOALS;
use crate::{Args, plot};

/// One system, one workload, one round.
#[derive(Clone, Serialize, Debug)]
pub(crate) struct Run {
    pub(crate) workload: String,
    pub(crate) system: String,
    pub(crate) round: usize,
    pub(crate) reads: Summary,
    pub(crate) writes: Summary,
    /// Of what is one figure and no load, µs.
    pub(crate) figure_us: Option<f64>,
    pub(crate) errors: u64,
    pub(crate) first_error: Option<String>,
}

impl Run {
    pub(crate) fn of(workload: &str, system: &str, round: usize, measured: &Measured) -> Run {
        Run {
            workload: workload.into(),
            system: system.into(),
            round,
            reads: measured.reads(),
            writes: measured.writes(),
            figure_us: None,
            errors: measured.errors,
            first_error: measured.first_error.clone(),
        }
    }

    pub(crate) fn figure(workload: &str, system: &str, round: usize, micros: f64) -> Run {
        let (workload, system) = (workload.into(), system.into());
        let (reads, writes) = Default::default();
        Run { workload, system, round, reads, writes, figure_us: Some(micros), errors: 0, first_error: None }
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
        let first = self.runs.iter().filter(|run| run.round == 0 && run.figure_us.is_none());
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
        let header = ["workload", "system", "writes/s", "p50 µs", "p99 µs", "reads/s", "p50 µs", "p99 µs"];
        let mut table = figures::table(2, header);
        let figures: [fn(&Run) -> f64; 6] = [
            |run| run.writes.per_s,
            |run| run.writes.p50_us,
            |run| run.writes.p99_us,
            |run| run.reads.per_s,
            |run| run.reads.p50_us,
            |run| run.reads.p99_us,
        ];
        let columns = figures.map(|figure| self.spreads(figure));
        for (row, (workload, system, _)) in columns[0].iter().enumerate() {
            let mut cells = vec![(*workload).to_owned(), (*system).to_owned()];
            cells.extend(columns.iter().map(|column| match column[row].2.median {
                0.0 => String::new(),
                median => format!("{median:.0}"),
            }));
            table.add_row(cells);
        }
        table
    }
}

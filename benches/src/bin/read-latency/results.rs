//! The raw results: one JSON object per line. Tables, targets and the plot are computed from these alone.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use benches::figures::Spread;
use benches::load::Summary;
use benches::system::Failure;
use serde::{Deserialize, Serialize};

use crate::matrix::{Cell, Contender, Link};

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Line {
    RoundTrip { link: Link, p50_us: f64, p99_us: f64 },
    Slice { cell: Cell, contender: Contender, round: u32, sample: Sample },
}

impl Line {
    pub(crate) fn write(&self, raw: &mut File) -> Result<(), Failure> {
        let line = serde_json::to_string(self).map_err(|e| e.to_string())?;
        writeln!(raw, "{line}").map_err(|e| format!("cannot write the raw results: {e}"))
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Latency {
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) per_s: f64,
}

impl Latency {
    pub(crate) fn of(Summary { count, p50_us, p99_us, per_s, .. }: Summary) -> Option<Latency> {
        (count > 0).then_some(Latency { p50_us, p99_us, per_s })
    }
}

/// What one slice measured.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub(crate) reads: Option<Latency>,
    pub(crate) writes: Option<Latency>,
    /// The increase of the RO's counters.
    pub(crate) served: BTreeMap<String, u64>,
    pub(crate) fetches: u64,
    /// The RO had no lease at the end of the slice, although it had one at the start.
    pub(crate) lease_lost: bool,
    pub(crate) outage: Option<Outage>,
}

impl Sample {
    pub(crate) fn fetches_per_read(&self) -> Option<f64> {
        let reads: u64 = self.served.values().sum();
        (reads > 0).then(|| self.fetches as f64 / reads as f64)
    }
}

/// What clients saw of a lease holder's failure.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Outage {
    pub(crate) pauses: u32,
    /// Flushes on the RW that took over 32 ms. They can pause writes without any lease.
    pub(crate) slow_flushes: u64,
    pub(crate) longest_ms: f64,
    pub(crate) checked_reads: u32,
    pub(crate) stale_reads: u32,
}

/// One contender's samples in one cell, by round.
pub(crate) type Rounds = BTreeMap<u32, Sample>;

pub(crate) fn median(rounds: &Rounds, figure: impl Fn(&Sample) -> Option<f64>) -> Option<f64> {
    Spread::of(rounds.values().filter_map(figure).collect()).map(|spread| spread.median)
}

#[derive(Default)]
pub(crate) struct Results {
    /// The p50 and p99, in µs.
    pub(crate) round_trips: BTreeMap<Link, (f64, f64)>,
    pub(crate) samples: BTreeMap<(Cell, Contender), Rounds>,
}

impl Results {
    pub(crate) fn read(path: &Path) -> Result<Results, Failure> {
        let text = fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))?;
        let mut results = Results::default();
        for (number, line) in (1..).zip(text.lines()) {
            let invalid = |why: String| format!("{}:{number}: {why}", path.display());
            match serde_json::from_str(line).map_err(|e| invalid(e.to_string()))? {
                Line::RoundTrip { link, p50_us, p99_us } => {
                    results.round_trips.insert(link, (p50_us, p99_us));
                }
                Line::Slice { cell, contender, round, sample } => {
                    if results.samples.entry((cell, contender)).or_default().insert(round, sample).is_some() {
                        return Err(invalid("duplicate slice; keep each run in its own file".into()));
                    }
                }
            }
        }
        if results.samples.is_empty() {
            return Err(format!("{} contains no measurements", path.display()));
        }
        Ok(results)
    }

    pub(crate) fn cells(&self) -> BTreeSet<Cell> {
        self.samples.keys().map(|&(cell, _)| cell).collect()
    }
}

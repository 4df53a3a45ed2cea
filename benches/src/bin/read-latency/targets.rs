//! The performance targets, and their evaluation.

#[cfg(test)]
mod tests;

use benches::figures::{Aim, Spread};

use crate::matrix::Contender::{self, *};
use crate::matrix::Workload::{Commit, Head, Hot};
use crate::matrix::{Cell, Link};
use crate::results::{Results, Sample};

/// One condition. Conditions of the same target share a number.
pub(crate) struct Target {
    pub(crate) number: u8,
    pub(crate) text: &'static str,
    pub(crate) applies: fn(Cell) -> bool,
    pub(crate) contenders: &'static [Contender],
    /// Receives one round's samples, in the order of `contenders`.
    figure: fn(&[&Sample]) -> Option<f64>,
    pub(crate) aim: Aim,
}

/// A target's figure in one cell.
pub(crate) struct Finding {
    pub(crate) cell: Cell,
    pub(crate) spread: Spread,
    /// The median over the rounds; for a holder failure, the worst round.
    pub(crate) value: f64,
    pub(crate) met: bool,
}

impl Target {
    /// Evaluates each cell that has a round with all the contenders.
    pub(crate) fn evaluate(&self, results: &Results) -> Vec<Finding> {
        let cells = results.cells().into_iter().filter(|&cell| (self.applies)(cell));
        cells.filter_map(|cell| self.evaluate_cell(results, cell)).collect()
    }

    fn evaluate_cell(&self, results: &Results, cell: Cell) -> Option<Finding> {
        let rounds = |contender| results.samples.get(&(cell, contender));
        let figures = rounds(self.contenders[0])?.keys().filter_map(|round| {
            let samples = self.contenders.iter().map(|&contender| rounds(contender)?.get(round));
            (self.figure)(&samples.collect::<Option<Vec<_>>>()?)
        });
        let spread = Spread::of(figures.collect())?;
        let value = if cell.workload.is_outage() { spread.most } else { spread.median };
        Some(Finding { cell, spread, value, met: self.aim.margin(value) >= 0.0 })
    }

    pub(crate) fn worst<'a>(&self, findings: &'a [Finding]) -> Option<&'a Finding> {
        findings.iter().min_by(|a, b| self.aim.margin(a.value).total_cmp(&self.aim.margin(b.value)))
    }
}

fn p50_ratio(s: &[&Sample]) -> Option<f64> {
    Some(s[0].reads?.p50_us / s[1].reads?.p50_us)
}

fn p99_ratio(s: &[&Sample]) -> Option<f64> {
    Some(s[0].reads?.p99_us / s[1].reads?.p99_us)
}

fn rate_ratio(s: &[&Sample]) -> Option<f64> {
    Some(s[0].reads?.per_s / s[1].reads?.per_s)
}

/// A shm link has no lease holder, so targets 6 and 7 do not apply to it.
pub(crate) const TARGETS: &[Target] = &[
    Target {
        number: 1,
        text: "fetching: rate / eventual",
        applies: |cell| cell == Cell { workload: Head, link: Link::Tcp, clients: 64 },
        contenders: &[Fetching, Eventual],
        figure: rate_ratio,
        aim: Aim::AtLeast(0.9),
    },
    Target {
        number: 2,
        text: "fetching: p50 / RW directly",
        applies: |cell| cell == Cell { workload: Head, link: Link::Tcp1ms, clients: 16 },
        contenders: &[Fetching, Rw],
        figure: p50_ratio,
        aim: Aim::AtMost(1.15),
    },
    Target {
        number: 2,
        text: "fetching: fetches per read",
        applies: |cell| cell == Cell { workload: Head, link: Link::Tcp1ms, clients: 16 },
        contenders: &[Fetching],
        figure: |s| s[0].fetches_per_read(),
        aim: Aim::AtMost(0.3),
    },
    Target {
        number: 3,
        text: "fetching: p50 / (eventual + 1.5 x `ib_read_lat`)",
        applies: |cell| cell == Cell { workload: Head, link: Link::Verbs, clients: 1 },
        contenders: &[Fetching, Eventual, IbReadLat],
        figure: |s| Some(s[0].reads?.p50_us / (s[1].reads?.p50_us + 1.5 * s[2].reads?.p50_us)),
        aim: Aim::AtMost(1.0),
    },
    Target {
        number: 4,
        text: "lease: p50 / eventual",
        applies: |cell| cell.workload == Head,
        contenders: &[Lease, LeaseEventual],
        figure: p50_ratio,
        aim: Aim::AtMost(1.1),
    },
    Target {
        number: 4,
        text: "lease: p99 / eventual",
        applies: |cell| cell.workload == Head,
        contenders: &[Lease, LeaseEventual],
        figure: p99_ratio,
        aim: Aim::AtMost(1.25),
    },
    Target {
        number: 4,
        text: "lease: rate / eventual",
        applies: |cell| cell.workload == Head,
        contenders: &[Lease, LeaseEventual],
        figure: rate_ratio,
        aim: Aim::AtLeast(0.95),
    },
    Target {
        number: 5,
        text: "etcd follower: p50 / lease",
        applies: |cell| cell == Cell { workload: Head, link: Link::Tcp1ms, clients: 1 },
        contenders: &[Etcd, Lease],
        figure: p50_ratio,
        aim: Aim::AtLeast(15.0),
    },
    Target {
        number: 5,
        text: "PostgreSQL primary: p50 / lease",
        applies: |cell| cell == Cell { workload: Head, link: Link::Tcp1ms, clients: 1 },
        contenders: &[PgPrimary, Lease],
        figure: p50_ratio,
        aim: Aim::AtLeast(15.0),
    },
    Target {
        number: 6,
        text: "lease, hot shard: p50 / fetching",
        applies: |cell| cell.workload == Hot && cell.link != Link::Shm,
        contenders: &[Lease, Fetching],
        figure: p50_ratio,
        aim: Aim::AtMost(1.0),
    },
    Target {
        number: 6,
        text: "lease, hot shard: p99 / fetching",
        applies: |cell| cell.workload == Hot && cell.link != Link::Shm,
        contenders: &[Lease, Fetching],
        figure: p99_ratio,
        aim: Aim::AtMost(1.0),
    },
    Target {
        number: 7,
        text: "commit with a holder: p50 / `received 1`",
        applies: |cell| cell.workload == Commit && cell.link != Link::Shm,
        contenders: &[Lease, Received],
        figure: |s| Some(s[0].writes?.p50_us / s[1].writes?.p50_us),
        aim: Aim::AtMost(1.1),
    },
    Target {
        number: 8,
        text: "holder failure: write pauses",
        applies: |cell| cell.workload.is_outage(),
        contenders: &[Lease],
        figure: |s| Some(s[0].outage?.pauses.into()),
        aim: Aim::AtMost(1.0),
    },
    Target {
        number: 8,
        text: "holder failure: longest write, ms",
        applies: |cell| cell.workload.is_outage(),
        contenders: &[Lease],
        figure: |s| Some(s[0].outage?.longest_ms),
        aim: Aim::AtMost(200.0),
    },
    Target {
        number: 8,
        text: "holder failure: stale reads",
        applies: |cell| cell.workload.is_outage(),
        contenders: &[Lease],
        figure: |s| Some(s[0].outage?.stale_reads.into()),
        aim: Aim::AtMost(0.0),
    },
];

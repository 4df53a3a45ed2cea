//! The performance goals. Those that depend on the machine are mostly ratios within a round.

use benches::figures::{Aim, Judged, Spread};

use crate::results::{Results, Run};

/// A figure, and what it should be.
pub(crate) struct Goal {
    what: &'static str,
    aim: Aim,
    /// The figure of one round; none if it was not measured.
    figure: fn(&Round<'_>) -> Option<f64>,
}

/// The runs of one round.
pub(crate) struct Round<'a>(&'a Results, usize);

impl Round<'_> {
    fn of(&self, workload: &str, system: &str, figure: fn(&Run) -> f64) -> Option<f64> {
        self.0.find(workload, system, self.1).map(figure)
    }

    fn writes(&self, workload: &str, system: &str) -> Option<f64> {
        self.of(workload, system, |run| run.writes.per_s)
    }

    fn reads(&self, workload: &str, system: &str) -> Option<f64> {
        self.of(workload, system, |run| run.reads.per_s)
    }

    fn micros(&self, workload: &str, system: &str) -> Option<f64> {
        self.of(workload, system, |run| run.figure_us.unwrap_or(run.writes.p50_us))
    }
}

const CAS: &str = "cas, 64 streams";
const CAS_ON_4: &str = "cas, 64 streams on 4 connections";
const HEADS: &str = "heads, 64 clients, 20 % writes";
const OTHERS: &str = "fresh, others written";
const SAME: &str = "fresh, the same written";
const OURS: &str = "Headwater";

/// Every goal that this program can judge.
pub(crate) const GOALS: &[Goal] = &[
    Goal {
        what: "CaS/s, a connection for each stream / PostgreSQL, READ COMMITTED",
        aim: Aim::AtLeast(5.0),
        figure: |round| Some(round.writes(CAS, OURS)? / round.writes(CAS, "PostgreSQL")?),
    },
    Goal {
        what: "CaS/s, a connection for each stream / etcd, one node",
        aim: Aim::AtLeast(5.0),
        figure: |round| Some(round.writes(CAS, OURS)? / round.writes(CAS, "etcd")?),
    },
    Goal {
        what: "CaS/s, 4 connections / PostgreSQL, READ COMMITTED",
        aim: Aim::AtLeast(10.0),
        figure: |round| Some(round.writes(CAS_ON_4, OURS)? / round.writes(CAS, "PostgreSQL")?),
    },
    Goal {
        what: "CaS/s, 4 connections / etcd, one node",
        aim: Aim::AtLeast(10.0),
        figure: |round| Some(round.writes(CAS_ON_4, OURS)? / round.writes(CAS, "etcd")?),
    },
    Goal {
        what: "strong heads/s of an RO, 20 % writes / etcd, linearizable",
        aim: Aim::AtLeast(5.0),
        figure: |round| Some(round.reads(HEADS, OURS)? / round.reads(HEADS, "etcd")?),
    },
    Goal {
        what: "strong heads/s of an RO, 20 % writes / PostgreSQL's primary",
        aim: Aim::AtLeast(2.0),
        figure: |round| Some(round.reads(HEADS, OURS)? / round.reads(HEADS, "PostgreSQL")?),
    },
    Goal {
        what: "strong / eventual heads/s of an RO, other shards written",
        aim: Aim::AtLeast(0.95),
        figure: |round| Some(round.reads(OTHERS, "strong")? / round.reads(OTHERS, "eventual")?),
    },
    Goal {
        what: "strong / eventual heads/s of an RO, the same shards written",
        aim: Aim::AtLeast(0.8),
        figure: |round| Some(round.reads(SAME, "strong")? / round.reads(SAME, "eventual")?),
    },
    Goal {
        what: "strong / eventual p99 of an RO, other shards written",
        aim: Aim::AtMost(1.25),
        figure: |round| {
            let p99 = |system| round.of(OTHERS, system, |run| run.reads.p99_us);
            Some(p99("strong")? / p99("eventual")?)
        },
    },
    Goal {
        what: "a single client's CaS / (fdatasync + round trip)",
        aim: Aim::AtMost(1.25),
        figure: |round| {
            let least = round.micros("single", "fdatasync")? + round.micros("single", "round trip")?;
            Some(round.micros("single", OURS)? / least)
        },
    },
    Goal {
        what: "from the writer's answer to a reader at an RO / half a round trip",
        aim: Aim::AtMost(2.0),
        figure: |round| Some(round.micros("visible", OURS)? / (round.micros("single", "round trip")? / 2.0)),
    },
    Goal { what: "the mix: CaS/s", aim: Aim::AtLeast(50_000.0), figure: |round| round.writes("mix", OURS) },
    Goal {
        what: "the mix: CaS, p50 ms",
        aim: Aim::AtMost(25.0),
        figure: |round| round.of("mix", OURS, |run| run.writes.p50_us / 1000.0),
    },
    Goal {
        what: "the mix: CaS, p99 ms",
        aim: Aim::AtMost(50.0),
        figure: |round| round.of("mix", OURS, |run| run.writes.p99_us / 1000.0),
    },
    Goal {
        what: "the mix: reads, p50 ms",
        aim: Aim::AtMost(5.0),
        figure: |round| round.of("mix", OURS, |run| run.reads.p50_us / 1000.0),
    },
    Goal {
        what: "the mix: reads, p99 ms",
        aim: Aim::AtMost(15.0),
        figure: |round| round.of("mix", OURS, |run| run.reads.p99_us / 1000.0),
    },
];

impl Goal {
    /// None if it was not measured.
    pub(crate) fn judge(&self, results: &Results) -> Option<Judged> {
        let rounds = (0..results.rounds()).filter_map(|round| (self.figure)(&Round(results, round)));
        let found = Spread::of(rounds.collect())?;
        Some(Judged::new(self.what, self.aim, found))
    }
}

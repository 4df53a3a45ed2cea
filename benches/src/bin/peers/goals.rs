//! The performance goals. Those that depend on the machine are mostly ratios within a round.

use benches::figures::{Aim, Judged, Spread};

use crate::contender::Contender::{
    self, BaselineShm, BaselineTcp, Etcd, Etcd3, HeadwaterFlushed, HeadwaterLone, HeadwaterShm, HeadwaterTcp,
    PgQuorum, PgReadCommitted,
};
use crate::contest::{
    CAS, CAS_ON_4, COMMIT_FLUSHED, COMMIT_LOCAL, LARGE, MIX, OTHERS, SAME, SEQUENTIAL, SINGLE, VISIBLE,
};
use crate::results::{Results, Run};
use crate::usage::Memory;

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

    /// A figure of `ours` over the same figure of `theirs`.
    fn ratio(
        &self,
        workload: &str,
        ours: Contender,
        theirs: Contender,
        figure: fn(&Run) -> f64,
    ) -> Option<f64> {
        Some(self.of(workload, ours.name(), figure)? / self.of(workload, theirs.name(), figure)?)
    }

    fn reads(&self, workload: &str, system: &str) -> Option<f64> {
        self.of(workload, system, read_rate)
    }

    fn micros(&self, workload: &str, system: &str) -> Option<f64> {
        self.of(workload, system, |run| run.figure_us.unwrap_or(run.writes.p50_us))
    }

    fn flushed_over_local(&self, system: Contender) -> Option<f64> {
        Some(self.micros(COMMIT_FLUSHED, system.name())? / self.micros(COMMIT_LOCAL, system.name())?)
    }

    /// Each node's memory over its live data after the mix, the RW first.
    fn memory(&self) -> impl Iterator<Item = f64> {
        self.0
            .find(MIX, OURS, self.1)
            .into_iter()
            .flat_map(|run| run.memory.iter().map(Memory::over_live_data))
    }
}

fn write_rate(run: &Run) -> f64 {
    run.writes.per_s
}

fn read_rate(run: &Run) -> f64 {
    run.reads.per_s
}

const HEADS: &str = "heads, 64 clients, 20 % writes";
const ONE_READER: &str = "heads, 1 clients, 0 % writes";
const OURS: &str = HeadwaterShm.name();

/// Read latency must not regress. The 5 % allow for noise, without which equal builds would miss every other time.
const NO_REGRESSION: Aim = Aim::AtMost(1.05);

/// Every goal that this program can judge. Write rates are compared only at equal durability.
pub(crate) const GOALS: &[Goal] = &[
    Goal {
        what: "CaS/s, 64 connections: lone RW / lone PostgreSQL",
        aim: Aim::AtLeast(5.0),
        figure: |round| round.ratio(CAS, HeadwaterLone, PgReadCommitted, write_rate),
    },
    Goal {
        what: "CaS/s, 64 connections: lone RW / one etcd node",
        aim: Aim::AtLeast(5.0),
        figure: |round| round.ratio(CAS, HeadwaterLone, Etcd, write_rate),
    },
    Goal {
        what: "CaS/s, 64 connections: flushed 1 on tcp / PostgreSQL, synchronous standby",
        aim: Aim::AtLeast(4.0),
        figure: |round| round.ratio(CAS, HeadwaterFlushed, PgQuorum, write_rate),
    },
    Goal {
        what: "CaS/s, 64 connections: flushed 1 on tcp / three etcd nodes",
        aim: Aim::AtLeast(5.0),
        figure: |round| round.ratio(CAS, HeadwaterFlushed, Etcd3, write_rate),
    },
    Goal {
        what: "CaS/s: lone RW on 4 connections / lone PostgreSQL on 64",
        aim: Aim::AtLeast(10.0),
        figure: |round| {
            Some(
                round.of(CAS_ON_4, HeadwaterLone.name(), write_rate)?
                    / round.of(CAS, PgReadCommitted.name(), write_rate)?,
            )
        },
    },
    Goal {
        what: "CaS/s: lone RW on 4 connections / one etcd node on 64",
        aim: Aim::AtLeast(10.0),
        figure: |round| {
            Some(
                round.of(CAS_ON_4, HeadwaterLone.name(), write_rate)?
                    / round.of(CAS, Etcd.name(), write_rate)?,
            )
        },
    },
    Goal {
        what: "one client's CaS p50: flushed 1 / local, ROs on tcp",
        aim: Aim::AtMost(1.3),
        figure: |round| round.flushed_over_local(HeadwaterTcp),
    },
    Goal {
        what: "one client's CaS p50: flushed 1 / local, ROs on shm",
        aim: Aim::AtMost(1.3),
        figure: |round| round.flushed_over_local(HeadwaterShm),
    },
    Goal {
        what: "bytes/s: 64 KiB entries, lone RW / sequential 64 KiB writes, fdatasync per MiB",
        aim: Aim::AtLeast(0.7),
        figure: |round| {
            let bytes = |system| round.0.find(LARGE, system, round.1)?.bytes_per_s;
            Some(bytes(HeadwaterLone.name())? / bytes(SEQUENTIAL)?)
        },
    },
    Goal {
        what: "strong heads/s of an RO, 20 % writes / etcd, linearizable",
        aim: Aim::AtLeast(5.0),
        figure: |round| round.ratio(HEADS, HeadwaterShm, Etcd, read_rate),
    },
    Goal {
        what: "strong heads/s of an RO, 20 % writes / PostgreSQL's primary",
        aim: Aim::AtLeast(2.0),
        figure: |round| round.ratio(HEADS, HeadwaterShm, PgReadCommitted, read_rate),
    },
    Goal {
        what: "one client's strong head p50, RO on shm / baseline",
        aim: NO_REGRESSION,
        figure: |round| round.ratio(ONE_READER, HeadwaterShm, BaselineShm, |run| run.reads.p50_us),
    },
    Goal {
        what: "one client's strong head p50, RO on tcp / baseline",
        aim: NO_REGRESSION,
        figure: |round| round.ratio(ONE_READER, HeadwaterTcp, BaselineTcp, |run| run.reads.p50_us),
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
        what: "one client's CaS p50: lone RW / (fdatasync + round trip)",
        aim: Aim::AtMost(1.25),
        figure: |round| {
            let least = round.micros(SINGLE, "fdatasync")? + round.micros(SINGLE, "round trip")?;
            Some(round.micros(SINGLE, HeadwaterLone.name())? / least)
        },
    },
    Goal {
        what: "from the writer's answer to a reader at an RO / half a round trip",
        aim: Aim::AtMost(2.0),
        figure: |round| Some(round.micros(VISIBLE, OURS)? / (round.micros(SINGLE, "round trip")? / 2.0)),
    },
    Goal {
        what: "the mix: CaS/s / baseline",
        aim: Aim::AtLeast(1.7),
        figure: |round| round.ratio(MIX, HeadwaterShm, BaselineShm, write_rate),
    },
    Goal {
        what: "the mix: growth of the RW's anonymous memory / live data",
        aim: Aim::AtMost(1.2),
        figure: |round| round.memory().next(),
    },
    Goal {
        what: "the mix: growth of the larger RO's anonymous memory / live data",
        aim: Aim::AtMost(1.2),
        figure: |round| round.memory().skip(1).reduce(f64::max),
    },
    Goal {
        what: "the mix: CaS/s",
        aim: Aim::AtLeast(50_000.0),
        figure: |round| round.of(MIX, OURS, write_rate),
    },
    Goal {
        what: "the mix: CaS, p50 ms",
        aim: Aim::AtMost(25.0),
        figure: |round| round.of(MIX, OURS, |run| run.writes.p50_us / 1000.0),
    },
    Goal {
        what: "the mix: CaS, p99 ms",
        aim: Aim::AtMost(50.0),
        figure: |round| round.of(MIX, OURS, |run| run.writes.p99_us / 1000.0),
    },
    Goal {
        what: "the mix: reads, p50 ms",
        aim: Aim::AtMost(5.0),
        figure: |round| round.of(MIX, OURS, |run| run.reads.p50_us / 1000.0),
    },
    Goal {
        what: "the mix: reads, p99 ms",
        aim: Aim::AtMost(15.0),
        figure: |round| round.of(MIX, OURS, |run| run.reads.p99_us / 1000.0),
    },
];

impl Goal {
    /// None if it was not measured. A round in which a divisor is zero does not count.
    pub(crate) fn judge(&self, results: &Results) -> Option<Judged> {
        let rounds = (0..results.rounds()).filter_map(|round| (self.figure)(&Round(results, round)));
        let found = Spread::of(rounds.filter(|figure| figure.is_finite()).collect())?;
        Some(Judged::new(self.what, self.aim, found))
    }
}

#[cfg(test)]
mod tests;

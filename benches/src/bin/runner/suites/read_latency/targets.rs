//! The targets. Each text starts with the number by which `--targets` selects it.

use crate::results::{Figure::*, *};
use crate::targets::{Target, at_least, at_most};

/// A shm link has no lease holder.
const HOT: &str = "hot, (tcp|.*ms|verbs), .*";
const COMMIT: &str = "commit, (tcp|.*ms|verbs), .*";
const OUTAGE: &str = "(killed|frozen), .*";

const VERBS_INPUTS: [&str; 2] = ["eventual", "ib-read-lat"];
const VERBS: Figure = Computed(|row| {
    let [eventual, rdma_read] = VERBS_INPUTS.map(|contender| row.of(contender).get(READ_P50));
    row.get(READ_P50) / (eventual + 1.5 * rdma_read)
});

#[rustfmt::skip]
pub(crate) const TARGETS: &[Target] = &[
    at_least(0.9, "1. fetching: rate / eventual").on("head, tcp, 64 clients", "fetching", Ratio(READ_RATE, "eventual")),
    at_most(1.15, "2. fetching: p50 / RW directly").on("head, 1ms, 16 clients", "fetching", Ratio(READ_P50, "rw")),
    at_most(0.3, "2. fetching: fetches per read").on("head, 1ms, 16 clients", "fetching", Per("/fetches", "/served")),
    at_most(1.0, "3. fetching: p50 / (eventual + 1.5 x `ib_read_lat`)").on("head, verbs, 1 client", "fetching", VERBS),
    at_most(1.1, "4. lease: p50 / eventual").on("head, .*", "lease", Ratio(READ_P50, "lease-eventual")),
    at_most(1.25, "4. lease: p99 / eventual").on("head, .*", "lease", Ratio(READ_P99, "lease-eventual")),
    at_least(0.95, "4. lease: rate / eventual").on("head, .*", "lease", Ratio(READ_RATE, "lease-eventual")),
    at_least(15.0, "5. etcd follower: p50 / lease").on("head, 1ms, 1 client", "etcd", Ratio(READ_P50, "lease")),
    at_least(15.0, "5. PostgreSQL: p50 / lease").on("head, 1ms, 1 client", "pg-primary", Ratio(READ_P50, "lease")),
    at_most(1.0, "6. lease, hot shard: p50 / fetching").on(HOT, "lease", Ratio(READ_P50, "fetching")),
    at_most(1.0, "6. lease, hot shard: p99 / fetching").on(HOT, "lease", Ratio(READ_P99, "fetching")),
    at_most(1.1, "7. commit with a holder: p50 / `received 1`").on(COMMIT, "lease", Ratio(WRITE_P50, "received")),
    at_most(1.0, "8. holder failure: write pauses").on(OUTAGE, "lease", Field("/outage/pauses")).in_every_round(),
    at_most(200.0, "8. holder failure: longest write, ms")
        .on(OUTAGE, "lease", Field("/outage/longest_ms")).in_every_round(),
    at_most(0.0, "8. holder failure: stale reads").on(OUTAGE, "lease", Field("/outage/stale_reads")).in_every_round(),
];

/// The contenders that a target needs.
pub(super) fn inputs(target: &Target) -> Vec<&'static str> {
    match target.figure {
        Ratio(_, other) => vec![target.contender, other],
        Computed(_) => [&[target.contender][..], &VERBS_INPUTS].concat(),
        _ => vec![target.contender],
    }
}

//! The targets. Write rates are compared only at equal durability. `--json` identifies each target by its text.

use super::cases::*;
use crate::machine::{LATENCY, write_floor};
use crate::results::{Figure::*, *};
use crate::targets::{Target, at_least, at_most};

/// Without an allowance for noise, equal builds would miss every other time.
const NO_REGRESSION: f64 = 1.05;
const OVER_LOCAL: Figure = Computed(|row| row.get(WRITE_P50) / row.at(COMMIT_LOCAL).get(WRITE_P50));

/// The growth of a node's anonymous memory per byte of live data.
fn memory(row: Row<'_>, node: usize) -> f64 {
    let bytes = |kind| row.get(&format!("/memory/{node}/{kind}_bytes"));
    (bytes("anonymous") - bytes("empty")) / bytes("live")
}

#[rustfmt::skip]
pub(crate) const TARGETS: &[Target] = &[
    at_least(6.0, "CaS/s, 64 connections: lone RW / lone PostgreSQL").on(CAS, LONE.0, Ratio(WRITE_RATE, PG.0)),
    at_least(5.0, "CaS/s, 64 connections: lone RW / one etcd node").on(CAS, LONE.0, Ratio(WRITE_RATE, ETCD.0)),
    at_least(5.0, "CaS/s, 64 connections: flushed 1 on tcp / PostgreSQL, synchronous standby")
        .on(CAS, FLUSHED.0, Ratio(WRITE_RATE, PG_QUORUM.0)),
    at_least(5.0, "CaS/s, 64 connections: flushed 1 on tcp / three etcd nodes")
        .on(CAS, FLUSHED.0, Ratio(WRITE_RATE, ETCD_3.0)),
    at_least(10.0, "CaS/s: lone RW on 4 connections / lone PostgreSQL on 64")
        .on(CAS_ON_4, LONE.0, Computed(|row| row.get(WRITE_RATE) / row.at(CAS).of(PG.0).get(WRITE_RATE))),
    at_least(10.0, "CaS/s: lone RW on 4 connections / one etcd node on 64")
        .on(CAS_ON_4, LONE.0, Computed(|row| row.get(WRITE_RATE) / row.at(CAS).of(ETCD.0).get(WRITE_RATE))),
    at_most(1.3, "one client's CaS p50: flushed 1 / local, ROs on tcp").on(COMMIT_FLUSHED, TCP.0, OVER_LOCAL),
    at_most(1.3, "one client's CaS p50: flushed 1 / local, ROs on shm").on(COMMIT_FLUSHED, SHM.0, OVER_LOCAL),
    at_least(0.7, "bytes/s: 64 KiB entries, lone RW / sequential 64 KiB writes, fdatasync per MiB")
        .on(LARGE, LONE.0, Ratio("/bytes_per_s", "sequential write")),
    at_least(5.0, "strong heads/s of an RO, 20 % writes / etcd, linearizable")
        .on(HEADS, SHM.0, Ratio(READ_RATE, ETCD.0)),
    at_least(2.0, "strong heads/s of an RO, 20 % writes / PostgreSQL's primary")
        .on(HEADS, SHM.0, Ratio(READ_RATE, PG.0)),
    at_most(NO_REGRESSION, "one client's strong head p50, RO on shm / baseline")
        .on(ONE_READER, SHM.0, Ratio(READ_P50, BASELINE_SHM.0)),
    at_most(NO_REGRESSION, "one client's strong head p50, RO on tcp / baseline")
        .on(ONE_READER, TCP.0, Ratio(READ_P50, BASELINE_TCP.0)),
    at_least(0.95, "CaS/s, one stream: lone RW / baseline")
        .on(BUILDS[0], LONE.0, Ratio(WRITE_RATE, BASELINE_LONE.0)),
    at_least(0.95, "CaS/s, one stream: flushed 1 on tcp / baseline")
        .on(BUILDS[0], FLUSHED.0, Ratio(WRITE_RATE, BASELINE_FLUSHED.0)),
    at_least(0.95, "CaS/s, 64 streams: lone RW / baseline")
        .on(BUILDS[1], LONE.0, Ratio(WRITE_RATE, BASELINE_LONE.0)),
    at_least(0.95, "CaS/s, 64 streams: flushed 1 on tcp / baseline")
        .on(BUILDS[1], FLUSHED.0, Ratio(WRITE_RATE, BASELINE_FLUSHED.0)),
    at_least(0.95, "strong / eventual heads/s of an RO, other shards written")
        .on(OTHERS, "strong", Ratio(READ_RATE, "eventual")),
    at_least(0.8, "strong / eventual heads/s of an RO, the same shards written")
        .on(SAME, "strong", Ratio(READ_RATE, "eventual")),
    at_most(1.25, "strong / eventual p99 of an RO, other shards written")
        .on(OTHERS, "strong", Ratio(READ_P99, "eventual")),
    at_most(1.25, "one client's CaS p50: lone RW / (fdatasync + round trip)")
        .on(SINGLE, LONE.0, Computed(|row| row.get(WRITE_P50) / write_floor(row))),
    at_most(2.0, "from the writer's answer to a reader at an RO / half a round trip")
        .on(VISIBLE, SHM.0, Computed(|row| 2.0 * row.get(LATENCY) / row.at(SINGLE).of("round trip").get(LATENCY))),
    at_least(0.9, "the mix: CaS/s / baseline").on(MIX, SHM.0, Ratio(WRITE_RATE, BASELINE_SHM.0)),
    at_most(1.2, "the mix: growth of the RW's anonymous memory / live data")
        .on(MIX, SHM.0, Computed(|row| memory(row, 0))),
    at_most(1.2, "the mix: growth of the larger RO's anonymous memory / live data")
        .on(MIX, SHM.0, Computed(|row| memory(row, 1).max(memory(row, 2)))),
    at_least(50_000.0, "the mix: CaS/s").on(MIX, SHM.0, Field(WRITE_RATE)),
    at_most(25.0, "the mix: CaS, p50 ms").on(MIX, SHM.0, InUnits(WRITE_P50, 1e3)),
    at_most(50.0, "the mix: CaS, p99 ms").on(MIX, SHM.0, InUnits(WRITE_P99, 1e3)),
    at_most(5.0, "the mix: reads, p50 ms").on(MIX, SHM.0, InUnits(READ_P50, 1e3)),
    at_most(15.0, "the mix: reads, p99 ms").on(MIX, SHM.0, InUnits(READ_P99, 1e3)),
];

//! Which workloads run on which systems. Those that a target compares are adjacent.

use benches::system::{Isolation, Standby};
use headwater_protocol::CommitMode;

use super::Args;
use crate::engine::{Case, case, selects};
use crate::servers::{Product, Setup, headwater, peer, postgresql};
use crate::workload::*;
use crate::{Result, machine};

type System = (&'static str, Setup);
pub(super) const LONE: System = ("Headwater, lone RW", headwater(0, "shm"));
pub(super) const SHM: System = ("Headwater", headwater(2, "shm"));
pub(super) const TCP: System = ("Headwater, ROs by tcp", headwater(2, "tcp"));
pub(super) const FLUSHED: System =
    ("Headwater, flushed 1 on tcp", Setup { flags: &[("commit", "flushed 1")], ..TCP.1 });
pub(super) const BASELINE_SHM: System = ("baseline", Setup { is_baseline: true, ..SHM.1 });
pub(super) const BASELINE_TCP: System = ("baseline, ROs by tcp", Setup { is_baseline: true, ..TCP.1 });
pub(super) const BASELINE_LONE: System = ("baseline, lone RW", Setup { is_baseline: true, ..LONE.1 });
pub(super) const BASELINE_FLUSHED: System =
    ("baseline, flushed 1 on tcp", Setup { is_baseline: true, ..FLUSHED.1 });
pub(super) const PG: System = ("PostgreSQL", postgresql(Standby::None));
pub(super) const PG_QUORUM: System = ("PostgreSQL, flushed on 1 of 2", peer(Product::PostgresqlQuorum));
pub(super) const ETCD: System = ("etcd", peer(Product::Etcd));
pub(super) const ETCD_3: System = ("etcd, 3 nodes", peer(Product::Etcd3));
const SQL: System = ("Headwater by PostgreSQL's protocol", Setup { product: Product::HeadwaterSql, ..SHM.1 });
const PG_SERIALIZABLE: System =
    ("PostgreSQL, SERIALIZABLE", peer(Product::Postgresql(Isolation::Serializable, Standby::None)));
const PG_STANDBY: System = ("PostgreSQL, standby", postgresql(Standby::RemoteApply));
const REDIS: System = ("Redis", peer(Product::Redis));
/// Runs only if `--systems` names it, because older distributions do not package it.
const VALKEY: System = ("Valkey", peer(Product::Valkey));

pub(super) const SINGLE: &str = "single";
pub(super) const VISIBLE: &str = "visible";
pub(super) const COMMIT_LOCAL: &str = "commit local";
pub(super) const COMMIT_FLUSHED: &str = "commit flushed 1";
pub(super) const CAS: &str = "cas, 64 streams";
pub(super) const CAS_ON_4: &str = "cas, 64 streams on 4 connections";
pub(super) const LARGE: &str = "64 KiB entries";
pub(super) const ONE_READER: &str = "heads, 1 clients, 0 % writes";
pub(super) const HEADS: &str = "heads, 64 clients, 20 % writes";
pub(super) const OTHERS: &str = "fresh, others written";
pub(super) const SAME: &str = "fresh, the same written";
pub(super) const MIX: &str = "mix";
pub(super) const BUILDS: [&str; 2] = ["builds, 1 stream", "builds, 64 streams"];

pub(super) const LARGE_LOAD: Load = writers(16, 64 << 10);
const MIX_LOAD: Load =
    Load { connections: 16, shards: 10_000, writes: 90, scans: 8, truncates: 1, ..readers(256, 4096) };

#[derive(Clone, Copy)]
pub(super) enum Job {
    /// The measured and the background load.
    Clients(Load, &'static Load),
    Visible,
    Machine(fn() -> Result<serde_json::Value>),
    File {
        passes: usize,
    },
}

const fn cas(streams: usize, connections: usize) -> Job {
    Job::Clients(Load { connections, ..writers(streams, 1024) }, &IDLE)
}

const fn commit(mode: CommitMode) -> Job {
    Job::Clients(Load { access: Access::Commit(mode), ..writers(1, 1024) }, &IDLE)
}

const fn heads(clients: usize, writes: usize) -> Job {
    Job::Clients(Load { writes, ..readers(clients, 1024) }, &IDLE)
}

const fn fresh(shards: usize, access: Access) -> Job {
    let load = Load { shards, access, pick: Pick::Uniform, ..readers(64, 256) };
    Job::Clients(load, &const { Load { connections: 1, ..background(2000.0) } })
}

const WRITERS: &[System] =
    &[PG, LONE, ETCD, PG_QUORUM, FLUSHED, ETCD_3, SHM, SQL, TCP, PG_SERIALIZABLE, PG_STANDBY, REDIS, VALKEY];
const BOTH_BUILDS: &[System] = &[LONE, BASELINE_LONE, FLUSHED, BASELINE_FLUSHED];
const READERS: &[System] = &[SHM, PG, ETCD, TCP, ETCD_3];

/// The scenario, its job, its systems, and how many of them `--quick` runs. With a name, it is a single case of that
/// name, which runs if any of the systems is selected.
type Entry = (&'static str, Job, &'static [System], usize, Option<&'static str>);
const ENTRIES: &[Entry] = &[
    (VISIBLE, Job::Visible, &[SHM], 1, None),
    (SINGLE, cas(1, 1), &[SHM, LONE], 2, None),
    (SINGLE, Job::Machine(machine::flush), &[SHM, LONE], 2, Some("fdatasync")),
    (SINGLE, Job::Machine(machine::round_trip), &[SHM, LONE], 2, Some("round trip")),
    (SINGLE, cas(1, 1), &[VALKEY, PG, ETCD, PG_QUORUM, FLUSHED, ETCD_3], 0, None),
    (COMMIT_LOCAL, commit(CommitMode::Local), &[TCP], 1, None),
    (COMMIT_FLUSHED, commit(CommitMode::Flushed(1)), &[TCP, SHM], 2, None),
    (COMMIT_LOCAL, commit(CommitMode::Local), &[SHM], 1, None),
    (CAS, cas(64, 64), WRITERS, 8, None),
    // PostgreSQL executes a connection's statements serially, so it gains nothing from fewer connections.
    (CAS_ON_4, cas(64, 4), &[LONE, SHM, TCP, FLUSHED], 2, None),
    ("cas, 1024 streams on 64 connections", cas(1024, 64), WRITERS, 0, None),
    (LARGE, Job::Clients(LARGE_LOAD, &IDLE), &[LONE], 1, None),
    (LARGE, Job::File { passes: 1 }, &[LONE], 1, Some("sequential write")),
    (LARGE, Job::File { passes: 2 }, &[LONE], 1, Some("sequential overwrite")),
    (ONE_READER, heads(1, 0), &[BASELINE_SHM, SHM, TCP, BASELINE_TCP, PG, ETCD, ETCD_3], 4, None),
    ("heads, 16 clients, 0 % writes", heads(16, 0), READERS, 0, None),
    ("heads, 64 clients, 0 % writes", heads(64, 0), READERS, 0, None),
    (HEADS, heads(64, 20), READERS, 3, None),
    (OTHERS, fresh(64, Access::Eventual), &[SHM], 1, Some("eventual")),
    (OTHERS, fresh(64, Access::Strong), &[SHM], 1, Some("strong")),
    (SAME, fresh(0, Access::Eventual), &[SHM], 1, Some("eventual")),
    (SAME, fresh(0, Access::Strong), &[SHM], 1, Some("strong")),
    (MIX, Job::Clients(MIX_LOAD, &IDLE), &[SHM, BASELINE_SHM], 2, None),
    (BUILDS[0], cas(1, 1), BOTH_BUILDS, 4, None),
    (BUILDS[1], cas(64, 64), BOTH_BUILDS, 4, None),
];

/// The scenario, its servers and its job.
type Task = (&'static str, Setup, Job);

/// Fails if `--only` or a `--systems` word selects nothing.
pub(super) fn selected(args: &Args, rounds: usize) -> Result<Vec<Case<Task>>> {
    let wants = |scenario| match scenario {
        SINGLE | VISIBLE => selects(&args.only, SINGLE) || selects(&args.only, VISIBLE),
        ONE_READER if args.quick && args.baseline.is_none() => false,
        _ if BUILDS.contains(&scenario) && args.baseline.is_none() => false,
        _ => selects(&args.only, scenario),
    };
    let (mut cases, mut unused) = (Vec::new(), args.systems.clone());
    for &(scenario, job, systems, quick, name) in ENTRIES.iter().filter(|entry| wants(entry.0)) {
        let systems =
            if args.quick { &systems[..quick] } else { systems }.iter().filter(|(system, setup)| {
                ((args.systems.is_empty() && *system != VALKEY.0)
                    || args.systems.iter().any(|word| selects(word, system)))
                    && (args.baseline.is_some() || !setup.is_baseline)
            });
        for &(system, setup) in systems.take(name.map_or(usize::MAX, |_| 1)) {
            let (name, mut job) = (name.unwrap_or(system), job);
            if let (Job::Clients(load, _), true) = (&mut job, system == PG.0) {
                load.access = Access::Primary;
            }
            unused.retain(|word| !selects(word, system) && !selects(word, name));
            cases.push(case(scenario, name, rounds, (scenario, setup, job)));
        }
    }
    match unused.first() {
        Some(word) => Err(format!("--systems {word:?} matches no system of the selected workloads").into()),
        None if cases.is_empty() => Err(format!("--only {:?} matches no workload", args.only).into()),
        None => Ok(cases),
    }
}

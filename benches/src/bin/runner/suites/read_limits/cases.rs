//! The scenarios, tables and targets. Contenders that a target compares are adjacent.

use headwater_protocol::Consistency::{self, Eventual, Strong};

use crate::report::{Column, Column::*, LOAD, SERVED, Table};
use crate::results::{Figure::*, *};
use crate::servers::{Product, READ_LEASE, Setup, headwater, peer};
use crate::targets::{Target, at_least, at_most};
use crate::workload::*;

type Contender = (&'static str, Setup, Load);
type Writes = (&'static str, Load);

pub(super) struct Scenario {
    pub(super) name: String,
    pub(super) contenders: &'static [Contender],
    pub(super) background: Load,
}

const fn reading(clients: usize, driver: Driver) -> Load {
    Load { shards: 1000, access: Access::Blocking(driver), ..readers(clients, 256) }
}

const fn pipelined(connections: usize, depth: usize, consistency: Consistency) -> Load {
    reading(connections, Driver::Pipeline { depth, consistency })
}

const fn over_sockets(connections: usize, depth: usize) -> [Contender; 4] {
    let (pair, strong) = (headwater(1, "tcp"), pipelined(connections, depth, Strong));
    [
        ("fetching", pair, strong),
        ("eventual", pair, pipelined(connections, depth, Eventual)),
        ("lease", Setup { flags: READ_LEASE, ..pair }, strong),
        ("Redis", peer(Product::RedisInMemory), strong),
    ]
}

const NO_WRITES: Writes = ("no writes", IDLE);
const BOTH: &[Writes] = &[NO_WRITES, ("200 writes/s", background(200.0))];

const SCENARIOS: &[(&str, &[Contender], &[Writes])] = &[
    ("pipelined", &over_sockets(8, 64), BOTH),
    ("64 connections", &over_sockets(64, 1), BOTH),
    ("one client", &over_sockets(1, 1), BOTH),
];

pub(super) fn scenarios() -> Vec<Scenario> {
    let all = SCENARIOS.iter().flat_map(|&(name, contenders, writes)| {
        writes.iter().map(move |&(writes, background)| Scenario {
            name: format!("{name}, {writes}"),
            contenders,
            background,
        })
    });
    all.collect()
}

const CPU: &[Column] = &[
    Median("server CPU µs/read", Per("/servers_cpu_us", "/reads/count")),
    Median("the RO's part", Per("/servers_cpu_us/1", "/reads/count")),
    Median("client CPU µs/read", Field("/cpu_us/generator")),
];

pub(super) const TABLES: &[Table] =
    &[Table("Reads over sockets", "(pipelined|64 connections|one client),.*", &[LOAD, CPU, SERVED])];

#[rustfmt::skip]
pub(crate) const TARGETS: &[Target] = &[
    at_least(0.85, "pipelined rate: fetching / eventual").on("pipelined.*", "fetching", Ratio(READ_RATE, "eventual")),
    at_least(0.9, "64 connections' rate: fetching / eventual").on("64 c.*", "fetching", Ratio(READ_RATE, "eventual")),
    at_most(2.1, "one client's p50: fetching / eventual").on("one client.*", "fetching", Ratio(READ_P50, "eventual")),
    at_least(1.5, "pipelined rate: lease / Redis GET").on("pipelined.*", "lease", Ratio(READ_RATE, "Redis")),
];

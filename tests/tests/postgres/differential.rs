//! Seeded random interleavings of several sessions, compared with PostgreSQL.
//!
//! PostgreSQL waits for locks where Headwater detects conflicts at commit, so the sessions cannot share a PostgreSQL
//! database. Each has a private one instead ([`reference`]), which follows the log of the transactions that Headwater
//! committed. That gives every statement its expected result without any waiting:
//!
//! - Under `READ COMMITTED`, the private database catches up before each statement. Under the other levels, it
//!   catches up before the transaction's first statement only, and so holds the snapshot. It still follows DDL.
//! - When Headwater commits a transaction, its writes are replayed at the end of the log and must give the same
//!   results. Under `SERIALIZABLE`, so must its reads.
//!
//! Rows, column names and types, tags, notices, SQLSTATEs and the transaction status must be equal. Headwater may
//! fail where PostgreSQL does not in two cases only. PostgreSQL is then made to fail at the same statement.
//!
//! - 40001, if a concurrent transaction has changed the catalog or a table that this one uses ([`transaction`]).
//!   A read from a snapshot may fail only after a removal, except in log format 2, which every third seed uses.
//! - The documented refusal that the generator predicts for that very statement ([`writes`]).
//!
//! `DIFFERENTIAL_SEEDS=100..200` runs other seeds.

mod request;
mod wire;
mod tables;
mod reads;
mod writes;
mod workload;
mod transaction;
mod reference;
mod run;

use std::collections::BTreeMap;
use std::ops::Range;

use headwater_tests::postgresql::PostgreSql;

use crate::forwarding::forwarding_cluster;
use crate::script::unrecorded;
use run::Run;

const SEEDS: Range<u64> = 0..3;
const REQUESTS_PER_SEED: usize = 1500;

/// How often each statement form succeeded on Headwater, and how often each kind of event occurred.
type Counts = BTreeMap<&'static str, usize>;

/// Minimum counts per seed, averaged over the seeds, so that a server that refuses too much fails.
const REQUIRED: &[(&str, usize)] = &[
    ("successful statement", 1000),
    ("commit", 120),
    ("concurrent commit at READ COMMITTED", 2),
    ("concurrent commit at REPEATABLE READ", 2),
    ("concurrent commit at SERIALIZABLE", 2),
    ("read of an older snapshot", 3),
    ("conflict", 3),
    ("documented refusal", 3),
    ("disconnect with writes", 1),
];

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("DIFFERENTIAL_SEEDS") else { return SEEDS };
    let seeds = text.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    seeds.filter(|seeds| !seeds.is_empty()).expect("DIFFERENTIAL_SEEDS is a range such as 100..200")
}

#[tokio::test]
async fn random_interleavings_match_postgresql() {
    let postgresql = PostgreSql::start().await;
    let mut counts = Counts::new();
    for seed in seeds() {
        let cluster = unrecorded(1).await;
        let mut run = Run::start(seed, &cluster, false, &postgresql, &mut counts).await;
        for _ in 0..REQUESTS_PER_SEED {
            run.step().await;
        }
        run.compare_contents().await;
    }
    println!("{counts:#?}");
    // One seed repeats a failure. It is too short for the rarest events.
    if seeds().count() == 1 {
        return;
    }
    let count = |name: &str| counts.get(name).copied().unwrap_or(0);
    for (event, minimum) in REQUIRED {
        assert!(count(event) >= minimum * seeds().count(), "too rare: {event}");
    }
    // A form is listed as soon as it is generated.
    for (form, successes) in &counts {
        assert!(*successes > 0, "never succeeded: {form}");
    }
}

#[tokio::test]
async fn forwarded_writes_match_postgresql() {
    let (postgresql, mut counts) = (PostgreSql::start().await, Counts::new());
    for seed in seeds().filter(|seed| seed % 3 != 2) {
        let cluster = forwarding_cluster("local", 1).await;
        let mut run = Run::start(seed, &cluster, true, &postgresql, &mut counts).await;
        for _ in 0..REQUESTS_PER_SEED / 2 {
            run.step().await;
        }
        run.compare_contents().await;
    }
}

//! What further replicas on tcp cost the RW, in counts and CPU time, which carry over to larger machines.

use std::path::PathBuf;
use std::time::Duration;

use benches::load::Schedule;
use headwater_protocol::CommitMode;
use serde_json::{Value, json};

use crate::clients::{Clients, without_errors};
use crate::engine::{Run, case};
use crate::report::{Column, Column::Median, Column::Range};
use crate::results::{Figure, Figure::*, READ_P50, WRITE_P50, merged};
use crate::servers::{Servers, Setup, headwater};
use crate::workload::{Access, IDLE, Load, readers, writers};
use crate::{Result, process};

pub(super) const LONE_WRITES: &str = "replicas, 100 writes/s";
pub(super) const MANY_WRITERS: &str = "replicas, 64 writers";
pub(super) const FETCHES: &str = "replicas, 16 readers";
pub(super) const ONE: &str = "1 non-voter";
pub(super) const MANY: &str = "16 non-voters";
pub(super) const CPU: Figure = Ratio("/rw_us", ONE);
pub(super) const WAKE_UPS: Figure = Ratio("/wake_ups", ONE);
pub(super) const FETCH_CPU: Figure = Ratio("/rw_us", "RW");
pub(super) const LATENCY: Figure = Ratio("/p50_us", "baseline");

pub(super) const COLUMNS: &[Column] = &[
    Median("RW CPU µs/operation", Field("/rw_us")),
    Range("/ one RO", CPU),
    Range("/ a read on the RW", FETCH_CPU),
    Median("wake-ups/operation", Field("/wake_ups")),
    Range("/ one RO", WAKE_UPS),
    Median("threads", Field("/threads")),
    Median("p50 µs", Field("/p50_us")),
    Range("/ baseline", LATENCY),
];

/// The ROs do not flush, because they would compete for the RW's disk.
const fn non_voters(count: usize) -> Setup {
    Setup {
        flags: &[("ring-bytes", "32MiB"), ("entry-bytes-max", "1MiB")],
        ro_flags: &[("voter", "off"), ("fsync", "off")],
        ..headwater(count, "tcp")
    }
}

pub(super) async fn measure(run: &mut Run, quick: bool, baseline: Option<PathBuf>) -> Result {
    let rounds = if quick { 3 } else { 9 };
    let lone = Load { rate: Some(100.0), ..writers(1, 256) };
    let reading = |access| Load { access, ..readers(16, 256) };
    let mut groups = vec![
        (LONE_WRITES, [(ONE, non_voters(1), lone), (MANY, non_voters(16), lone)]),
        (MANY_WRITERS, [(ONE, non_voters(1), writers(64, 256)), (MANY, non_voters(16), writers(64, 256))]),
        (
            FETCHES,
            [
                ("RW", non_voters(1), reading(Access::Primary)),
                (MANY, non_voters(16), reading(Access::EachReplica)),
            ],
        ),
    ];
    if baseline.is_some() {
        let voters = headwater(2, "tcp");
        let pair =
            |load| [("this build", voters, load), ("baseline", Setup { is_baseline: true, ..voters }, load)];
        let commits = Load { access: Access::Commit(CommitMode::Flushed(1)), ..writers(1, 256) };
        groups.push(("two voters, commits", pair(commits)));
        groups.push(("two voters, strong reads", pair(readers(1, 256))));
    }
    let mut servers = Servers { baseline, ..Servers::default() };
    for (scenario, contenders) in groups {
        servers.running.clear();
        let cases = contenders.map(|(name, setup, load)| case(scenario, name, rounds, (setup, load)));
        run.rounds(&cases, async |&(setup, load), _| {
            costs(&Clients::connect(servers.get(setup).await?, load, IDLE).await?).await
        })
        .await?;
    }
    Ok(())
}

/// Runs the load for a second, and returns the RW's costs for each operation.
async fn costs(clients: &Clients) -> Result<Value> {
    let pid = clients.servers.cluster()?.rw().pid();
    let schedule = Schedule { warmup: Duration::ZERO, measured: Duration::from_secs(1), rate: None };
    let wake_ups = process::wake_ups(pid)?;
    let cpu = process::CpuTimer::start(pid)?;
    let figures = without_errors(clients.measure(schedule).await?)?;
    let operations = figures["operations"].as_f64().unwrap_or(f64::NAN);
    let costs = json!({
        "rw_us": cpu.micros()? / operations,
        "wake_ups": process::wake_ups(pid)?.saturating_sub(wake_ups) as f64 / operations,
        "threads": process::threads(pid)?.len(),
        "p50_us": figures.pointer(READ_P50).or(figures.pointer(WRITE_P50)),
    });
    Ok(merged(figures, &costs))
}

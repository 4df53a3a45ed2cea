//! The machine's own limits, with which the systems are compared.

use std::env::temp_dir;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use benches::load::Summary;
use benches::machine::{flush_times, quantiles, round_trips};
use benches::workers::payload;
use headwater_harness::cluster::{PATIENCE, free_port};
use serde_json::{Value, json};

use crate::Result;
use crate::results::Row;
use crate::workload::Load;

/// The field of a single latency, which is measured without a load.
pub(crate) const LATENCY: &str = "/figure_us";
const FILE_BYTES_MAX: u64 = 2 << 30;
const TMPFS_MAGIC: i128 = 0x0102_1994;

pub(crate) fn warn_if_in_memory(dir: &Path) -> Result {
    let file_system = rustix::fs::statfs(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    if i128::from(file_system.f_type) == TMPFS_MAGIC {
        eprintln!("warning: {} is in memory, so flushes there cost nothing", dir.display());
    }
    Ok(())
}

/// Flushes the file system of `dir`, so that a measurement does not pay for earlier writes and deletions.
pub(crate) fn sync(dir: &Path) -> Result {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

/// Pools five runs, because one alone depends on its file, or on where the scheduler puts its thread.
fn latency(times: fn() -> io::Result<Vec<Duration>>) -> Result<Value> {
    sync(&temp_dir())?;
    let times = (0..5).map(|_| times()).collect::<io::Result<Vec<_>>>()?.concat();
    Ok(json!({ "figure_us": quantiles(times).0.as_secs_f64() * 1e6 }))
}

/// A 4 KiB overwrite with `fdatasync`.
pub(crate) fn flush() -> Result<Value> {
    latency(|| flush_times(&temp_dir()))
}

pub(crate) fn round_trip() -> Result<Value> {
    latency(round_trips)
}

/// The least latency of a durable write, from the scenario that has the cases `fdatasync` and `round trip`.
pub(crate) fn write_floor(row: Row<'_>) -> f64 {
    row.of("fdatasync").get(LATENCY) + row.of("round trip").get(LATENCY)
}

/// Writes the load's entries to a file, with an `fdatasync` after one entry per client, which is the largest possible
/// group commit. The first pass appends, and later ones overwrite. Returns the rate of the last.
pub(crate) fn sequential_writes(load: Load, passes: usize, duration: Duration) -> Result<Value> {
    sync(&temp_dir())?;
    let (file, block, bytes) = (tempfile::tempfile()?, payload(load.entry_bytes), load.entry_bytes as u64);
    let mut writes = Summary { count: FILE_BYTES_MAX / bytes, ..Summary::default() };
    for _ in 0..passes {
        let (began, mut count) = (Instant::now(), 0);
        while count < writes.count && began.elapsed() < duration {
            for _ in 0..load.clients {
                file.write_all_at(&block, count * bytes)?;
                count += 1;
            }
            file.sync_data()?;
        }
        (writes.count, writes.per_s) = (count, (count as f64 / began.elapsed().as_secs_f64()).round());
    }
    Ok(json!({ "writes": writes }))
}

/// The bytes per second of iperf3 on one loopback connection.
pub(crate) fn iperf3() -> Result<f64> {
    let port = free_port().to_string();
    let spawn = |args: &[&str]| {
        let mut command = Command::new("iperf3");
        command.args(args).args(["--port", &port]).stdin(Stdio::null()).stdout(Stdio::piped());
        command.spawn().map_err(|e| format!("iperf3: {e}"))
    };
    let mut server = spawn(&["--server", "--one-off", "--bind", "127.0.0.1"])?;
    let (began, mut bits) = (Instant::now(), None);
    // The server may not listen yet.
    while bits.is_none() && began.elapsed() < PATIENCE {
        let output = spawn(&["--client", "127.0.0.1", "--time", "2", "--json"])?.wait_with_output()?;
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        bits = report["end"]["sum_received"]["bits_per_second"].as_f64();
    }
    server.kill().and_then(|()| server.wait())?;
    Ok(bits.ok_or("iperf3 reported no throughput")? / 8.0)
}

//! Reads, writes, restarts and storage with a history that exceeds memory.

mod data;
mod feed;
mod files;
mod idle;
mod reads;
mod replay;
mod retention;
mod shared;
mod streams;
mod writes;

use std::env::temp_dir;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;

use self::data::{Data, Store};
use super::recovery::restart;
use crate::engine::{Run, case, seconds};
use crate::report::{self, Column, Column::*, LOAD, Table};
use crate::results::{Figure::*, MIB, READ_P50, READ_P99, Sample, WRITE_RATE};
use crate::servers::programs_dir;
use crate::targets::{Target, at_least, at_most};
use crate::{Result, machine, raw};

/// Measures reads, writes, restarts and storage with a history that exceeds memory
#[derive(clap::Args, Clone)]
#[command(after_help = "`scripts/bench --help history` describes the method.")]
pub(crate) struct Args {
    /// Total size of the entries
    #[arg(long, default_value = "10240")]
    history_mib: u64,
    /// Memory quota of each node
    #[arg(long, default_value = "207")]
    quota_mib: u64,
    /// Number of shards
    #[arg(long, default_value = "10000")]
    shards: NonZeroU64,
    /// Size of an entry
    #[arg(long, default_value = "1024")]
    entry_bytes: NonZeroUsize,
    /// Transport of an RO that serves the reads [default: a lone RW]
    #[arg(long, value_name = "TRANSPORT", value_parser = ["shm", "tcp"])]
    ro: Option<String>,
    /// Directory with another rw-node and ro-node, whose write rate in memory is compared
    #[arg(long, value_name = "DIR", value_parser = programs_dir)]
    baseline: Option<PathBuf>,
    /// Rounds of writes and restarts; reads have five times as many
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    /// Duration of a round of writes
    #[arg(long, default_value = "3", value_parser = seconds)]
    seconds: Duration,
    /// Writes per second in the open loop
    #[arg(long, default_value = "20000")]
    write_rate: NonZeroU64,
    /// Measure only shared storage, with a local S3 server; --ro defaults to tcp
    #[arg(long, conflicts_with_all = ["baseline", "seconds", "write_rate"])]
    shared_storage: bool,
    /// Measure only this number of streams of 20 events of 200 bytes, with a local S3 server
    #[arg(long, conflicts_with_all = ["shared_storage", "baseline", "seconds", "write_rate", "history_mib", "shards", "entry_bytes", "ro"])]
    streams: Option<NonZeroU64>,
    /// Measure only this number of streams of five events of 200 bytes, most of which become idle
    #[arg(long, conflicts_with_all = ["streams", "shared_storage", "baseline", "seconds", "write_rate", "history_mib", "shards", "entry_bytes", "ro"])]
    idle: Option<NonZeroU64>,
    /// Measure only the feed, on this number of streams of two events of 200 bytes, and on a tenth of them
    #[arg(long, conflicts_with_all = ["idle", "streams", "shared_storage", "baseline", "seconds", "write_rate", "history_mib", "shards", "entry_bytes", "ro"])]
    replay: Option<NonZeroU64>,
}

const FULL: &str = "full history";
const TENTH: &str = "a tenth";
const IN_MEMORY: &str = "in memory";
const BESIDE_SCANS: &str = "beside cold scans";
/// Shares only the machine with the scans.
const CONTROL: &str = "beside another node's cold scans";

const COLUMNS: &[Column] = &[
    Range("p99 beside a file, µs", Field("/beside_file_p99_us")),
    Range("p99 otherwise, µs", Field("/otherwise_p99_us")),
    Median("removed entries", Field("/removed")),
    Median("passes", Field("/passes")),
    Median("scans/s", Field("/scans_per_s")),
    Median("disk KiB per scan", Field("/disk_kib")),
    Median("live MiB", InUnits("/live_bytes", MIB)),
    Median("log MiB", InUnits("/log_bytes", MIB)),
    Median("written MiB", InUnits("/written_bytes", MIB)),
    Median("to history files", InUnits("/history/written_bytes", MIB)),
    Median("to checkpoints", InUnits("/all_checkpoints_bytes", MIB)),
    Median("disk MiB", InUnits("/disk_bytes", MIB)),
    Median("history files", Field("/history/files")),
    Median("retried writes", Field("/retries")),
    Median("checkpoint MiB", InUnits("/checkpoint_bytes", MIB)),
    Median("peak resident MiB", InUnits("/peak_bytes", MIB)),
    Range("s", Field("/restart_s")),
    Range("MiB/s", InUnits("/bytes_per_s", MIB)),
];
const TABLES: &[Table] = &[
    Table("Writes", ".*writes", &[LOAD, COLUMNS]),
    Table("Writes under retention", "retention", &[LOAD, COLUMNS]),
    Table("Storage", "storage", &[COLUMNS]),
    Table("Reads", "heads|cold scans", &[LOAD, COLUMNS]),
    Table("Restarts", "restart", &[COLUMNS]),
    Table("History files from disk", "files", &[COLUMNS]),
];
const TARGETS: &[Target] = &[
    at_most(1.05, "head p50 / in memory").on("heads", FULL, Ratio(READ_P50, IN_MEMORY)),
    at_most(1.05, "head p99 / in memory").on("heads", FULL, Ratio(READ_P99, IN_MEMORY)),
    at_most(1.25, "head p50 / in memory").on("heads", BESIDE_SCANS, Ratio(READ_P50, IN_MEMORY)),
    at_most(1.25, "head p99 / in memory").on("heads", BESIDE_SCANS, Ratio(READ_P99, IN_MEMORY)),
    at_most(1.25, "head p99 / in memory").on("heads", CONTROL, Ratio(READ_P99, IN_MEMORY)),
    at_least(0.8, "writes/s / baseline").on("writes", "this build", Ratio(WRITE_RATE, "baseline")),
    at_most(1.2, "write p99 beside a file / otherwise").on(
        ".*writes",
        "this build",
        Per("/beside_file_p99_us", "/otherwise_p99_us"),
    ),
    at_most(1.2, "restart / a tenth").on("restart", FULL, Ratio("/restart_s", TENTH)),
    at_most(1.2, "checkpoint / a tenth").on("storage", FULL, Ratio("/checkpoint_bytes", TENTH)),
    at_least(0.5, "feed / sequential read").on("files", "feed", Ratio("/bytes_per_s", "read")),
    at_most(1.0, "cold scan p50 / PostgreSQL").on("cold scans", "Headwater", Ratio(READ_P50, "PostgreSQL")),
    at_most(4.0, "written / log bytes").on("storage", FULL, Per("/written_bytes", "/log_bytes")),
    at_most(2.2, "disk / live bytes").on("storage", FULL, Per("/disk_bytes", "/live_bytes")),
    at_most(2.2, "disk / live bytes").on("retention", "max-age", Per("/disk_bytes", "/live_bytes")),
    at_most(2.2, "disk / live bytes").on("retention", "max-bytes", Per("/disk_bytes", "/live_bytes")),
    at_most(2.2, "disk / live bytes").on("retention", "max-entries", Per("/disk_bytes", "/live_bytes")),
    at_least(0.8, "writes/s / no policy").on("retention", "max-age", Ratio(WRITE_RATE, retention::NO_POLICY)),
    at_least(0.8, "writes/s / no policy").on(
        "retention",
        "max-bytes",
        Ratio(WRITE_RATE, retention::NO_POLICY),
    ),
    at_least(0.8, "writes/s / no policy").on(
        "retention",
        "max-entries",
        Ratio(WRITE_RATE, retention::NO_POLICY),
    ),
];

pub(crate) fn main(args: &Args) -> Result {
    machine::warn_if_in_memory(&temp_dir())?;
    if let Some(streams) = args.replay {
        return replay::main(args, streams);
    }
    if let Some(streams) = args.idle {
        return idle::main(args, streams);
    }
    if let Some(streams) = args.streams {
        return streams::main(args, streams);
    }
    if Data::of(args).cold_seqnos < reads::SCAN_ENTRIES {
        return Err("too few evicted entries per shard: raise --history-mib, or lower --shards".into());
    }
    if args.shared_storage {
        return shared::main(args);
    }
    let run = Run::new("target/history.jsonl", raw::plain)?;
    let results = run.execute(Some(1), async |run| measure(run, args).await)?;
    report::print(&results, TABLES, TARGETS)
}

async fn measure(run: &mut Run, args: &Args) -> Result {
    let (entries, rounds, quota) =
        (Data::of(args).entries, args.rounds.get(), format!("{}MiB", args.quota_mib));
    let limited = async || Store::launch(args, None, &[("memory-quota", &quota)]).await;
    let mut full = limited().await?;
    full.fill(entries / 2).await?;
    writes::measure(run, args, &mut full).await?;

    let mut tenth = limited().await?;
    for (name, store, entries) in [(FULL, &mut full, entries), (TENTH, &mut tenth, entries / 10)] {
        store.fill(entries).await?;
        store.fill_to_mid_checkpoint().await?;
        run.record(Sample::new("storage", name, 0, store.storage().await?))?;
    }

    let mut in_memory = Store::launch(args, None, &[("evict-above", "off")]).await?;
    in_memory.fill(entries / 10).await?;
    reads::heads(run, &full, &in_memory, 5 * rounds).await?;
    drop(in_memory);

    feed::measure(run, &full, 2 * rounds).await?;
    run.rounds(&[FULL, TENTH].map(|name| case("restart", name, rounds, name)), async |&name, _| {
        let store = if name == FULL { &mut full } else { &mut tenth };
        store.settle().await?;
        Ok(json!({ "restart_s": restart(&mut store.cluster, 0).await? }))
    })
    .await?;
    drop(tenth);
    reads::cold_scans(run, &full, 5 * rounds).await?;
    retention::measure(run, args, &mut full).await
}

//! Many short streams that were written in turn, so that each is spread over the whole history.

use std::fs::Permissions;
use std::num::{NonZeroU64, NonZeroUsize};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use benches::system::program;
use futures_util::TryStreamExt;
use headwater_client::{Options, RetentionPolicy};
use headwater_harness::cluster::{Node, connect};
use headwater_tests::postgresql::PostgreSql;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_postgres::NoTls;

use super::Args;
use super::data::{Data, Store};
use super::reads::Scanner;
use super::shared::cluster::Cluster;
use crate::embedded::Embedded;
use crate::engine::{Run, case};
use crate::process::{CpuTimer, proc_count};
use crate::report::{self, Column::*, Table};
use crate::results::{Figure::*, MIB, Sample};
use crate::targets::{Target, at_most};
use crate::{Result, raw};

const EVENTS: u64 = 20;
const EVENT_BYTES: NonZeroUsize = NonZeroUsize::new(200).expect("it is not zero");
const LOADS_PER_ROUND: u64 = 5000;
/// Files are taken to be final once none has been written for this long.
const QUIET: Duration = Duration::from_secs(20);

const TABLES: &[Table] = &[
    Table(
        "Loading an old stream",
        "load",
        &[&[Range("CPU, µs", Field("/cpu_us")), Median("KiB read", Field("/kib"))]],
    ),
    Table(
        "Bytes",
        "bulk|storage|max-age",
        &[&[Median("MiB", InUnits("/bytes", MIB)), Median("needed MiB", InUnits("/needed", MIB))]],
    ),
];
const TARGETS: &[Target] = &[
    at_most(1.5, "CPU / PostgreSQL").on("load", "Headwater", Ratio("/cpu_us", "PostgreSQL")),
    at_most(3.0, "read / needed").on("bulk", "COPY", Per("/bytes", "/needed")),
    at_most(3.0, "read / needed").on("bulk", "export", Per("/bytes", "/needed")),
    at_most(3.0, "read / needed").on("bulk", "embedded", Per("/bytes", "/needed")),
    at_most(4.0, "written / log bytes").on("storage", "Headwater", Per("/bytes", "/needed")),
    at_most(2.0, "downloaded / offloaded").on("max-age", "Headwater", Per("/bytes", "/needed")),
];

pub(super) fn main(args: &Args, streams: NonZeroU64) -> Result {
    let args = &Args { shards: streams, entry_bytes: EVENT_BYTES, ..args.clone() };
    let run = Run::new("target/history-streams.jsonl", raw::plain)?;
    let results = run.execute(Some(1), async |run| {
        // Scrubbing would count toward the bytes that are read.
        let mut store = Store::launch(
            args,
            None,
            &[("memory-quota", &format!("{}MiB", args.quota_mib)), ("scrub-every", "off")],
        )
        .await?;
        store.data.entries = streams.get() * EVENTS;
        store.fill(store.data.entries).await?;
        until_quiet(store.cluster.rw()).await;
        let storage = store.storage().await?;
        let written = json!({ "bytes": storage["written_bytes"], "needed": storage["log_bytes"] });
        run.record(Sample::new("storage", "Headwater", 0, written))?;
        // These also bring the files into the page cache.
        bulk_reads(run, store.cluster.rw(), streams.get()).await?;
        loads(run, store.cluster.rw(), store.data, args.rounds.get()).await?;
        drop(store);
        max_age(run, args).await
    })?;
    report::print(&results, TABLES, TARGETS)
}

pub(super) async fn until_quiet(node: &Node) {
    let mut written = None;
    loop {
        let now = node.status().await.history.unwrap_or_default().written_bytes;
        if written.replace(now) == Some(now) {
            return;
        }
        sleep(QUIET).await;
    }
}

pub(super) fn bytes_read(pid: u32) -> Result<u64> {
    proc_count(&format!("/proc/{pid}/io"), "rchar:")
}

async fn bulk_reads(run: &mut Run, node: &Node, streams: u64) -> Result {
    let needed = node.status().await.history.unwrap_or_default().data_bytes;
    if needed == 0 {
        return Err("no entry was evicted: raise --streams, or lower --quota-mib".into());
    }
    run.rounds(&["COPY", "export", "embedded"].map(|name| case("bulk", name, 1, name)), async |&name, _| {
        let (mut needed, before, address) = (needed, bytes_read(node.pid())?, node.address().to_owned());
        match name {
            "COPY" => {
                let address = node.status().await.doors.pg.ok_or("the node has no SQL listener")?;
                let (client, connection) =
                    tokio_postgres::connect(&format!("postgresql://postgres@{address}/postgres"), NoTls)
                        .await?;
                tokio::spawn(connection);
                client.copy_out("COPY consensus TO STDOUT").await?.try_for_each(async |_| Ok(())).await?;
            }
            "export" => {
                let mut export = Command::new(program(None, "headwater")?);
                // It writes a file for each entry, so it takes only the first thousand streams.
                needed = needed * streams.min(1000) / streams;
                let dir = tempfile::tempdir()?;
                export
                    .args(["--nodes", &address, "export", "--prefix", "s/00000"])
                    .arg(dir.path())
                    .stdout(Stdio::null());
                let status = spawn_blocking(move || export.status()).await??;
                status.success().then_some(()).ok_or("headwater export failed")?;
            }
            _ => spawn_blocking(move || Embedded::open(&address, "tcp", false).map(drop)).await??,
        }
        Ok(json!({ "bytes": bytes_read(node.pid())? - before, "needed": needed }))
    })
    .await
}

async fn loads(run: &mut Run, node: &Node, data: Data, rounds: usize) -> Result {
    // PostgreSQL may run as another user.
    let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir()?;
    let server = PostgreSql::durable(dir.path()).await;
    let postgresql = Scanner::postgresql(&server, data).await?;
    let Scanner::Postgresql(client, _) = &postgresql else { unreachable!("it was just created") };
    let backend: i32 = client.query_one("SELECT pg_backend_pid()", &[]).await?.get(0);
    let cases = [
        case("load", "PostgreSQL", rounds, (postgresql, backend.cast_unsigned())),
        case("load", "Headwater", rounds, (Scanner::headwater(node.address()).await?, node.pid())),
    ];
    run.rounds(&cases, async |(scanner, pid), _| {
        let (cpu, before) = (CpuTimer::start(*pid)?, bytes_read(*pid)?);
        for _ in 0..LOADS_PER_ROUND {
            scanner.scan_at(data, fastrand::u64(..data.shards), EVENTS).await?;
        }
        let kib = (bytes_read(*pid)? - before) / LOADS_PER_ROUND / 1024;
        Ok(json!({ "cpu_us": cpu.micros()? / LOADS_PER_ROUND as f64, "kib": kib }))
    })
    .await
}

/// Moves an age limit through an offloaded history, in 40 passes.
async fn max_age(run: &mut Run, args: &Args) -> Result {
    const PASSES: u32 = 40;
    let mut cluster = Cluster::launch(args).await?;
    let began = Instant::now();
    cluster.store.fill(args.shards.get() * EVENTS).await?;
    let step = began.elapsed() / PASSES;
    cluster.prune().await?;
    let rw = cluster.store.cluster.rw();
    sleep(Duration::from_secs(2)).await;
    let client = connect(Options { nodes: vec![rw.address().into()], ..Options::default() }).await;
    let before = rw.status().await.history.unwrap_or_default();
    for pass in 1..=PASSES {
        let passes = rw.status().await.retention.unwrap_or_default().passes;
        // A pass starts a second after its policy was set.
        let age = began.elapsed() + Duration::from_secs(1) - step * pass;
        client.set_retention(&RetentionPolicy::new("").with_max_age(age)).await?;
        rw.until("a pass has ended", |report| {
            report.retention.as_ref().is_some_and(|now| now.passes > passes)
        })
        .await;
    }
    // The heads remain, and each version of the policy.
    rw.until("all has expired", |report| report.entries <= args.shards.get() + u64::from(PASSES)).await;
    until_quiet(rw).await;
    let bytes = rw.status().await.history.unwrap_or_default().fetched_bytes - before.fetched_bytes;
    run.record(Sample::new(
        "max-age",
        "Headwater",
        0,
        json!({ "bytes": bytes, "needed": before.offloaded_bytes }),
    ))
}

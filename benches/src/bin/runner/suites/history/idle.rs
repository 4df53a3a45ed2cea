//! More streams than have room for their heads. They are written in turn, so each append after the first finds an idle one.

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Instant;

use headwater_client::{Connection, Consistency, ShardName};
use headwater_harness::cluster::PATIENCE;
use serde_json::json;

use super::Args;
use super::data::Store;
use crate::engine::{Run, case};
use crate::process::{CpuTimer, proc_bytes};
use crate::report::{self, Column::*, Table};
use crate::results::{Figure::*, MIB, Sample};
use crate::targets::{Target, at_most};
use crate::{Result, raw};

const EVENTS: u64 = 5;
const EVENT_BYTES: NonZeroUsize = NonZeroUsize::new(200).expect("it is not zero");
const HEADS_PER_ROUND: u64 = 10_000;
/// So few heads stay in memory.
const ACTIVE: u64 = 100;

const TABLES: &[Table] = &[
    Table(
        "Appends",
        "appends",
        &[&[
            Median("per second", Field("/rate")),
            Median("CPU, µs", Field("/cpu_us")),
            Median("peak MiB", InUnits("/peak_bytes", MIB)),
        ]],
    ),
    Table("Strong heads", "heads", &[&[Range("mean latency, µs", Field("/us"))]]),
];
const TARGETS: &[Target] =
    &[at_most(4.0, "written / log bytes").on("storage", "Headwater", Per("/written_bytes", "/log_bytes"))];

pub(super) fn main(args: &Args, streams: NonZeroU64) -> Result {
    let (args, streams) =
        (&Args { shards: streams, entry_bytes: EVENT_BYTES, ..args.clone() }, streams.get());
    let run = Run::new("target/history-idle.jsonl", raw::plain)?;
    let results = run.execute(Some(1), async |run| {
        let mut store =
            Store::launch(args, None, &[("memory-quota", &format!("{}MiB", args.quota_mib))]).await?;
        let pid = store.cluster.rw().pid();
        store.data.entries = streams * EVENTS;
        for event in 1..=EVENTS {
            let (cpu, began) = (CpuTimer::start(pid)?, Instant::now());
            store.fill(streams * event).await?;
            let figures = json!({
                "rate": streams as f64 / began.elapsed().as_secs_f64(),
                "cpu_us": cpu.micros()? / streams as f64,
                "peak_bytes": proc_bytes(&format!("/proc/{pid}/status"), "VmHWM:")?,
            });
            run.record(Sample::new("appends", &format!("event {event}"), 0, figures))?;
        }
        run.record(Sample::new("storage", "Headwater", 0, store.storage().await?))?;
        let rw = Connection::open(store.cluster.rw().address(), PATIENCE).await?;
        let cases = [("in use", ACTIVE.min(streams)), ("random", streams)];
        run.rounds(
            &cases.map(|(name, shards)| case("heads", name, args.rounds.get(), shards)),
            async |&shards, _| {
                let began = Instant::now();
                for _ in 0..HEADS_PER_ROUND {
                    let number = streams * (EVENTS - 1) + fastrand::u64(..shards);
                    let head = rw
                        .head(&ShardName::new(&store.data.key(number).0)?, Consistency::Strong, PATIENCE)
                        .await?;
                    head.entry
                        .filter(|head| head.data == store.data.payload(number))
                        .ok_or("a head is wrong")?;
                }
                Ok(json!({ "us": began.elapsed().as_secs_f64() * 1e6 / HEADS_PER_ROUND as f64 }))
            },
        )
        .await
    })?;
    report::print(&results, TABLES, TARGETS)
}

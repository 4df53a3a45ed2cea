//! The commit latency of `flushed 1` if the RW ships a record during its own flush (W2), or only after it.

use std::time::Duration;

use benches::load;
use benches::system::{Dirs, Headwater, Stream, program};
use headwater_protocol::CommitMode;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::delay_flushes;
use plotters::style::RGBColor;
use serde_json::json;
use tempfile::TempDir;

use crate::Result;
use crate::clients::{lasting, new_shards, without_errors};
use crate::engine::{Run, case};
use crate::plot::{self, Axis, Panel, Series};
use crate::report::{Column::*, Table};
use crate::results::Figure::*;
use crate::results::{Results, WRITE_P50};

/// What each flush takes on both nodes, in µs.
const FLUSH_TIMES: [u64; 5] = [100, 300, 1000, 3000, 10_000];
const CLIENTS: [usize; 2] = [1, 16];

struct Contender {
    name: &'static str,
    left_out: &'static str,
    mode: CommitMode,
    color: RGBColor,
}

const AFTER: &str = "flushed 1, shipped after the flush";
const LOCAL: &str = "local";
const CONTENDERS: [Contender; 3] = [
    Contender {
        name: "flushed 1, shipped during the flush",
        left_out: "",
        mode: CommitMode::Flushed(1),
        color: RGBColor(0, 110, 190),
    },
    Contender {
        name: AFTER,
        left_out: "parallel-shipping",
        mode: CommitMode::Flushed(1),
        color: RGBColor(213, 94, 0),
    },
    Contender { name: LOCAL, left_out: "", mode: CommitMode::Local, color: RGBColor(150, 150, 150) },
];

pub(super) const TABLES: &[Table] = &[Table(
    "Commits, by flush time and clients",
    ".*",
    &[&[
        Median("p50 µs", Field(WRITE_P50)),
        Range("/ shipped after the flush", Ratio(WRITE_P50, AFTER)),
        Range("/ local", Ratio(WRITE_P50, LOCAL)),
    ]],
)];

/// An RW and an RO on tcp. Their data is in memory, so that each has a disk of its own with a known flush time.
struct Pair {
    cluster: Headwater,
    disks: [FaultyHost; 2],
    _dir: TempDir,
}

impl Pair {
    async fn start(left_out: &str) -> Result<Pair> {
        let dir = TempDir::new_in("/dev/shm")?;
        let mut cluster = Headwater::new(Dirs::shared(dir.path()), 1, "tcp", None)?;
        cluster.node_mut(0).run(program(None, "rw-node-ablations")?).set_variable("LEFT_OUT", left_out);
        // `/dev/shm` may forbid executable files.
        let libraries = tempfile::tempdir()?;
        let disks = [0, 1].map(|node| FaultyHost::of(cluster.node_mut(node), libraries.path()));
        Ok(Pair { cluster: cluster.launch().await?, disks, _dir: dir })
    }
}

fn scenario(flush_us: u64, clients: usize) -> String {
    format!("{flush_us} µs, {clients}")
}

pub(super) async fn measure(run: &mut Run, rounds: usize, duration: Duration) -> Result {
    let mut pairs = Vec::new();
    for contender in &CONTENDERS {
        pairs.push(Pair::start(contender.left_out).await?);
    }
    for clients in CLIENTS {
        for flush_us in FLUSH_TIMES {
            let cases = CONTENDERS.iter().zip(&pairs).map(|(contender, pair)| {
                case(scenario(flush_us, clients), contender.name, rounds, (contender.mode, pair))
            });
            run.rounds(&Vec::from_iter(cases), async |&(mode, Pair { cluster, disks, .. }), _| {
                disks.iter().for_each(|disk| delay_flushes(disk, Duration::from_micros(flush_us)));
                let mut streams = Vec::new();
                for shard in new_shards(clients).iter() {
                    streams.push(Stream::new(cluster.connect_with(mode).await?, shard.clone(), 256));
                }
                let measured = load::run(streams, lasting(duration)).await;
                without_errors(json!({ "writes": measured.writes(), "first_error": measured.first_error }))
            })
            .await?;
        }
    }
    Ok(())
}

pub(super) fn svg(results: &Results) -> Result<String> {
    let series = CONTENDERS.map(|Contender { name, color, .. }| {
        let points = CLIENTS.map(|clients| {
            let p50 = |flush_us| results.row(&scenario(flush_us, clients), name).median(WRITE_P50);
            FLUSH_TIMES.iter().filter_map(|&flush_us| Some((flush_us as f64, p50(flush_us)?))).collect()
        });
        Series { label: name, color, width: 3, points }
    });
    let x = Axis::Numbers { title: "flush time of both disks (log scales)", label: plot::time };
    plot::svg(["Commit latency, p50, one client", "16 clients"].map(Panel::of_times), &x, &series)
}

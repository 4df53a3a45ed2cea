//! Network traffic between an RW and an RO: a simple model, compared with the kernel's byte counts.

use std::process::Command;
use std::time::Duration;

use benches::load::Schedule;
use benches::system::Headwater;
use headwater_protocol::ShardName;
use headwater_wal::Prepared;
use serde_json::json;

use crate::Result;
use crate::clients::Clients;
use crate::engine::{Run, case};
use crate::report::{Column, Column::Median};
use crate::results::Figure::*;
use crate::servers::{Servers, headwater};
use crate::workload::{IDLE, Load, readers, writers};

const ENTRY_BYTES: usize = 1024;
/// The frames that announce new log and a new commit LSN: see `rdma/src/tcp/frame.rs` and
/// `crates/protocol/src/regions.rs`.
const BATCH_BYTES: f64 = 88.0 + 72.0;

pub(super) const COLUMNS: &[Column] = &[
    Median("CaS/s", Field("/cas/per_s")),
    Median("commits/flush", Field("/commits_per_flush")),
    Median("B/commit, computed", Field("/computed_bytes")),
    Median("B/commit, measured", Field("/received_bytes")),
    Median("B/commit, RO to RW", Field("/sent_bytes")),
    Median("strong heads/s", Field("/heads/per_s")),
    Median("fetches/s", Field("/fetches_per_s")),
    Median("heads/fetch", Per("/heads/per_s", "/fetches_per_s")),
    Median("µs/fetch", Field("/fetch_us")),
    Median("B/fetch, both ways", Field("/bytes_per_fetch")),
];

/// The payload bytes that the RO has received and sent, the commits, flushes and fetches, and the seconds in fetches.
async fn counters(cluster: &Headwater) -> Result<[f64; 6]> {
    let output = Command::new("ss").args(["-tinpOH", "dst", cluster.rw().address()]).output();
    let text = String::from_utf8(output.map_err(|e| format!("ss: {e}"))?.stdout)?;
    let process = format!("pid={},", cluster.node(1).pid());
    let [received, sent] = ["bytes_received:", "bytes_sent:"].map(|name| {
        let fields = text.lines().filter(|line| line.contains(&process)).flat_map(str::split_whitespace);
        fields.filter_map(|field| field.strip_prefix(name)?.parse::<f64>().ok()).sum()
    });
    if received == 0.0 {
        return Err(format!("ss shows no connection of the RO: {text}").into());
    }
    let (rw, ro) = (cluster.rw().status().await, cluster.node(1).status().await);
    let flushes: u64 = rw.timings.get("flush").map_or(0, |timing| timing.counts.iter().sum());
    let fetch_s = ro.timings.get("fetch").map_or(0.0, |timing| timing.sum_s);
    Ok([received, sent, rw.entries as f64, flushes as f64, ro.fetches as f64, fetch_s])
}

pub(super) async fn measure(run: &mut Run, quick: bool) -> Result {
    let measured = Duration::from_secs(if quick { 1 } else { 3 });
    let servers = Servers::default().get(headwater(1, "tcp")).await?;
    let record = Prepared::new(&benches::append(ShardName::new("ten-bytes.")?, 0, ENTRY_BYTES)).log_bytes();
    let writes = [1, 8, 64, 512].map(|n| case("links, writes", n, 1, writers(n, ENTRY_BYTES)));
    let reads = [1, 8, 64, 512].map(|n| case("links, reads", n, 1, readers(n, ENTRY_BYTES)));
    run.rounds([writes, reads].as_flattened(), async |&load, _| {
        let clients = Clients::connect(servers.clone(), Load { is_bounded: false, ..load }, IDLE).await?;
        let before = counters(servers.cluster()?).await?;
        let figures = clients.measure(Schedule { warmup: Duration::ZERO, measured, rate: None }).await?;
        let after = counters(servers.cluster()?).await?;
        let [received, sent, commits, flushes, fetches, fetch_s] = std::array::from_fn(|i| after[i] - before[i]);
        Ok(match load.writes {
            0 => json!({
                "readers": load.clients, "heads": figures["reads"], "fetches_per_s": fetches / measured.as_secs_f64(),
                "fetch_us": fetch_s * 1e6 / fetches, "bytes_per_fetch": (received + sent) / fetches,
            }),
            _ => json!({
                "writers": load.clients, "cas": figures["writes"], "commits_per_flush": commits / flushes,
                "computed_bytes": record as f64 + BATCH_BYTES * flushes / commits,
                "received_bytes": received / commits, "sent_bytes": sent / commits,
            }),
        })
    })
    .await
}

//! Log shipping throughput to an RO that is catching up, compared with iperf3.

use std::time::{Duration, Instant};

use benches::system::{Dirs, Headwater};
use benches::workers::Stream;
use headwater_harness::cluster::{Node, PATIENCE};
use serde_json::json;

use crate::clients::client;
use crate::engine::{Run, case};
use crate::report::{Column, Column::Range};
use crate::results::Figure::InUnits;
use crate::{Result, machine};

const ENTRY_BYTES: usize = 64 << 10;
const STREAMS: usize = 16;
/// Truncation keeps the nodes' data small, however long the log is.
const TRUNCATE_EVERY: Option<u64> = Some(16);

pub(super) const COLUMNS: &[Column] =
    &[Range("received, GB/s", InUnits("/shipped", 1e9)), Range("iperf3, GB/s", InUnits("/iperf3", 1e9))];

pub(super) async fn measure(run: &mut Run, quick: bool) -> Result {
    let (log_bytes, rounds) = if quick { (2 << 30, 3) } else { (4 << 30, 5) };
    // The whole log stays in memory, so that no disk limits the rate. Each round starts another RO.
    let mut cluster = Headwater::new(Dirs::shared("/dev/shm".as_ref()), rounds, "tcp", None)?;
    cluster.node_mut(0).set("log-keep-bytes", "64GiB").set("checkpoint-bytes", "64GiB").start().await;
    let stream = |i| Stream::new(client(cluster.rw()), vec![benches::shard(i)], ENTRY_BYTES, TRUNCATE_EVERY);
    super::fill((0..STREAMS).map(stream), log_bytes / ENTRY_BYTES / STREAMS).await?;
    let end = cluster.rw().status().await.positions.visible.unwrap_or_default().get();
    run.rounds(&[case("shipping", "tcp", rounds, ())], async |(), round| {
        let ro = cluster.node_mut(1 + round);
        ro.set("data-dir", "none").start().await;
        let shipped = received_per_s(ro, end).await?;
        ro.kill();
        Ok(json!({ "shipped": shipped, "iperf3": machine::iperf3()? }))
    })
    .await
}

/// Bytes per second between the first tenth of the log and the last.
async fn received_per_s(ro: &Node, end: u64) -> Result<f64> {
    let (connection, mut first) = (ro.open(PATIENCE).await?, None);
    loop {
        let received = connection.status(PATIENCE).await?.positions.received.unwrap_or_default().get();
        match first {
            None if received >= end / 2 => {
                return Err("the RO received half the log between two polls".into());
            }
            None if received >= end / 10 => first = Some((Instant::now(), received)),
            Some((began, from)) if received >= end / 10 * 9 => {
                return Ok((received - from) as f64 / began.elapsed().as_secs_f64());
            }
            _ => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

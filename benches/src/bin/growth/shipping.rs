//! Log shipping throughput to an RO that is catching up, compared with iperf3.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use benches::figures::{Spread, table};
use futures_util::future::try_join_all;
use headwater_harness::bench::load::Work;
use headwater_harness::bench::workers::Stream;
use headwater_harness::cluster::{Node, PATIENCE, free_port};
use headwater_protocol::ShardName;
use serde::Serialize;
use serde_json::Value;

use crate::cluster::client;
use crate::{Failure, Run};

const ENTRY_BYTES: usize = 64 << 10;
const STREAMS: usize = 16;
/// Entries of a shard that are removed together: what the nodes hold stays small, however long the log is.
const REMOVED: u64 = 16;
/// How often the RO is asked how far it is.
const LOOK: Duration = Duration::from_millis(10);

/// One round, bytes a second.
#[derive(Serialize, Debug)]
struct Round {
    shipped: f64,
    iperf3: f64,
}

pub(crate) async fn measure(run: &mut Run) -> Result<(), Failure> {
    if !run.begins("shipping") {
        return Ok(());
    }
    let (log_bytes, rounds) = if run.args.quick { (2 << 30, 3) } else { (4 << 30, 5) };
    // In memory, so that no disk is what is measured.
    let dir = tempfile::tempdir_in("/dev/shm").map_err(|e| format!("/dev/shm: {e}"))?;
    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    // All of it stays.
    rw.set("log-keep-bytes", "64GiB").set("checkpoint-bytes", "64GiB").start().await;
    fill(&rw, log_bytes).await?;

    let mut measured = Vec::new();
    for n in 0..rounds {
        let mut ro = Node::ro(dir.path(), &format!("ro{n}"), rw.address(), "tcp").as_shipped();
        ro.set("data-dir", "none").start().await;
        let round = Round { shipped: received_per_s(&rw, &ro).await?, iperf3: iperf3()? };
        drop(ro);
        run.keep("shipping", &round)?;
        measured.push(round);
    }

    println!("\n### Shipping\n");
    let mut table = table(1, ["", "median", "min", "max"]);
    let mut row = |what: &str, figure: fn(&Round) -> f64| {
        if let Some(Spread { median, least, most }) = Spread::of(measured.iter().map(figure).collect()) {
            table.add_row([
                what.to_owned(),
                format!("{median:.2}"),
                format!("{least:.2}"),
                format!("{most:.2}"),
            ]);
        }
    };
    row("log received by an RO over tcp, GB/s", |round| round.shipped / 1e9);
    row("iperf3 over loopback, GB/s", |round| round.iperf3 / 1e9);
    row("ratio within each round", |round| round.shipped / round.iperf3);
    println!("{table}");
    Ok(())
}

/// Writes until the log has so many bytes.
async fn fill(rw: &Node, log_bytes: u64) -> Result<(), Failure> {
    let streams = (0..STREAMS).map(async |i| {
        let shard = ShardName::new(&format!("shipped/{i}")).map_err(|e| e.to_string())?;
        let mut stream = Stream::new(client(rw), vec![shard], ENTRY_BYTES, Some(REMOVED)).from_nothing();
        for _ in 0..log_bytes / (ENTRY_BYTES * STREAMS) as u64 {
            stream.step().await.map_err(|e| e.to_string())?;
        }
        Ok::<_, Failure>(())
    });
    try_join_all(streams).await.map(drop)
}

/// Bytes a second between the first tenth and the last.
async fn received_per_s(rw: &Node, ro: &Node) -> Result<f64, Failure> {
    let end = rw.status().await.positions.visible.unwrap_or_default().get();
    let connection = ro.open(PATIENCE).await.map_err(|e| e.to_string())?;
    let mut looks: Vec<(Instant, u64)> = Vec::new();
    while looks.last().is_none_or(|(_, received)| *received < end / 10 * 9) {
        let status = connection.status(PATIENCE).await.map_err(|e| e.to_string())?;
        looks.push((Instant::now(), status.positions.received.unwrap_or_default().get()));
        tokio::time::sleep(LOOK).await;
    }
    let begun = looks.iter().find(|(_, received)| *received >= end / 10);
    match (begun, looks.last()) {
        (Some((from, had)), Some((to, has))) if *had < end / 2 => {
            Ok((has - had) as f64 / (*to - *from).as_secs_f64())
        }
        _ => {
            Err("cannot measure log shipping: the RO received half the log before it could be sampled".into())
        }
    }
}

/// Bytes a second that iperf3 gets through one connection over the loopback.
fn iperf3() -> Result<f64, Failure> {
    let port = free_port().to_string();
    let program = |args: &[&str]| {
        let mut command = Command::new("iperf3");
        command.args(args).args(["--port", &port]).stdin(Stdio::null()).stdout(Stdio::piped());
        command.spawn().map_err(|e| format!("iperf3: {e}"))
    };
    let mut server = program(&["--server", "--one-off"])?;
    let began = Instant::now();
    let received = loop {
        let client = program(&["--client", "127.0.0.1", "--time", "2", "--json"])?;
        let output = client.wait_with_output().map_err(|e| format!("iperf3: {e}"))?;
        let answer: Value = serde_json::from_slice(&output.stdout).map_err(|e| format!("iperf3: {e}"))?;
        let bits = answer.pointer("/end/sum_received/bits_per_second").and_then(Value::as_f64);
        // The server may not listen yet, which is no failure by its status.
        if bits.is_some() || began.elapsed() > PATIENCE {
            break bits
                .map(|bits| bits / 8.0)
                .ok_or_else(|| format!("iperf3 reported no throughput: {answer}"));
        }
    };
    server.kill().and_then(|()| server.wait()).map_err(|e| format!("iperf3: {e}"))?;
    received
}

//! What a switch from tcp to verbs costs the clients, and what a fabric that drops RoCE packets adds to a failover.
//!
//! Both change the network of `scripts/soft-roce`, so they run only in its virtual machine.

use std::cell::Cell;
use std::process::Command;
use std::time::{Duration, Instant};

use benches::shard;
use benches::system::Headwater;
use bytes::Bytes;
use headwater_client::{Cas, Options};
use headwater_harness::TransportSwitches;
use headwater_harness::cluster::{Node, eventually};
use headwater_protocol::Consistency;
use headwater_tests::etcd::Etcd;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::failover::{launch, longest_gap};
use crate::Result;
use crate::engine::{Run, case};
use crate::servers::cluster;

/// An emulated CPU under load misses the default lease.
const LEASE: Duration = Duration::from_secs(1);
/// Each client's pause between two requests. It leaves CPU time to the nodes.
const PACE: Duration = Duration::from_millis(10);
/// One for each node of a failover, because packets between two users of one device never reach the network.
const DEVICES: [&str; 3] = ["rxe0", "rxe1", "rxe2"];

pub(super) async fn measure(run: &mut Run, rounds: usize) -> Result {
    run.rounds(&[case("switch", "tcp to verbs", rounds, ())], async |(), _| switch().await).await?;
    drop_roce_packets()?;
    let cases = [("rdma off", ["off"; 3]), ("RoCE dropped", DEVICES)]
        .map(|(name, devices)| case("failover to tcp", name, rounds, devices));
    run.rounds(&cases, async |devices, round| failover(devices, round).await).await
}

/// Nodes with `transport = auto` and these values of `rdma`. As on separate hosts, they cannot use shm.
fn cluster_without_shm(devices: &[&str]) -> Result<Headwater> {
    let mut cluster = cluster(devices.len() - 1, "auto")?.set("lease", &format!("{}ms", LEASE.as_millis()));
    for (index, device) in devices.iter().enumerate() {
        let node = cluster.node_mut(index);
        // The path of a UNIX socket has at most 107 bytes, so no RW can create its socket here.
        let dir = node.data_dir().with_extension("x".repeat(107));
        node.set("data-dir", dir.display()).set("transport", "auto").set("rdma", device);
    }
    Ok(cluster)
}

/// The RO attaches while its RDMA port is down. A writer and a reader run from before the port comes up, until a lease
/// after the switch.
async fn switch() -> Result<Value> {
    execute("ip link set plug1 down")?;
    let cluster = cluster_without_shm(&DEVICES[..2])?.set("commit", "flushed 1").launch().await?;
    let (rw, ro) = (cluster.rw().connect().await, cluster.node(1).connect().await);
    let (shard, deadline) = (shard(0), Options::default().deadline);
    let entry = Bytes::from(vec![0; 256]);
    // Not through the recording wrappers, which would keep every call.
    let acknowledged = Cell::new(None);
    let write = async || {
        match (*rw).compare_and_set(&shard, acknowledged.get(), entry.clone(), deadline).await? {
            Cas::Committed(seqno, _) => acknowledged.set(Some(seqno)),
            // An earlier write failed, but took effect.
            Cas::Mismatch { head, .. } => acknowledged.set(head),
        }
        Ok(())
    };
    let read = async || {
        let before = acknowledged.get();
        let head = (*ro).head(&shard, Consistency::Strong, deadline).await?;
        assert!(head.entry.map(|entry| entry.seqno) >= before, "a strong read was stale");
        Ok(())
    };
    write().await?;
    read().await?;

    let is_over = Cell::new(false);
    let provoke = async {
        let result = switch_to_verbs(cluster.node(1)).await;
        is_over.set(true);
        result
    };
    let (writes, reads, switched) = tokio::join!(repeat(write, &is_over), repeat(read, &is_over), provoke);
    switched?;
    let errors = [writes.errors, reads.errors].concat();
    Ok(json!({
        "lease_s": LEASE.as_secs_f64(), "commit_pause_s": writes.longest_pause.as_secs_f64(),
        "read_pause_s": reads.longest_pause.as_secs_f64(), "errors": errors.len(), "first_error": errors.first(),
    }))
}

async fn switch_to_verbs(ro: &Node) -> Result {
    tokio::task::spawn_blocking(|| execute("ip link set plug1 up")).await??;
    eventually("the RO switches to verbs", async || (TransportSwitches::of(ro).completed > 0).then_some(()))
        .await;
    sleep(LEASE).await;
    Ok(())
}

/// What one client saw.
#[derive(Default)]
struct Requests {
    /// The longest time without a successful response.
    longest_pause: Duration,
    errors: Vec<String>,
}

async fn repeat(request: impl AsyncFn() -> Result, is_over: &Cell<bool>) -> Requests {
    let mut requests = Requests::default();
    let mut succeeded_at = Instant::now();
    while !is_over.get() {
        let result = request().await;
        requests.longest_pause = requests.longest_pause.max(succeeded_at.elapsed());
        match result {
            Ok(()) => succeeded_at = Instant::now(),
            Err(error) => requests.errors.push(error.to_string()),
        }
        sleep(PACE).await;
    }
    requests
}

/// Kills the RW of three nodes with etcd, and measures the time until another node acknowledges a write.
async fn failover(devices: &[&str], round: usize) -> Result<Value> {
    let etcd = Etcd::start().await;
    let mut cluster = launch(cluster_without_shm(devices)?, &etcd, "flushed 1", round).await?;
    cluster.node_mut(0).kill();
    let outage = longest_gap(&cluster, Bytes::from_static(b"after"), |node| node != 0).await;
    if cluster.ros().any(|ro| ro.log().contains(" transport=verbs epoch=")) {
        return Err("an RO attached over verbs, so the fabric did not drop its packets".into());
    }
    Ok(json!({ "outage_s": outage.as_secs_f64() }))
}

/// Adds the third device, and takes all three off the bridge. Their ports stay up, and their addresses still resolve.
fn drop_roce_packets() -> Result {
    for command in [
        "ip link set plug0 nomaster",
        "ip link set plug1 nomaster",
        "ip link add port2 up type veth peer name plug2",
        "ip link set plug2 up",
        "ip address add 10.9.0.3/24 dev port2",
        "rdma link add rxe2 type rxe netdev port2",
    ] {
        execute(command)?;
    }
    for from in 0..DEVICES.len() {
        for to in (0..DEVICES.len()).filter(|to| *to != from) {
            let mac = std::fs::read_to_string(format!("/sys/class/net/port{to}/address"))?;
            execute(&format!("ip neighbour replace 10.9.0.{} dev port{from} lladdr {mac}", to + 1))?;
        }
    }
    Ok(())
}

fn execute(command: &str) -> Result {
    let words = Vec::from_iter(command.split_whitespace());
    match Command::new(words[0]).args(&words[1..]).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`{command}` failed ({status})").into()),
        Err(error) => Err(format!("cannot run `{command}`: {error}").into()),
    }
}

//! How long a single fault interrupts the writes of three nodes with etcd.

use std::time::{Duration, Instant};
use std::{fs, io};

use benches::shard;
use benches::system::{Headwater, Route};
use bytes::Bytes;
use clap::ValueEnum;
use headwater_client::Cas;
use headwater_harness::cluster::PATIENCE;
use headwater_harness::proxy::{Mode, Proxy};
use headwater_harness::small_disk::SmallDisk;
use headwater_tests::etcd::Etcd;
use headwater_tests::faulty_host::FaultyHost;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::Result;
use crate::engine::{Run, case, selected};
use crate::servers::cluster;

/// The timeout of each request. It bounds what a silent node adds to the result.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(200);
/// The pause between two writes.
const PACE: Duration = Duration::from_millis(10);
/// How long a fault that needs no failover is observed: beyond the default `etcd_ttl`.
const OBSERVATION: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum Fault {
    RwKilled,
    RwFrozen,
    /// The other nodes cannot reach it, but it reaches etcd.
    RwIsolated,
    RwDiskHung,
    RwDiskFull,
    /// Its shared memory socket is deleted, and the ROs restart.
    RwNotAttachable,
    /// With `flushed 2`, one RO's connections to the RW stall.
    NeededRoCutOff,
    RoKilled,
    RoFrozen,
    EtcdFrozen,
}

pub(super) async fn measure(run: &mut Run, faults: &[Fault], rounds: usize) -> Result {
    let cases =
        Vec::from_iter(selected(faults).map(|fault| case("fault", format!("{fault:?}"), rounds, fault)));
    run.rounds(&cases, async |&fault, round| outage(fault, round).await).await
}

pub(super) async fn launch(cluster: Headwater, etcd: &Etcd, commit: &str, round: usize) -> Result<Headwater> {
    launch_as_configured(cluster.set("etcd", etcd.endpoint()), commit, round).await
}

/// Starts three nodes, and returns once all count toward the commit quorum and writes have run for a second.
pub(super) async fn launch_as_configured(
    cluster: Headwater,
    commit: &str,
    round: usize,
) -> Result<Headwater> {
    let cluster = cluster.set("commit", commit).launch().await?;
    for node in cluster.ros().chain([cluster.rw()]) {
        node.until("all members count", |s| s.members.nodes.iter().filter(|m| m.counts).count() == 3).await;
    }
    // The rounds inject their faults at different points of the nodes' poll intervals.
    let (began, warm_up) = (Instant::now(), Duration::from_millis(1000 + 100 * round as u64 % 500));
    longest_gap(&cluster, Bytes::from_static(b"before"), |_| began.elapsed() >= warm_up).await;
    Ok(cluster)
}

/// Each node's log, for the raw results. The timestamps show where an outage's time goes.
pub(super) fn logs(cluster: &Headwater) -> Vec<String> {
    cluster.nodes().iter().map(|member| member.node.log()).collect()
}

/// Injects a fault into a new cluster.
async fn outage(fault: Fault, round: usize) -> Result<Value> {
    // These must outlive the nodes.
    let (dir, etcd) = (tempfile::tempdir()?, Etcd::start().await);
    let (mut host, mut disk) = (None, None);
    let is_partition = matches!(fault, Fault::RwIsolated | Fault::NeededRoCutOff);
    let mut cluster = cluster(2, if is_partition { "tcp" } else { "shm" })?;
    let proxy = Proxy::start(cluster.rw().address()).await;
    match fault {
        _ if is_partition => cluster = cluster.via(Route::Direct(proxy.address().into())),
        Fault::RwDiskHung => host = Some(FaultyHost::of(cluster.node_mut(0), dir.path())),
        Fault::RwDiskFull => {
            let mounted = SmallDisk::mount(&dir.path().join("disk"), 512 << 20);
            disk = mounted.inspect_err(|why| println!("{fault:?} skipped: {why}")).ok();
            let Some(disk) = &disk else { return Ok(Value::Null) };
            cluster.node_mut(0).set("data-dir", disk.path().join("rw").display());
        }
        _ => {}
    }
    let commit = if fault == Fault::NeededRoCutOff { "flushed 2" } else { "flushed 1" };
    let mut cluster = launch(cluster, &etcd, commit, round).await?;
    let mut entry = Bytes::from_static(b"after");
    match fault {
        Fault::RwKilled => cluster.node_mut(0).kill(),
        Fault::RwFrozen => cluster.node(0).pause(),
        Fault::RwIsolated => proxy.set(Mode::Held),
        Fault::RwDiskHung => host.iter().for_each(|host| host.set_disk_hangs(true)),
        Fault::RwDiskFull => {
            let ballast = disk.as_ref().expect("the RW has a small disk").path().join("ballast");
            let mut ballast = fs::File::create(ballast).expect("the disk has space");
            io::copy(&mut io::repeat(0), &mut ballast).expect_err("the disk fills up");
            // The RW first uses the space that it has reserved.
            entry = vec![0; 512 << 10].into();
        }
        Fault::RwNotAttachable => {
            fs::remove_file(cluster.node(0).data_dir().join("rw.sock")).expect("the RW has a socket");
            for ro in [1, 2] {
                cluster.node_mut(ro).kill();
                cluster.node_mut(ro).spawn();
            }
        }
        Fault::NeededRoCutOff => proxy.set(Mode::HeldOf(cluster.node(1).pid())),
        Fault::RoKilled => cluster.node_mut(1).kill(),
        Fault::RoFrozen => cluster.node(1).pause(),
        Fault::EtcdFrozen => etcd.pause(),
    }
    let began = Instant::now();
    let keeps_rw = matches!(fault, Fault::RoKilled | Fault::RoFrozen | Fault::EtcdFrozen);
    let is_last = |node| if keeps_rw { began.elapsed() >= OBSERVATION } else { node != 0 };
    Ok(json!({ "outage_s": longest_gap(&cluster, entry, is_last).await.as_secs_f64() }))
}

/// Writes until `is_last` accepts the node that has acknowledged a write. Returns the longest time without one.
pub(super) async fn longest_gap(
    cluster: &Headwater,
    entry: Bytes,
    is_last: impl Fn(usize) -> bool,
) -> Duration {
    let (mut node, mut head, mut connection) = (0, None, None);
    let (mut acknowledged, mut longest) = (Instant::now(), Duration::ZERO);
    loop {
        assert!(acknowledged.elapsed() < PATIENCE, "no node acknowledges writes");
        if connection.is_none() {
            connection = cluster.node(node).open(ATTEMPT_TIMEOUT).await.ok();
        }
        let written = match &connection {
            // Not through the recording wrapper, which would keep every call.
            Some(open) => {
                (**open).compare_and_set(&shard(0), head, entry.clone(), ATTEMPT_TIMEOUT).await.ok()
            }
            None => None,
        };
        match written {
            Some(Cas::Committed(seqno, _)) => {
                (longest, acknowledged) = (longest.max(acknowledged.elapsed()), Instant::now());
                head = Some(seqno);
                if is_last(node) {
                    return longest;
                }
            }
            Some(Cas::Mismatch { head: actual, .. }) => head = actual,
            None => (node, connection) = ((node + 1) % cluster.nodes().len(), None),
        }
        sleep(PACE).await;
    }
}

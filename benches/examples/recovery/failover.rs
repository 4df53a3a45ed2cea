//! How long a single fault interrupts the writes of a three-node cluster with etcd, and whether CPU load causes a failover.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use bytes::Bytes;
use headwater_client::Cas;
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_harness::proxy::{Mode, Proxy};
use headwater_harness::small_disk::SmallDisk;
use headwater_protocol::status::Role;
use headwater_tests::etcd::Etcd;
use headwater_tests::faulty_host::FaultyHost;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::shown;
use crate::workload::shard;

/// The timeout of each request. It bounds what a silent node adds to the result.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(200);
/// The pause between two writes.
const PACE: Duration = Duration::from_millis(10);
/// How long a fault that needs no failover is observed: beyond the default `etcd_ttl`.
const OBSERVATION: Duration = Duration::from_secs(8);
/// Busy threads per core.
const HOGS_PER_CORE: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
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

const FAULTS: [Fault; 10] = [
    Fault::RwKilled,
    Fault::RwFrozen,
    Fault::RwIsolated,
    Fault::RwDiskHung,
    Fault::RwDiskFull,
    Fault::RwNotAttachable,
    Fault::NeededRoCutOff,
    Fault::RoKilled,
    Fault::RoFrozen,
    Fault::EtcdFrozen,
];

/// Node 0 is the first RW.
struct Cluster {
    nodes: Vec<Node>,
    etcd: Etcd,
    proxy: Option<Proxy>,
    host: Option<FaultyHost>,
    disk: Option<SmallDisk>,
    _dir: TempDir,
}

pub(crate) async fn measure(rounds: usize) {
    'faults: for fault in FAULTS {
        let mut times = Vec::new();
        for round in 0..rounds {
            match Cluster::start(fault, round).await {
                Ok(cluster) => times.push(cluster.outage(fault).await.as_secs_f64()),
                Err(why) => {
                    println!("{fault:?} skipped: {why}");
                    continue 'faults;
                }
            }
        }
        println!("longest time without an acknowledged write, {fault:?}, s: {}", shown(times));
    }
}

/// Writes for `duration` beside busy threads. Returns whether the RW kept its epoch.
pub(crate) async fn survives_cpu_load(duration: Duration) -> bool {
    static IS_OVER: AtomicBool = AtomicBool::new(false);
    let cluster = Cluster::start(Fault::RwKilled, 0).await.expect("this cluster needs no privilege");
    let hogs = HOGS_PER_CORE * thread::available_parallelism().map_or(1, usize::from);
    for _ in 0..hogs {
        thread::spawn(|| {
            while !IS_OVER.load(Ordering::Relaxed) {
                std::hint::spin_loop()
            }
        });
    }
    let (epoch, began) = (cluster.nodes[0].status().await.epoch, Instant::now());
    let gap = cluster.longest_gap(Bytes::from_static(b"entry"), |_| began.elapsed() >= duration).await;
    IS_OVER.store(true, Ordering::Relaxed);
    let after = cluster.nodes[0].status().await;
    let survived = (after.role, after.epoch) == (Role::Rw, epoch);
    let outcome = if survived { "no failover" } else { "FAILOVER" };
    println!(
        "{duration:?} beside {hogs} busy threads: {outcome}; at most {gap:.2?} without an acknowledged write"
    );
    survived
}

impl Cluster {
    /// A cluster with etcd, a commit mode and otherwise default settings, and the means to inject `fault`.
    async fn start(fault: Fault, round: usize) -> Result<Cluster, String> {
        let (dir, etcd) = (tempfile::tempdir().expect("a temporary directory"), Etcd::start().await);
        let mut rw = Node::rw(dir.path(), "rw").as_shipped();
        let (mut proxy, mut host, mut disk) = (None, None, None);
        match fault {
            Fault::RwIsolated | Fault::NeededRoCutOff => {
                let started = proxy.insert(Proxy::start(rw.address()).await);
                rw.set("advertise", started.address());
            }
            Fault::RwDiskHung => host = Some(FaultyHost::of(&mut rw, dir.path())),
            Fault::RwDiskFull => {
                let mounted = disk.insert(SmallDisk::mount(&dir.path().join("disk"), 512 << 20)?);
                rw.set("data-dir", mounted.path().join("rw").display());
            }
            _ => {}
        }
        let (seed, transport) =
            proxy.as_ref().map_or((rw.address(), "shm"), |proxy| (proxy.address(), "tcp"));
        let ros = ["ro-1", "ro-2"].map(|name| Node::ro(dir.path(), name, seed, transport).as_shipped());
        let mut nodes = Vec::from_iter([rw].into_iter().chain(ros));
        let commit = if fault == Fault::NeededRoCutOff { "flushed 2" } else { "flushed 1" };
        for node in &mut nodes {
            node.set("etcd", etcd.endpoint()).set("commit", commit).start().await;
        }
        for node in &nodes {
            node.until("all members count", |node| {
                node.members.nodes.iter().filter(|m| m.counts).count() == 3
            })
            .await;
        }
        let cluster = Cluster { nodes, etcd, proxy, host, disk, _dir: dir };
        // The rounds inject their faults at different points of the nodes' poll intervals.
        let (began, warm_up) = (Instant::now(), Duration::from_millis(1000 + 100 * round as u64 % 500));
        cluster.longest_gap(Bytes::from_static(b"before"), |_| began.elapsed() >= warm_up).await;
        Ok(cluster)
    }

    async fn outage(mut self, fault: Fault) -> Duration {
        let mut entry = Bytes::from_static(b"after");
        match fault {
            Fault::RwKilled => self.nodes[0].kill(),
            Fault::RwFrozen => self.nodes[0].pause(),
            Fault::RwIsolated => self.proxy.iter().for_each(|proxy| proxy.set(Mode::Held)),
            Fault::RwDiskHung => self.host.iter().for_each(|host| host.set_disk_hangs(true)),
            Fault::RwDiskFull => {
                let ballast = self.disk.as_ref().expect("the RW has a small disk").path().join("ballast");
                let mut ballast = fs::File::create(ballast).expect("the disk has space");
                io::copy(&mut io::repeat(0), &mut ballast).expect_err("the disk fills up");
                // The RW first uses the space that it has reserved.
                entry = vec![0; 512 << 10].into();
            }
            Fault::RwNotAttachable => {
                fs::remove_file(self.nodes[0].data_dir().join("rw.sock")).expect("the RW has a socket");
                for ro in &mut self.nodes[1..] {
                    ro.kill();
                    ro.spawn();
                }
            }
            Fault::NeededRoCutOff => {
                self.proxy.iter().for_each(|proxy| proxy.set(Mode::HeldOf(self.nodes[1].pid())))
            }
            Fault::RoKilled => self.nodes[1].kill(),
            Fault::RoFrozen => self.nodes[1].pause(),
            Fault::EtcdFrozen => self.etcd.pause(),
        }
        let began = Instant::now();
        let keeps_rw = matches!(fault, Fault::RoKilled | Fault::RoFrozen | Fault::EtcdFrozen);
        self.longest_gap(entry, |node| if keeps_rw { began.elapsed() >= OBSERVATION } else { node != 0 })
            .await
    }

    /// Writes until `is_last` accepts the node that has acknowledged a write. Returns the longest time without one.
    async fn longest_gap(&self, entry: Bytes, is_last: impl Fn(usize) -> bool) -> Duration {
        let (mut node, mut head, mut connection) = (0, None, None);
        let (mut acknowledged, mut longest) = (Instant::now(), Duration::ZERO);
        loop {
            assert!(acknowledged.elapsed() < PATIENCE, "no node acknowledges writes");
            if connection.is_none() {
                connection = self.nodes[node].open(ATTEMPT_TIMEOUT).await.ok();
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
                None => (node, connection) = ((node + 1) % self.nodes.len(), None),
            }
            sleep(PACE).await;
        }
    }
}

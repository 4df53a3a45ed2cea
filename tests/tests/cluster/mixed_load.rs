//! A seeded mix of heavy, slow and numerous clients, on both endpoints of two half-full nodes under `RLIMIT_DATA`.
//!
//! The seed decides what each client sends, to which node, when, and where it pauses. The interleaving is the host's.
//! `MIXED_LOAD_SEEDS=100..200` runs other seeds, and `MIXED_LOAD_CLIENTS` sets the number of extra heavy clients.

mod clients;
mod jobs;
mod small;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use futures_util::future::join_all;
use headwater_client::{Connection, Consistency};
use headwater_protocol::status::Role;
use headwater_tests::batch::{Batch, BatchClient, BatchError, Endpoint, Pauses};
use headwater_tests::cluster::{Node, PATIENCE, eventually, free_port};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{NodeExt, with_stacks};
use tokio::sync::watch;

use clients::{Client, Outcome};
use jobs::Write;

use crate::fixtures::memory::sized;

const SEEDS: Range<u64> = 0..1;
const EXTRA_CLIENTS: usize = 60;
const LIMIT_MIB: u64 = 160;
/// What an idle connection is charged.
const CONNECTION_BYTES: u64 = 32 << 10;

/// Where a node's clients connect.
#[derive(Clone, Debug)]
struct Target {
    name: &'static str,
    native: String,
    sql: String,
}

impl Target {
    async fn connect(&self, endpoint: Endpoint) -> Result<BatchClient, BatchError> {
        BatchClient::connect(endpoint, if endpoint == Endpoint::Sql { &self.sql } else { &self.native }).await
    }
}

/// Starts the RW, or an RO of `rw`. The timeouts are so long that a busy machine causes no error and no failover.
async fn start(dir: &Path, etcd: &Etcd, rw: Option<&Node>) -> (Node, Target) {
    let (name, program, node) = match rw {
        None => ("rw", "rw-node", Node::rw(dir, "rw")),
        Some(rw) => ("ro", "ro-node", Node::ro(dir, "ro", rw.address(), "tcp")),
    };
    let (mut node, sql) = (sized(node), format!("127.0.0.1:{}", free_port()));
    node.limit_memory(program, 'd', with_stacks(LIMIT_MIB));
    node.set("etcd", etcd.endpoint()).set("etcd-ttl", "30s").set("deadline", "60s").set("pg-listen", &sql);
    node.start().await;
    let native = node.address().into();
    (node, Target { name, native, sql })
}

/// Writes the data that the jobs read, and then more until half of the quota is used.
async fn fill_half(rw: &Node, target: &Target) {
    let mut client = target.connect(Endpoint::Native).await.unwrap();
    let mut write = async |batch: Batch| client.run(&batch, Pauses::default(), |_| {}).await.unwrap();
    for batch in jobs::data() {
        write(batch).await;
    }
    while rw.status().await.memory.is_some_and(|memory| memory.used_bytes < memory.quota_bytes / 2) {
        write(Batch::append([("filler".into(), vec![7; 512 << 10].into())])).await;
    }
}

/// Asserts that an acknowledged write is complete, a rejected one is absent, and any other is one of the two.
async fn assert_atomic(node: &Connection, write: &Write, outcome: &Outcome) {
    let listed = node.list(&write.prefix, "", 10_000, Consistency::Strong, PATIENCE).await.unwrap();
    let found = (listed.shards.len(), listed.shards.iter().map(|shard| shard.data_bytes).sum());
    let (complete, absent) = (found == (write.shards, write.data_bytes), found == (0, 0));
    let is_valid = match outcome {
        Outcome::Completed => complete,
        Outcome::Refused(_) => absent,
        Outcome::Disconnected | Outcome::Left => complete || absent,
    };
    assert!(is_valid, "{write:?} ended as {outcome:?}, but {} has (shards, bytes) {found:?}", node.address());
}

async fn run(seed: u64, extra_clients: usize) {
    eprintln!("--- to repeat it: MIXED_LOAD_SEEDS={seed}..{} MIXED_LOAD_CLIENTS={extra_clients}", seed + 1);
    let (dir, etcd) = (tempfile::tempdir().unwrap(), Etcd::start().await);
    let (mut rw, rw_target) = start(dir.path(), &etcd, None).await;
    let (mut ro, ro_target) = start(dir.path(), &etcd, Some(&rw)).await;
    let targets = [rw_target, ro_target];
    ro.attached().await;
    fill_half(&rw, &targets[0]).await;
    let before = rw.status().await;
    ro.until("it has caught up", |status| status.positions.applied >= before.positions.visible).await;

    let (reads, (stop, stopped)) = (jobs::reads(), watch::channel(false));
    let crowd = clients::crowd(seed, extra_clients, &reads, &targets);
    let mut small = Vec::new();
    for endpoint in [Endpoint::Native, Endpoint::Sql] {
        small.push(tokio::spawn(small::Client::connect(endpoint, &targets).await.run(stopped.clone())));
    }
    let outcomes = join_all(crowd.iter().cloned().map(|client| tokio::spawn(client.run()))).await;
    stop.send_replace(true);
    assert!(rw.is_running() && ro.is_running(), "a node has exited");
    for task in small {
        task.await.expect("small requests succeed");
    }
    let outcomes: Vec<_> = outcomes.into_iter().map(|task| task.expect("the responses are valid")).collect();
    let mut counts = BTreeMap::<_, usize>::new();
    outcomes.iter().for_each(|outcome| *counts.entry(outcome).or_default() += 1);
    eprintln!("{counts:?}");
    for (client, outcome) in crowd.iter().zip(&outcomes).rev().take(clients::LIGHT_CLIENTS) {
        assert_eq!(*outcome, Outcome::Completed, "{client} during the load");
    }

    for node in [&rw, &ro] {
        // The remaining connection is the one that requests the status.
        let is_freed = async || (node.status().await.memory?.client_bytes <= CONNECTION_BYTES).then_some(());
        eventually("the clients' memory is freed", is_freed).await;
        let connection = node.direct().await;
        for (client, outcome) in crowd.iter().zip(&outcomes) {
            if let Some(write) = &client.job.write {
                assert_atomic(&connection, write, outcome).await;
            }
        }
    }

    // Alone, every job fits.
    let reads = reads.iter().flat_map(|job| targets.iter().map(|target| Client::prompt(job.clone(), target)));
    let writes = jobs::writes("alone").into_iter().map(|job| Client::prompt(job, &targets[0]));
    for client in reads.chain(writes) {
        assert_eq!(client.clone().run().await, Outcome::Completed, "{client} after the load");
    }
    for (node, role) in [(&rw, Role::Rw), (&ro, Role::Ro)] {
        let status = node.status().await;
        assert_eq!((status.role, status.epoch), (role, before.epoch), "{}", node.name());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_mix_of_clients_stalls_or_kills_a_node() {
    let seeds = std::env::var("MIXED_LOAD_SEEDS").map_or(SEEDS, |text| {
        let seeds =
            text.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
        seeds.filter(|seeds| !seeds.is_empty()).expect("MIXED_LOAD_SEEDS is a range such as 100..200")
    });
    let extra_clients = std::env::var("MIXED_LOAD_CLIENTS")
        .map_or(EXTRA_CLIENTS, |text| text.parse().expect("MIXED_LOAD_CLIENTS is a number"));
    for seed in seeds {
        run(seed, extra_clients).await;
    }
}

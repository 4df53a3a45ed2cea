//! Maps with many, large and evicted heads.

use std::cell::Cell;

use headwater_tests::kit::flags::STATE_ONLY;
use headwater_tests::kit::{NodeExt, committed, seqno, shard as name};

use super::*;
use crate::fixtures::views::{Entries, list};

#[tokio::test(flavor = "multi_thread")]
async fn a_map_starts_from_many_large_and_evicted_heads() {
    let cluster = Cluster::start(&[("memory-quota", "2MiB")], &[]).await;
    let client = cluster.rw.reader().await;
    let names = Vec::from_iter((0..2500).map(|n| name(&format!("v/{n:04}"))));
    for (number, names) in names.chunks(5).enumerate() {
        let data = |index| vec![number as u8; if index == 0 { 6000 } else { 900 }];
        let commit = names
            .iter()
            .zip(0..)
            .fold(Commit::new(), |commit, (name, index)| commit.append(name, data(index)));
        committed(&client, commit).await;
    }
    client.delete(&names[0]).await.unwrap();
    cluster.rw.until("it evicts heads", |report| report.history.as_ref().unwrap().entries > 0).await;
    let map = client.head_map("v/").await.unwrap();
    client.delete(&names[1]).await.unwrap();
    let expected = client.heads(&names[2..], Strong).await.unwrap().shards.into_iter().flatten();
    let map = map.read(Strong).await.unwrap();
    assert!(
        map.iter()
            .map(|(name, head)| (name.clone(), Some(head.data.clone())))
            .eq(expected.map(|shard| (shard.name, shard.head_data)))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn constant_truncates_starve_no_view_and_split_no_commit() {
    // The RO needs both flags: it serves the views, and if it alone flushed, the writer would outrun its disk.
    let cluster = Cluster::start_of_equals(&[STATE_ONLY, ("fsync", "off")], &["shm"]).await;
    let client = cluster.ros[0].reader().await;
    let is_done = Cell::new(false);
    let replace = async |number| {
        let commit =
            [("v/large", 10_000), ("v/small", 1)].iter().fold(Commit::new(), |commit, (shard, bytes)| {
                commit.append(&name(shard), vec![0; *bytes]).truncate(&name(shard), seqno(number))
            });
        committed(&client, commit).await
    };
    replace(0).await;
    let writes = async {
        for number in (1..).take_while(|_| !is_done.get()) {
            replace(number).await;
        }
    };
    tokio::join!(writes, async {
        for _ in 0..20 {
            let (view, map) = (Entries::skipping().open(&client).await, client.head_map("v/").await.unwrap());
            for level in [Strong, Eventual].repeat(10) {
                for pair in [list(&view, level).await, heads(&map, level).await] {
                    assert!(pair.len() == 2 && pair[0].replace("large", "small") == pair[1], "{pair:?}");
                }
            }
        }
        is_done.set(true);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_maps_of_new_clients_spread_over_the_ros() {
    let cluster = Cluster::start(&[], &["tcp", "tcp"]).await;
    let served = async || {
        join_all(cluster.nodes().map(async |node| node.status().await.served.values().sum::<u64>())).await
    };
    let before = served().await;
    // Clients with the same addresses know the ROs in the same order.
    let nodes = Vec::from_iter(cluster.nodes().map(|node| node.address().to_owned()));
    for _ in 0..40 {
        connect(Options { nodes: nodes.clone(), ..cluster.rw.options() }).await.head_map("v/").await.unwrap();
    }
    assert_eq!(
        Vec::from_iter(served().await.iter().zip(&before).map(|(after, before)| after > before)),
        [false, true, true]
    );
}

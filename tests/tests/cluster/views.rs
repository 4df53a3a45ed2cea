//! Views, rules V1 to V9 of `docs/internals/rules.md`. `atomic_histories` also checks their reads.

mod faults;
mod heads;
mod local;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::Consistency::{self, AtLeast, Bounded, Eventual, Strong};
use headwater_client::{Commit, HeadMap, Lsn, Options, Outcome, View, ViewError};
use headwater_tests::cluster::{Cluster, PATIENCE, connect, eventually};
use headwater_tests::kit::flags::{FREQUENT_RETENTION, STATE_ONLY};
use headwater_tests::kit::{NodeExt, committed, seqno, shard as name};
use headwater_tests::proxy::Mode;
use tokio::time::timeout;

use crate::fixtures::views::{Entries, assert_waits, list, proxied, write};

async fn heads(map: &View<HeadMap>, level: Consistency) -> Vec<String> {
    map.read(level).await.unwrap().iter().map(|(shard, head)| format!("{shard} {}", head.seqno)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_level_sees_its_write_on_each_node_and_a_view_resumes() {
    let cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let writer = cluster.rw.reader().await;
    let state = Entries::default();
    let mut count = 0;
    for node in cluster.nodes() {
        let client = node.reader().await;
        let view = client.open_view("v/", state.clone()).await.unwrap();
        for round in 0..25 {
            write(&writer, "v/a").await;
            let lsn = write(&writer, "other").await;
            let level =
                [Strong, AtLeast(lsn), Bounded(Duration::ZERO), Eventual, Bounded(PATIENCE)][round % 5];
            client.observe(if round % 5 > 2 { lsn } else { Lsn::ZERO });
            count += 1;
            let read = view.read(level).await.unwrap();
            assert_eq!((read.list().len(), read.lsn(), client.position()), (count, lsn, lsn), "{level}");
        }
        let future = AtLeast(writer.position().advance(1));
        tokio::join!(list(&view, future), async {
            assert_waits(&view, future).await;
            write(&writer, "other").await
        });
        view.close().await;
        assert!(matches!(view.read(Eventual).await, Err(ViewError::Closed)));
    }
    for prefix in ["v/a", "v", ""] {
        let error = writer.open_view(prefix, state.clone()).await.err().unwrap();
        assert!(error.to_string().contains("another prefix"), "{error}");
    }
    assert_eq!((state.stored().resets, Arc::strong_count(&state.stored)), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn v1_a_failed_batch_fails_every_later_read() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.rw.reader().await;
    for (data, cause) in [("fail", "the disk is full"), ("panic", "panicked")] {
        let view = client.open_view(data, Entries::default()).await.unwrap();
        client.append(&name(data), data.into()).await.unwrap();
        let reopened = client.open_view(data, Entries::default()).await.err();
        for error in [view.read(Strong).await.err(), view.read(Eventual).await.err(), reopened] {
            assert!(
                matches!(&error, Some(ViewError::State(error)) if error.to_string().contains(cause)),
                "{error:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn v2_a_view_that_skips_a_gap_shows_no_part_of_a_commit() {
    let cluster = Cluster::start(&[STATE_ONLY], &[]).await;
    let writer = cluster.rw.reader().await;
    let (proxy, reader) = proxied(&cluster.rw).await;
    write(&writer, "v/first").await;
    let states = [Entries::skipping(), Entries::default()];
    let [view, events] = [states[0].open(&reader).await, states[1].open(&reader).await];
    assert_eq!(list(&view, Strong).await, list(&events, Strong).await);
    let gate = states[0].gate.lock().await;
    proxy.set(Mode::Cut);
    assert_waits(&view, Strong).await;
    committed(&writer, Commit::new().append(&name("v/a"), "").append(&name("v/b"), "")).await;
    // Three batches, so that the first is applied alone.
    for _ in 0..40 {
        writer.append(&name("v/large"), vec![0; 15 << 10].into()).await.unwrap();
    }
    writer.delete(&name("v/b")).await.unwrap();
    proxy.set(Mode::Open);
    let reads = async {
        loop {
            let entries = list(&view, Eventual).await;
            if entries.len() > 1 {
                return entries.len();
            }
        }
    };
    assert!(matches!(events.read(Strong).await, Err(ViewError::Gap(_))));
    let is_applying = async || timeout(Duration::from_millis(50), view.read(Eventual)).await.err();
    eventually("the first batch waits", is_applying).await;
    assert_eq!(tokio::join!(biased; reads, async { drop(gate) }).0, 42);
    assert_eq!(states[0].stored().resets, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_deletion_rebuilds_a_view_once_its_tombstone_has_expired() {
    let cluster = Cluster::start(&[STATE_ONLY, FREQUENT_RETENTION], &[]).await;
    let client = cluster.rw.reader().await;
    let state = Entries::skipping();
    write(&client, "v/gone").await;
    state.open(&client).await.close().await;
    // This gap alone could be skipped.
    committed(&client, Commit::new().append(&name("v/a"), "").append(&name("v/a"), "")).await;
    client.truncate(&name("v/a"), seqno(1)).await.unwrap();
    client.delete(&name("v/gone")).await.unwrap();
    let policy = headwater_client::RetentionPolicy::new("v/").with_tombstone_age(Duration::from_millis(1));
    client.set_retention(&policy).await.unwrap();
    let has_expired =
        async || client.bounds(&[name("v/gone")], Strong).await.unwrap().shards[0].is_none().then_some(());
    eventually("the tombstone expires", has_expired).await;
    assert_eq!(list(&state.open(&client).await, Strong).await, ["v/a 1"]);
    assert_eq!(state.stored().resets, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn v6_a_stalled_view_fails_its_reads_delays_no_commit_and_catches_up_in_few_batches() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.rw.reader().await;
    let state = Entries::default();
    let view = state.open(&client.with_deadline(Duration::from_secs(2))).await;
    let gate = state.gate.lock().await;
    for _ in 0..200 {
        write(&client, "v/a").await;
    }
    assert!(matches!(view.read(Strong).await, Err(ViewError::Behind(_))));
    drop(gate);
    assert_eq!(list(&view, Strong).await.len(), 200);
    assert!(state.stored().batches < 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn v7_a_read_guards_a_write() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.ros[0].reader().await;
    let book = async |number| {
        let view = Entries::default().open(&client).await;
        loop {
            let seats = view.read(Strong).await.unwrap();
            let commit = Commit::new()
                .if_prefix_unchanged("v/", seats.lsn())
                .append(&name(&format!("v/{number}")), "");
            match seats.list().len() {
                ..30 => _ = client.commit(&commit).await.unwrap(),
                booked => return booked,
            }
        }
    };
    assert_eq!(join_all((0..7).map(book)).await, [30; 7]);
}

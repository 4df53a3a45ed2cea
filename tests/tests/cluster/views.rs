//! Views, rules V1 to V7 of `docs/internals/rules.md`. `atomic_histories` also checks their reads.

mod faults;
mod heads;
mod local;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::Consistency::{self, AtLeast, Bounded, Eventual, Strong};
use headwater_client::{
    ChangeKind, Client, Commit, FeedBatch, FeedPosition, HeadMap, Lsn, Options, Outcome, ReadFrom,
    StateError, View, ViewError, ViewState,
};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, connect, eventually};
use headwater_tests::proxy::{Mode, Proxy};
use tokio::time::timeout;

use crate::commits::support::{committed, name, options, seqno};
use crate::feed::{STATE_ONLY, on};
pub(crate) use local::assert_needs_no_node;

/// State that outlasts its view, as a file would. It fails at an entry with the data `fail` or `panic`.
#[derive(Clone, Default)]
pub(crate) struct Entries {
    stored: Arc<Mutex<Stored>>,
    /// `apply` waits for it.
    gate: Arc<tokio::sync::Mutex<()>>,
    skips_gaps: bool,
}

#[derive(Default)]
struct Stored {
    entries: BTreeSet<(String, u64)>,
    position: Option<FeedPosition>,
    resets: u32,
    batches: u32,
}

impl Entries {
    fn skipping() -> Entries {
        Entries { skips_gaps: true, ..Entries::default() }
    }

    fn stored(&self) -> MutexGuard<'_, Stored> {
        self.stored.lock().unwrap()
    }

    fn list(&self) -> Vec<String> {
        self.stored().entries.iter().map(|(shard, seqno)| format!("{shard} {seqno}")).collect()
    }

    async fn open(&self, client: &Client) -> View<Entries> {
        client.session().open_view("v/", self.clone()).await.unwrap()
    }
}

impl ViewState for Entries {
    fn apply(&mut self, batch: &FeedBatch) -> Result<(), StateError> {
        drop(self.gate.blocking_lock());
        let mut stored = self.stored();
        for change in &batch.changes {
            let (shard, seqno) = (change.shard.to_string(), change.seqno.get());
            match change.kind {
                _ if change.data == "fail" => return Err("the disk is full".into()),
                ChangeKind::Append => {
                    assert!(stored.entries.insert((shard, seqno)) && change.data != "panic")
                }
                _ => stored.entries.retain(|entry| entry.0 != shard || entry.1 > seqno),
            }
        }
        (stored.position, stored.batches) = (Some(batch.position.to_string().parse()?), stored.batches + 1);
        Ok(())
    }

    fn position(&self) -> Result<Option<FeedPosition>, StateError> {
        Ok(self.stored().position.clone())
    }

    fn reset(&mut self) -> Result<(), StateError> {
        let mut stored = self.stored();
        *stored = Stored { resets: stored.resets + 1, ..Stored::default() };
        Ok(())
    }

    fn skips_gaps(&self) -> bool {
        self.skips_gaps
    }
}

/// A client that reads only through a proxy.
async fn proxied(node: &Node) -> (Proxy, Client) {
    let proxy = Proxy::start(node.address()).await;
    let client =
        connect(Options { read_from: ReadFrom::Named, forward_to_rw: false, ..options(proxy.address()) })
            .await;
    (proxy, client)
}

async fn write(client: &Client, shard: &str) -> Lsn {
    client.append(&name(shard), "data".into()).await.unwrap().1
}

async fn list(view: &View<Entries>, level: Consistency) -> Vec<String> {
    view.read(level).await.unwrap().list()
}

async fn heads(map: &View<HeadMap>, level: Consistency) -> Vec<String> {
    map.read(level).await.unwrap().iter().map(|(shard, head)| format!("{shard} {}", head.seqno)).collect()
}

async fn assert_waits<S: 'static>(view: &View<S>, level: Consistency) {
    let read = timeout(Duration::from_millis(200), view.read(level)).await;
    assert!(read.is_err(), "{level}: {:?}", read.map(|read| read.map(|state| state.lsn())));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_level_sees_its_write_on_each_node_and_a_view_resumes() {
    let cluster = Cluster::start(&[], &["shm", "tcp"]).await;
    let (writer, state, mut count) = (on(&cluster.rw).await, Entries::default(), 0);
    for node in cluster.nodes() {
        let client = on(node).await;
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
    let client = on(&cluster.rw).await;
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
    let (writer, (proxy, reader)) = (on(&cluster.rw).await, proxied(&cluster.rw).await);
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
    let cluster = Cluster::start(&[STATE_ONLY, crate::retention::OFTEN], &[]).await;
    let (client, state) = (on(&cluster.rw).await, Entries::skipping());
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
    let (client, state) = (on(&cluster.rw).await, Entries::default());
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
    let client = on(&cluster.ros[0]).await;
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

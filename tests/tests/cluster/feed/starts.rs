//! Where feeds and watches may start.

use std::time::Duration;

use headwater_client::{Consistency, PrefixCursor, PrefixEvent};
use headwater_tests::kit::flags::API;
use headwater_tests::kit::{ClusterExt, NodeExt, append_to, seqno, shard as name};
use headwater_tests::proxy::{Mode, Proxy};

use super::*;
use crate::fixtures::feed::{read, take};

#[tokio::test(flavor = "multi_thread")]
async fn streams_on_a_lagging_ro_start_after_their_sessions_writes() {
    let cluster = Cluster::start(&[("lease", "30s")], &[]).await;
    let proxy = Proxy::start(cluster.rw.address()).await;
    let mut ro = cluster.ro("ro", proxy.address(), "tcp");
    ro.start().await;
    let client = ro.reader().await;
    let a = name("a");
    let b = name("b");
    append_to(&client, &["a", "b"]).await;
    client.delete(&b).await.unwrap();
    let mut prefix = client.watch_prefix(PrefixCursor::new("b"));
    while !matches!(prefix.next().await.unwrap().unwrap(), PrefixEvent::Complete { .. }) {}

    let writer = cluster.rw.reader().await;
    proxy.set(Mode::Held);
    writer.delete(&a).await.unwrap();
    let (recreated, lsn) = writer.put(&b, "new".into()).await.unwrap();
    client.observe(lsn);
    let mut deleted = client.watch(&a, seqno(0)).await.unwrap();
    let mut written = client.watch(&b, recreated).await.unwrap();
    let mut prefix = client.watch_prefix(prefix.cursor().clone());
    let mut feed = client.feed("b", Beginning, Consistency::Bounded(Duration::from_secs(3600)));
    // Time for a stream to start from the RO's outdated state.
    tokio::time::sleep(Duration::from_millis(500)).await;
    proxy.set(Mode::Open);

    let seen = [
        deleted.next().await.unwrap().is_err_and(|error| error.is_shard_deleted()),
        written.next().await.unwrap().is_ok_and(|entry| entry.data == "new"),
        matches!(prefix.next().await.unwrap(), Ok(PrefixEvent::Entry { entry, .. }) if entry.data == "new"),
        take(&mut feed, 0).await.iter().any(|(change, _)| change.data == "new"),
    ];
    assert_eq!(seen, [true; 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_resumes_only_feeds_that_its_prefix_covers() {
    let cluster = Cluster::start(&API, &[]).await;
    let client = cluster.unrecorded_client().await;
    for shard in ["b/1", "a/1", "a/2"] {
        append_to(&client, &[shard]).await;
    }
    let (_, position) = read(&client, "a/", Beginning).await.remove(0);
    let (id, _) = cluster.rw.http().await.stream("/feed?prefix=a/").await.event("message").await;
    assert_eq!(id, position.to_string());
    for prefix in ["a/", "a/2"] {
        assert_eq!(read(&client, prefix, After(position.clone())).await.len(), 1);
    }
    for prefix in ["", "a", "b/"] {
        let error = failure(&mut client.feed(prefix, After(position.clone()), Strong)).await;
        assert!(error.to_string().contains("another prefix") && !error.is_history_changed(), "{error}");
        let request = format!("/feed?prefix={prefix} | Last-Event-ID: {id}");
        cluster.rw.http().await.get(&request).await.error(400, "invalid-argument");
    }
}

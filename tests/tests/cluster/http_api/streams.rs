//! The feed and watches.

use headwater_client::Promotion;
use headwater_tests::cluster::Node;
use headwater_tests::kit::flags::STATE_ONLY;
use headwater_tests::kit::{ClusterExt, Http, NodeExt};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_has_whole_commits_and_resumes_on_another_node() {
    let cluster = cluster(&[STATE_ONLY], 1).await;
    let mut rw = cluster.rw.http().await;
    let forged = "\r\n\nevent: failure\nid: 0\n\n";
    let operations =
        ["o/1", "other", "o/2"].map(|shard| json!({ "op": "append", "shard": shard, "data": forged }));
    let lsn =
        rw.call("POST /commit", json!({ "operations": operations }).to_string()).await.ok()["lsn"].take();
    rw.call("POST /shards/o/1", "second").await.ok();

    let mut feed = cluster.ros[0].http().await.stream("/feed?prefix=o/&since=2020-01-01T00:00:00Z").await;
    let (first, commit) = feed.event("message").await;
    assert_eq!(column(&commit["changes"], "shard"), json!(["o/1", "o/2"]));
    assert!(commit["changes"][1]["data"] == forged && commit["changes"][1]["lsn"] == lsn, "{commit}");
    let second = feed.event("message").await;
    feed.event("caught-up").await;
    for start in
        [format!("after={first}"), format!("after_lsn={lsn}"), format!("since=now | Last-Event-ID: {first}")]
    {
        rw = rw.stream(&format!("/feed?prefix=o/&follow=false&{start}")).await;
        assert_eq!(rw.event("message").await, second);
        rw.event("caught-up").await;
        assert_eq!(rw.next().await, None);
    }

    let mut fresh = cluster.rw.http().await.stream("/feed?since=now").await;
    fresh.event("caught-up").await;
    rw.call("DELETE /shards/o/1", "").await.ok();
    for feed in [&mut feed, &mut fresh] {
        assert_eq!(column(&feed.event("message").await.1["changes"], "kind"), json!(["delete"]));
    }
    let gap =
        rw.get(&format!("/feed?prefix=o/ | Last-Event-ID: {first}")).await.error(410, "gap")["gap"].take();
    assert_eq!(gap["shards"], json!([{ "shard": "o/1", "last": 1 }]));
    rw = rw.stream(&format!("/feed?prefix=o/&skip_gaps=true&after={first}")).await;
    assert_eq!(rw.event("gap").await.1, gap);
    assert_eq!(rw.event("message").await.1["changes"][0]["kind"], "delete");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_resumes_and_reports_removed_entries() {
    let cluster = cluster(&[], 1).await;
    let mut rw = cluster.rw.http().await;
    let mut watch = cluster.ros[0].http().await.stream("/watch/a").await;
    let mut ids = vec![watch.event("caught-up").await.0];
    for seqno in 0..3 {
        let lsn = rw.call("POST /shards/a", "x").await.ok()["lsn"].take();
        let (id, entry) = watch.event("message").await;
        assert_eq!(entry["seqno"], seqno);
        assert!(id.starts_with(&format!("{}-{lsn}-", seqno + 1)), "{id}");
        ids.push(id);
    }
    rw.call("DELETE /entries/a?cut=1", "").await.ok();
    let resumed = (1..=3).map(|next| (format!("&from=0 | Last-Event-ID: {}", ids[next]), next));
    for (start, next) in resumed.chain([("&from=2".into(), 2), ("&from=3".into(), 3), (String::new(), 3)]) {
        rw = rw.stream(&format!("/watch/a?follow=false{start}")).await;
        for seqno in next..3 {
            assert_eq!(rw.event("message").await.1["seqno"], seqno);
        }
        assert_eq!((&rw.event("caught-up").await.0, rw.next().await), (&ids[3], None));
    }
    assert_eq!(
        rw.get(&format!("/watch/a | Last-Event-ID: {}", ids[0])).await.error(410, "too-far-back")["first"],
        1
    );
    rw.call("DELETE /shards/a", "").await.ok();
    assert_eq!(watch.failure().await["reason"], "shard-deleted");
    assert_eq!(rw.get("/watch/a").await.error(410, "invalid-argument")["head"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn e6_a_stream_does_not_resume_after_a_rollback_that_repeats_its_epoch_and_lsn() {
    let mut cluster = cluster(&[], 0).await;
    cluster.history().waive("the test rolls the log back");
    let (rw, backup) = (&mut cluster.rw, cluster.dir.path().join("backup"));
    rw.kill();
    headwater_harness::files::copy_all(&rw.data_dir(), &backup).unwrap();
    rw.start().await;
    let mut http = rw.http().await;
    let lsn = http.call("POST /shards/a", "same").await.ok()["lsn"].take();
    let mut resumptions = Vec::new();
    for path in ["/feed?follow=false", "/watch/a?from=0&follow=false"] {
        let (id, _) = rw.http().await.stream(path).await.event("message").await;
        resumptions.push(format!("{path} | Last-Event-ID: {id}"));
    }
    rw.restart().await;
    for resumption in &resumptions {
        rw.http().await.stream(resumption).await.event("caught-up").await;
    }
    rw.kill();
    std::fs::remove_dir_all(rw.data_dir()).unwrap();
    std::fs::rename(backup, rw.data_dir()).unwrap();
    rw.start().await;
    let mut http = rw.http().await;
    assert_eq!(http.call("POST /shards/a", "size").await.ok()["lsn"], lsn);
    for resumption in &resumptions {
        http.get(resumption).await.error(410, "history-changed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_does_not_resume_after_a_lost_write() {
    let mut cluster = cluster(&[], 1).await;
    let client = cluster.unrecorded_client().await;
    cluster.ros[0].kill();
    cluster.rw.http().await.call("POST /shards/a", "same").await.ok();
    let resumptions = ["/feed", "/watch/a?from=0"].map(async |path| {
        format!(
            "{path} | Last-Event-ID: {}",
            cluster.rw.http().await.stream(path).await.event("message").await.0
        )
    });
    let resumptions = join_all(resumptions).await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    client.promote(&Promotion::default()).await.unwrap();
    let mut http = cluster.ros[0].http().await;
    // First the entry is missing, and then it is replaced.
    for shard in ["other", "a"] {
        http.call(&format!("POST /shards/{shard}?timeout_ms=60000"), "same").await.ok();
        for resumption in &resumptions {
            http.get(resumption).await.error(410, "history-changed");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_streams_end_with_the_role_even_if_unread() {
    struct Streams<'a> {
        node: &'a Node,
        id: String,
        feed: Http,
        unread: Http,
    }

    let cluster = cluster(&[], 1).await;
    let mut rw = cluster.rw.http().await;
    // As JSON, this exceeds the sockets' buffers.
    for _ in 0..100 {
        rw.call("POST /shards/large", [1; 16_000]).await.ok();
    }
    let mut streams = Vec::new();
    for node in cluster.nodes() {
        let mut feed = node.http().await.stream("/feed?since=now").await;
        let id = feed.event("caught-up").await.0;
        let unread = node.http().await.stream("/feed").await;
        streams.push(Streams { node, id, feed, unread });
    }
    cluster.settled(hand_over(&cluster.client().await, "ro0").await.epoch).await;
    rw.call("POST /shards/a?timeout_ms=60000", "after").await.ok();
    for Streams { node, id, mut feed, unread: _unread } in streams {
        assert_eq!(feed.failure().await["code"], "stopping");
        node.until("it serves", |status| status.shards == 2).await;
        let mut feed = feed.stream(&format!("/feed?since=now | Last-Event-ID: {id}")).await;
        assert_eq!(feed.event("message").await.1["changes"][0]["data"], "after");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p5_a_strong_stream_does_not_stay_silent_on_a_node_that_is_cut_off() {
    let cluster = cluster(&[("commit", "flushed 1")], 1).await;
    let mut strong = cluster.rw.http().await.stream("/feed?timeout_ms=600000").await;
    let mut weak = cluster.rw.http().await.stream("/feed?consistency=eventual").await;
    let resumption = format!("/feed | Last-Event-ID: {}", strong.event("caught-up").await.0);
    weak.event("caught-up").await;
    cluster.ros[0].pause();
    assert_eq!(strong.failure().await["code"], "replica-behind");
    assert_eq!(weak.next().await.unwrap(), ":\n\n");
    assert_eq!(strong.get("/feed?timeout_ms=10").await.headers["retry-after"], "1");
    // An `EventSource` would give up at a 503.
    strong = strong.stream(&resumption.replace("feed", "feed?timeout_ms=10")).await;
    assert_eq!(strong.failure().await["retryable"], true);

    cluster.ros[0].resume();
    strong.call("POST /shards/a?timeout_ms=60000", "x").await.ok();
    assert_eq!(strong.stream(&resumption).await.event("message").await, weak.event("message").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_continue_while_a_feed_skips_changes() {
    let cluster = cluster(&[], 0).await;
    let mut feed = cluster.rw.http().await.stream("/feed?since=2200-01-01T00:00:00Z&heartbeat=true").await;
    feed.event("caught-up").await;
    let mut writer = cluster.rw.http().await;
    let writes = async {
        loop {
            writer.call("POST /shards/a", "x").await.ok();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        event = feed.event("heartbeat") => assert_eq!(event, (String::new(), json!({}))),
        () = writes => {}
    }
}

//! The HTTP port: the information that a node serves there, and who may read it.

use std::io::Write;
use std::process::{Command, Stdio};

use bytes::{Bytes, BytesMut};
use headwater_tests::cluster::{Cluster, Node, eventually, free_port};
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{NodeExt, http_get, shard};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread")]
async fn an_ro_exports_metrics_and_is_ready_while_it_serves_strong_reads() {
    // The lease is long enough for the RO to stay ready, even on a busy machine.
    let flags = [HTTP, ("lease", "10s")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let shard = shard("a");
    cluster.client().await.compare_and_set(&shard, None, Bytes::from("x")).await.unwrap();
    let rw = cluster.rw.http_address().await;
    let ro = cluster.ros[0].http_address().await;

    for node in [&rw, &ro] {
        assert_eq!(http_get(node, "/readyz", "").await, (200, "ready\n".into()));
        assert_eq!(http_get(node, "/livez", "").await, (200, "alive\n".into()));
    }
    let (_, metrics) = http_get(&rw, "/metrics", "").await;
    let counts =
        format!("headwater_replica_counts{{replica=\"ro0\",address=\"{}\"}} 1", cluster.ros[0].address());
    for line in [
        "headwater_shards 1",
        "headwater_request_duration_seconds_count{request=\"write\"} 1",
        "headwater_commit_stage_duration_seconds_count{stage=\"append\"} 1",
        &counts,
        "headwater_errors_total{error=\"overloaded\"} 0",
    ] {
        assert!(metrics.lines().any(|other| other == line), "{line} is not in\n{metrics}");
    }

    cluster.rw.kill();
    let why = eventually("the RO is not ready any more", async || {
        let (status, why) = http_get(&ro, "/readyz", "").await;
        (status == 503).then_some(why)
    });
    let why = why.await;
    assert!(why.starts_with("not ready: ") && why.lines().count() == 1, "{why}");
    assert_eq!(http_get(&ro, "/livez", "").await.0, 200);
    let (_, metrics) = http_get(&ro, "/metrics", "").await;
    assert!(metrics.lines().any(|line| line == "headwater_upstream_connected 0"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unauthenticated_client_sees_only_readiness() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "0123456789abcdef").unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    let address = format!("127.0.0.1:{}", free_port());
    rw.set("http-listen", &address).set("secret-file", secret.display());
    rw.start().await;

    for (header, status) in [
        ("", 401),
        ("Authorization: Bearer node:fedcba9876543210\r\n", 401),
        ("Authorization: Bearer node:0123456789abcdef\r\n", 200),
        // node:0123456789abcdef
        ("Authorization: Basic bm9kZTowMTIzNDU2Nzg5YWJjZGVm\r\n", 200),
    ] {
        assert_eq!(http_get(&address, "/metrics", header).await.0, status, "{header}");
    }
    for path in ["/livez", "/readyz"] {
        assert_eq!(http_get(&address, path, "").await.0, 200, "{path}");
    }
    rw.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_event_stream_shows_all_nodes_and_does_not_delay_shutdown() {
    let mut cluster = Cluster::start_of_equals(&[HTTP], &["tcp"]).await;
    let mut stream = TcpStream::connect(cluster.ros[0].http_address().await).await.unwrap();
    stream.write_all(b"GET /events HTTP/1.1\r\nHost: here\r\n\r\n").await.unwrap();
    let mut seen = BytesMut::new();
    for name in ["\"name\":\"rw\"", "\"name\":\"ro0\""] {
        while !String::from_utf8_lossy(&seen).contains(name) {
            assert!(stream.read_buf(&mut seen).await.unwrap() > 0, "{seen:?}");
        }
    }
    cluster.ros[0].shut_down().await;
}

/// Runs `promtool` with `input` on its standard input.
fn promtool(args: &[&str], input: &str) {
    let mut promtool = Command::new("promtool")
        .args(args)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prometheus"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("this test needs `promtool` in PATH: run `scripts/install-deps --prometheus` (Debian's package prometheus)");
    promtool.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = promtool.wait_with_output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}\n{input}");
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_accepts_the_metrics_and_alerts() {
    let cluster = Cluster::start_of_equals(&[HTTP], &["tcp"]).await;
    let _replica = crate::fixtures::embedded::embed(&cluster.rw, "an application").await;
    let rw = cluster.rw.http_address().await;
    eventually("the embedded replica is counted", async || {
        http_get(&rw, "/metrics", "").await.1.contains("\nheadwater_embedded_replicas 1\n").then_some(())
    })
    .await;
    for node in cluster.nodes() {
        let (_, metrics) = http_get(&node.http_address().await, "/metrics", "").await;
        assert!(!metrics.contains("an application"), "{metrics}");
        promtool(&["check", "metrics"], &metrics);
    }
    promtool(&["check", "rules", "alerts.yml"], "");
    promtool(&["test", "rules", "alerts.test.yml", "outages.test.yml"], "");
}

//! Each degraded state reaches `status`, `doctor`, the metrics and the status page, and leaves them when it ends.

use std::fs;
use std::process::Command;

use headwater_protocol::ShardName;
use headwater_protocol::status::ProblemKind::{self, *};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually, program};
use headwater_tests::etcd::Etcd;
use headwater_tests::faulty_host::FaultyHost;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::http::{get, http_address};

pub(crate) const HTTP: (&str, &str) = ("http-listen", "127.0.0.1:0");

/// Runs `headwater` in the node's data directory. Returns its exit code and output.
pub(crate) async fn headwater(node: &Node, args: &[&str]) -> (i32, String) {
    let mut command = Command::new(program("headwater"));
    command.args(["--nodes", node.address()]).args(args).current_dir(node.data_dir());
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

async fn page_event(http: &str) -> String {
    let mut stream = TcpStream::connect(http).await.unwrap();
    stream.write_all(b"GET /events HTTP/1.0\r\n\r\n").await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    loop {
        if let Some(json) = lines.next_line().await.unwrap().unwrap().strip_prefix("data:") {
            return json.into();
        }
    }
}

async fn until_problem(node: &Node, kind: ProblemKind, present: bool) {
    let what = format!("{} is present: {present}", kind.name());
    node.until_report(&what, |report| report.problems().iter().any(|found| found.kind == kind) == present)
        .await;
}

pub(crate) async fn cleared(node: &Node, kind: ProblemKind) {
    until_problem(node, kind, false).await;
}

/// Waits until every output shows the problem on `node`.
pub(crate) async fn shown(node: &Node, kind: ProblemKind) {
    until_problem(node, kind, true).await;
    let (name, http) = (kind.name(), http_address(node).await);
    let lists_it = |json: String| {
        let json: Value = serde_json::from_str(&json).unwrap();
        let mut problems = json["problems"].as_array().unwrap().iter();
        problems.any(|found| found["problem"] == name && found["address"] == node.address()).then_some(())
    };
    let sample = format!("headwater_problem{{problem=\"{name}\"}} 1");
    let check = format!("{name} on {}", node.address());
    eventually("metrics show it", async || get(&http, "/metrics", "").await.1.find(&sample)).await;
    eventually("the page shows it", async || lists_it(page_event(&http).await)).await;
    eventually("status shows it", async || lists_it(headwater(node, &["status", "--json"]).await.1)).await;
    eventually("doctor shows it", async || headwater(node, &["doctor", "--json"]).await.1.find(&check)).await;
}

async fn write(rw: &Node, shard: &str) {
    let (shard, data) = (ShardName::new(shard).unwrap(), vec![5; 10_000].into());
    rw.connect().await.compare_and_set(&shard, None, data, PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_has_no_problems_and_no_lag() {
    let cluster = Cluster::start_of_equals(&[HTTP, ("lease", "60s")], &["tcp"]).await;
    let ro = &cluster.ros[0];
    let report = ro.until_report("the last heartbeat is old", |report| {
        report.health.as_ref().unwrap().staleness_ms.is_some_and(|ms| ms > 1500)
    });
    let report = report.await;
    assert_eq!(report.upstream.as_ref().unwrap().lag_ms, Some(0));
    assert_eq!(report.problems(), []);
    let (reported, actual) = (report.health.unwrap().memory_bytes.unwrap(), ro.memory_bytes());
    assert!((actual / 2..actual * 2).contains(&reported), "{reported} of {actual}");
    cluster.rw.until_report("it has no problems", |report| report.problems().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_archive_is_shown_and_changes_no_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    let (archive, away) = (dir.path().join("archive"), dir.path().join("away"));
    fs::create_dir(&archive).unwrap();
    let flags = [HTTP, ("archive", archive.to_str().unwrap()), ("archive-every", "100ms")];
    let cluster = Cluster::start(&flags, &[]).await;
    let rw = &cluster.rw;
    write(rw, "before").await;
    rw.until("it is archived", |status| status.positions.archived == status.positions.visible).await;
    fs::rename(&archive, &away).unwrap();
    write(rw, "during").await;
    shown(rw, ArchiveFailing).await;
    let (code, text) = headwater(rw, &["status"]).await;
    assert!(code == 0 && text.contains(ArchiveFailing.remedy()), "{code}: {text}");
    assert_eq!(headwater(rw, &["doctor"]).await.0, 0);
    assert_eq!(get(&http_address(rw).await, "/readyz", "").await.0, 200);
    fs::rename(&away, &archive).unwrap();
    cleared(rw, ArchiveFailing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_nodes_are_shown() {
    let mut cluster = Cluster::start_of_equals(&[HTTP, ("commit", "flushed 1")], &["tcp"]).await;
    cluster.ros[0].kill();
    shown(&cluster.rw, TooFewReplicas).await;
    until_problem(&cluster.rw, MemberMissing, true).await;
    cluster.rw.until_report("its lease expires", |rw| rw.health.as_ref().unwrap().quorum_lease_expired).await;
    cluster.ros[0].start().await;
    cluster.rw.until_report("it has no problems", |report| report.problems().is_empty()).await;
    cluster.rw.kill();
    shown(&cluster.ros[0], Detached).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_disk_is_shown_in_both_roles() {
    let mut cluster = Cluster::start(&[HTTP], &[]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    let hosts = [&mut cluster.rw, &mut ro].map(|node| FaultyHost::of(node, cluster.dir.path()));
    cluster.crash_rw().await;
    ro.set(HTTP.0, HTTP.1).start().await;
    ro.attached().await;
    hosts[1].set_disk_hangs(true);
    write(&cluster.rw, "first").await;
    hosts[0].set_disk_hangs(true);
    let (connection, shard) = (cluster.rw.connect().await, ShardName::new("second").unwrap());
    let (_may_time_out, ()) =
        tokio::join!(connection.compare_and_set(&shard, None, "x".into(), PATIENCE), async {
            for (node, host) in [&cluster.rw, &ro].into_iter().zip(&hosts) {
                until_problem(node, DiskStalled, true).await;
                host.set_disk_hangs(false);
                cleared(node, DiskStalled).await;
            }
        });
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_checkpoint_maintenance_is_shown() {
    let cluster = Cluster::start(&[HTTP], &[]).await;
    // The oldest of three checkpoints is due for deletion, which fails for a directory.
    let obstacles = [8, 16, 24].map(|lsn| cluster.rw.data_dir().join(format!("{lsn:020}.checkpoint")));
    obstacles.iter().for_each(|path| fs::create_dir(path).unwrap());
    shown(&cluster.rw, CheckpointFailing).await;
    obstacles.iter().for_each(|path| fs::remove_dir(path).unwrap());
    cleared(&cluster.rw, CheckpointFailing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_outage_is_shown() {
    let mut etcd = Etcd::start().await;
    let mut cluster = Cluster::start_of_equals(&[HTTP, ("etcd", etcd.endpoint())], &["tcp"]).await;
    etcd.kill();
    cluster.rw.kill();
    shown(&cluster.ros[0], EtcdUnavailable).await;
    etcd.restart().await;
    cleared(&cluster.ros[0], EtcdUnavailable).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_users_file_is_shown() {
    let dir = tempfile::tempdir().unwrap();
    let (secret, users) = (dir.path().join("secret"), dir.path().join("users.toml"));
    fs::write(&secret, "0123456789abcdef").unwrap();
    fs::write(&users, "").unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    rw.set("secret-file", secret.display()).set("users", users.display()).start().await;
    fs::write(&users, "[unclosed").unwrap();
    until_problem(&rw, ReloadFailing, true).await;
    fs::write(&users, "").unwrap();
    cleared(&rw, ReloadFailing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_connections_are_shown() {
    let cluster = Cluster::start(&[("connections-max", "8")], &[]).await;
    let mut held = Vec::new();
    while let Ok(connection) = cluster.rw.open(PATIENCE).await {
        held.push(connection);
    }
    drop(held);
    until_problem(&cluster.rw, ConnectionsRejected, true).await;
}

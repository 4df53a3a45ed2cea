//! Each degraded state reaches `status`, `doctor`, the metrics and the status page, and leaves them when it ends.

use std::fs;

use headwater_protocol::ShardName;
use headwater_protocol::status::ProblemKind::*;
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::etcd::Etcd;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{NodeExt, cli, http_get, until_cleared, until_shown};

async fn write(rw: &Node, shard: &str) {
    let (shard, data) = (ShardName::new(shard).unwrap(), vec![5; 10_000].into());
    rw.connect().await.compare_and_set(&shard, None, data, PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_has_no_problems_and_no_lag() {
    let cluster = Cluster::start_of_equals(&[HTTP, ("lease", "60s")], &["tcp"]).await;
    let ro = &cluster.ros[0];
    let report = ro
        .until("the last heartbeat is old", |report| report.health.staleness_ms.is_some_and(|ms| ms > 1500));
    let report = report.await;
    assert_eq!(report.upstream.as_ref().unwrap().lag_ms, Some(0));
    assert_eq!(report.problems(), []);
    let (reported, actual) = (report.health.memory_bytes.unwrap(), ro.memory_bytes());
    assert!((actual / 2..actual * 2).contains(&reported), "{reported} of {actual}");
    cluster.rw.until("it has no problems", |report| report.problems().is_empty()).await;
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
    until_shown(rw, ArchiveFailing).await;
    let text = rw.cli("status").run().await.expect_code(0).stdout;
    assert!(text.starts_with("degraded: "), "{text}");
    assert!(text.contains(ArchiveFailing.remedy()), "{text}");
    cli("doctor").nodes(rw.address()).dir(rw.data_dir()).run().await.expect_code(0);
    assert_eq!(http_get(&rw.http_address().await, "/readyz", "").await.0, 200);
    fs::rename(&away, &archive).unwrap();
    until_cleared(rw, ArchiveFailing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_nodes_are_shown() {
    let mut cluster = Cluster::start_of_equals(&[HTTP, ("commit", "flushed 1")], &["tcp"]).await;
    cluster.ros[0].kill();
    until_shown(&cluster.rw, TooFewReplicas).await;
    cluster.rw.until_problem(MemberMissing).await;
    cluster.rw.until("its lease expires", |rw| rw.health.quorum_lease_expired).await;
    cluster.ros[0].start().await;
    cluster.rw.until("it has no problems", |report| report.problems().is_empty()).await;
    cluster.rw.kill();
    until_shown(&cluster.ros[0], Detached).await;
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
                node.until_problem(DiskStalled).await;
                host.set_disk_hangs(false);
                until_cleared(node, DiskStalled).await;
            }
        });
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_checkpoint_maintenance_is_shown() {
    let cluster = Cluster::start(&[HTTP], &[]).await;
    // The oldest of three checkpoints is due for deletion, which fails for a directory.
    let obstacles = [8, 16, 24].map(|lsn| cluster.rw.data_dir().join(format!("{lsn:020}.checkpoint")));
    obstacles.iter().for_each(|path| fs::create_dir(path).unwrap());
    until_shown(&cluster.rw, CheckpointFailing).await;
    obstacles.iter().for_each(|path| fs::remove_dir(path).unwrap());
    until_cleared(&cluster.rw, CheckpointFailing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_outage_is_shown() {
    let mut etcd = Etcd::start().await;
    let mut cluster = Cluster::start_of_equals(&[HTTP, ("etcd", etcd.endpoint())], &["tcp"]).await;
    etcd.kill();
    cluster.rw.kill();
    until_shown(&cluster.ros[0], EtcdUnavailable).await;
    etcd.restart().await;
    until_cleared(&cluster.ros[0], EtcdUnavailable).await;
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
    rw.until_problem(ReloadFailing).await;
    fs::write(&users, "").unwrap();
    until_cleared(&rw, ReloadFailing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_connections_are_shown() {
    let cluster = Cluster::start(&[("connections-max", "8")], &[]).await;
    let mut held = Vec::new();
    while let Ok(connection) = cluster.rw.open(PATIENCE).await {
        held.push(connection);
    }
    drop(held);
    cluster.rw.until_problem(ConnectionsRejected).await;
}

//! Where an archive can be.

use headwater_tests::kit::{NodeExt, archived_objects, cli, delete_files, shard};

use super::support::*;
use super::*;

async fn rw(dir: &Path, name: &str, archive: impl ToString) -> Node {
    let mut node = Node::rw(dir, name);
    node.set("archive", archive).set("archive-every", "50ms").start().await;
    node
}

async fn append(node: &Node) -> Lsn {
    node.client(PATIENCE).await.append(&shard(node.name()), "x".into()).await.unwrap().1
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_directory_is_reported_and_never_created() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let never_mounted = rw(dir.path(), "first", format!("file://{}/missing", dir.path().display())).await;
    fs::create_dir(&archive).unwrap();
    let unmounted = rw(dir.path(), "second", archive.display()).await;
    unmounted.until_archived(append(&unmounted).await).await;
    fs::rename(&archive, dir.path().join("aside")).unwrap();
    for node in [never_mounted, unmounted] {
        let lsn = append(&node).await;
        node.logged("cannot archive the log").await;
        let report = node.until("it lags", |report| report.archive.as_ref().unwrap().lag_ms > 0).await;
        assert!(report.positions.archived < Some(lsn));
        assert!(report.archive.unwrap().error.unwrap().contains("no such directory"));
    }
    assert!(!archive.exists() && !dir.path().join("missing").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_cluster_id_does_not_make_the_archive_another_clusters() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    fs::create_dir(&archive).unwrap();
    let mut node = rw(dir.path(), "rw", archive.display()).await;
    node.until_archived(append(&node).await).await;
    node.kill();
    let history = &archived_objects(&archive, "history.json")[0];
    let json = fs::read_to_string(history).unwrap();
    let parsed: serde_json::Value = serde_json::from_str(&json).unwrap();
    let cluster_id = parsed["cluster_id"].as_str().unwrap();
    fs::write(history, json.replace(cluster_id, "ffffffff-ffff-ffff-ffff-ffffffffffff")).unwrap();

    node.start().await;
    let lsn = append(&node).await;
    node.until_archived(lsn).await;
    assert_eq!(restore_anywhere(&archive, &[]).await.1["lsn"], lsn.get());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_in_memory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "rw");
    node.set("archive", "memory://").spawn();
    assert!(node.serves().await.is_err());
    assert!(node.log().contains("expected durable storage"), "{}", node.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nested_archive_is_separate_and_a_shared_one_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (outer, inner) = (dir.path().join("archive"), dir.path().join("archive/archive"));
    fs::create_dir_all(&inner).unwrap();
    for (name, archive) in [("inner", &inner), ("outer", &inner.join(".."))] {
        let node = rw(dir.path(), name, archive.display()).await;
        node.until_archived(append(&node).await).await;
    }
    for (name, parent) in [("outer", dir.path()), ("inner", &outer)] {
        let (_, state) = restored(parent, "to", &[]).await;
        assert_eq!(Vec::from_iter(state.into_keys()), [shard(name)]);
    }
    assert_eq!(verify(&outer).await.0, 0);
    delete_files(archived_objects(&inner, "history.json"));
    rw(dir.path(), "third", inner.display()).await.logged("give each cluster its own").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ro_refuses_s3_variables_that_would_crash_it_as_the_rw() {
    let dir = tempfile::tempdir().unwrap();
    let rw = rw(dir.path(), "rw", "none").await;
    let endpoint = format!("http://{}", rw.address());
    for (name, value) in
        [("AWS_ENDPOINT", rw.address()), ("AWS_REGION", "US East"), ("AWS_ACCESS_KEY_ID", "dummy\nkey")]
    {
        let mut ro = Node::ro(dir.path(), name, rw.address(), "tcp");
        ro.set("archive", "s3://bucket/prefix").set_variable("AWS_ENDPOINT", &endpoint);
        ro.set_variable("AWS_ACCESS_KEY_ID", "dummy").set_variable("AWS_SECRET_ACCESS_KEY", "dummy");
        ro.set_variable(name, value).spawn();
        assert_eq!(ro.exited().await.code(), Some(1));
        assert!(ro.log().contains(&format!("the variable {name} must be")), "{}", ro.log());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_archive_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let rw = rw(dir.path(), "rw", dir.path().display()).await;
    let mut ro = Node::ro(dir.path(), "ro", rw.address(), "tcp");
    ro.start().await;
    ro.attached().await;
    let (_, status) = cli(&["--nodes", rw.address(), "--deadline", "60s", "status"]).json().await;
    let mut problems = status["problems"].as_array().unwrap().iter();
    assert!(
        problems.any(|found| found["problem"] == "archive-unset" && found["address"] == ro.address()),
        "{status}"
    );
}

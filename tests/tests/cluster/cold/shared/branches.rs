//! A7: an archive that a rolled-back cluster, or a second one, has written too.

use std::path::Path;

use headwater_harness::files::{copy_all, snapshot_all};
use headwater_protocol::status::Role;
use headwater_tests::kit::{ClusterExt, NodeExt, cli, committed, delete_files, shard as name};
use headwater_tests::old_log::write_old_log;
use headwater_tests::promotion::promote;

use super::*;
use crate::fixtures::history::{SHARDS, assert_serves, data, entries_below, fill};

/// The archive's directories, oldest epoch first.
fn directories(backup: &Backup) -> Vec<PathBuf> {
    let entries = fs::read_dir(&backup.place).unwrap().map(|entry| entry.unwrap().path());
    let mut dirs = Vec::from_iter(entries.filter(|path| path.is_dir()));
    dirs.sort();
    dirs
}

async fn until_archive_error(rw: &Node, text: &str) -> String {
    let error = async || rw.status().await.archive?.error.filter(|error| error.contains(text));
    eventually(text, error).await
}

/// Runs a command on the archive that must fail with `code`, and name `cause`.
async fn assert_fails(backup: &Backup, args: &[&str], code: i32, cause: &str) {
    let output = backup.run(args, code).await.to_string();
    assert!(output.contains(cause), "{output}");
}

/// Verifies, prunes and restores the archive.
async fn assert_restored_entries(backup: &Backup, entries: usize) {
    backup.verify(0).await;
    backup.prune(0).await;
    let to = tempfile::tempdir().unwrap();
    assert_eq!(backup.run(&["restore", "--to", to.path().to_str().unwrap()], 0).await["entries"], entries);
}

/// A cluster with the seqnos 0..20 that was rolled back, and is stopped. Its abandoned branch has archived entries up to
/// seqno 200, with the LSNs that [`fill`] gives them but other data. Also returns that branch's directory.
async fn rolled_back(backup: &Backup, format: &str) -> (Cluster, PathBuf) {
    let mut cluster = start(backup, |rw| rw.set("log-keep-bytes", "1GiB")).await;
    cluster.history().waive("the test rolls the log back");
    if format == "4" {
        fill(&cluster, 0..20).await;
        archived(&cluster.rw).await;
        cluster.rw.kill();
    } else {
        // The epoch that raises the format has no id, so both branches get the same one.
        cluster.rw.kill();
        for dir in [cluster.rw.data_dir(), backup.place.clone().into()] {
            fs::remove_dir_all(&dir).unwrap();
            fs::create_dir(&dir).unwrap();
        }
        write_old_log(&cluster.rw.data_dir(), 3, entries_below(20));
    }
    let copy = cluster.dir.path().join("copy");
    copy_all(&cluster.rw.data_dir(), &copy).unwrap();
    cluster.rw.start().await;
    let client = cluster.unrecorded_client().await;
    for first in (20..200).step_by(2) {
        let entries = [first, first + 1].into_iter().flat_map(|seqno| {
            SHARDS.map(|shard| (name(shard), Bytes::from_iter(data(shard, seqno).iter().map(|byte| !byte))))
        });
        committed(&client, entries.fold(Commit::new(), |commit, (shard, data)| commit.append(&shard, data)))
            .await;
    }
    offloaded(&cluster.rw).await;
    archived(&cluster.rw).await;
    cluster.rw.kill();
    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    fs::rename(copy, cluster.rw.data_dir()).unwrap();
    (cluster, directories(backup).pop().unwrap())
}

async fn a_rollback_serves_its_own_entries_until_an_operator_removes_the_other_branch(format: &str) {
    let backup = Backup::new();
    let (mut cluster, abandoned) = rolled_back(&backup, format).await;
    let abandoned_name = abandoned.file_name().unwrap().to_str().unwrap();
    cluster.rw.start().await;
    until_archive_error(&cluster.rw, abandoned_name).await;
    fill(&cluster, 20..200).await;
    // A later epoch does not end the divergence.
    for _ in 0..2 {
        until_archive_error(&cluster.rw, abandoned_name).await;
        assert_eq!(until_error(&cluster.rw, "diverged").await.offloaded_files, 0);
        assert_serves(&cluster.rw, 0..200).await;
        cluster.crash_rw().await;
    }
    let ro = join(&cluster, &backup, |ro| ro).await;
    assert_serves(&ro, 0..200).await;
    let hold = Path::new(&backup.place).join("hold");
    delete_files(hold.exists().then_some(hold));
    assert_fails(&backup, &["archive", "prune", "--keep", "0s"], 1, abandoned_name).await;
    let (code, found) = cli(&["archive", "verify", &backup.place]).json().await;
    assert!(code != 0 && found.to_string().contains(abandoned_name), "{found}");

    cluster.rw.pause();
    for dir in directories(&backup) {
        if dir.file_name().unwrap().to_str().unwrap().starts_with(abandoned_name) {
            fs::remove_dir_all(dir).unwrap();
        }
    }
    cluster.rw.resume();
    // The RO applied the log at once, so its first file may end after the RW's last. The RW now evicts past that.
    fill(&cluster, 200..300).await;
    for node in [&cluster.rw, &ro] {
        until(node, "it offloads", |status| status.offloaded_files > 0 && status.offload_error.is_none())
            .await;
        assert_serves(node, 0..300).await;
    }
    let is_resolved = async || cluster.rw.status().await.archive?.error.is_none().then_some(());
    eventually("the divergence ends", is_resolved).await;
    backup.checkpoint_after(&cluster.rw, Lsn::ZERO).await;
    backup.verify(0).await;
    backup.prune(0).await;
    archived(&cluster.rw).await;
    backup.assert_restores(&[], 0..300).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a7_epoch_ids_separate_the_branches_of_a_rollback() {
    a_rollback_serves_its_own_entries_until_an_operator_removes_the_other_branch("4").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a7_a_repeated_epoch_without_an_id_is_not_mixed_with_its_first_run() {
    a_rollback_serves_its_own_entries_until_an_operator_removes_the_other_branch("3").await;
}

/// This RW could be a copy, whose original later runs the same epoch.
#[tokio::test(flavor = "multi_thread")]
async fn a7_a_restarted_rw_leaves_no_branch_until_an_ro_follows_it() {
    let backup = Backup::new();
    let flags = [("archive", &*backup.place), ("archive-every", "100ms"), ("commit", "flushed 1")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    fill(&cluster, 0..20).await;
    archived(&cluster.rw).await;
    cluster.ros[0].kill();
    cluster.rw.kill();
    let before = directories(&backup);

    cluster.rw.start().await;
    cluster.rw.logged("archiving starts once enough ROs follow this RW").await;
    cluster.rw.shut_down().await;
    assert!(cluster.rw.log().contains("it has archived nothing"));
    assert_eq!(directories(&backup), before);

    cluster.rw.start().await;
    cluster.ros[0].start().await;
    cluster.all_attached().await;
    fill(&cluster, 20..40).await;
    archived(&cluster.rw).await;
    assert_restored_entries(&backup, 40 * SHARDS.len()).await;
}

/// The RW repeats an epoch from a snapshot, while the ROs that have the later writes are down.
#[tokio::test(flavor = "multi_thread")]
async fn a7_a_rolled_back_rw_that_no_ro_follows_leaves_no_branch() {
    let backup = Backup::new();
    let flags = [("archive", &*backup.place), ("archive-every", "100ms"), ("commit", "flushed 1")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp", "tcp"]).await;
    cluster.rw.kill();
    let snapshot = cluster.dir.path().join("snapshot");
    snapshot_all(&cluster.rw.data_dir(), &snapshot).unwrap();
    cluster.rw.start().await;
    cluster.all_attached().await;
    fill(&cluster, 0..20).await;
    cluster.all_persisted().await;
    archived(&cluster.rw).await;
    cluster.ros.iter_mut().for_each(Node::kill);
    cluster.rw.kill();
    let before = directories(&backup);

    fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    fs::rename(snapshot, cluster.rw.data_dir()).unwrap();
    cluster.rw.start().await;
    until_archive_error(&cluster.rw, "diverged").await;
    cluster.ros.iter_mut().for_each(Node::spawn);
    cluster.rw.until("it steps down", |status| status.role == Role::Ro).await;
    assert_eq!(directories(&backup), before);
    assert_restored_entries(&backup, 20 * SHARDS.len()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a7_verify_finds_a_history_file_of_another_branch() {
    let backup = Backup::new();
    let (mut cluster, abandoned) = rolled_back(&backup, "3").await;
    let other = backup.files().pop().unwrap();
    let contents = fs::read(&other).unwrap();
    fs::remove_dir_all(abandoned).unwrap();
    cluster.rw.start().await;
    fill(&cluster, 20..270).await;
    offloaded(&cluster.rw).await;
    backup.make_prunable(&cluster.rw, name_of(&other).horizon).await;
    cluster.rw.kill();
    backup.verify(0).await;

    fs::write(&other, &contents).unwrap();
    assert_fails(&backup, &["archive", "verify"], 6, "mixes two branches").await;
    // Once the log is pruned, only the other history files contradict it.
    delete_files([&other]);
    backup.prune(0).await;
    backup.verify(0).await;
    fs::write(&other, &contents).unwrap();
    assert_fails(&backup, &["archive", "verify"], 6, "mixes two branches").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a7_neither_a_prune_nor_an_rw_takes_over_the_objects_of_another_cluster() {
    let (first, second) = (Backup::new(), Backup::new());
    let mut owner = start(&first, |rw| rw).await;
    fill(&owner, 0..200).await;
    offloaded(&owner.rw).await;
    owner.rw.kill();
    let mut other = start(&second, |rw| rw).await;
    other.crash_rw().await;
    fill(&other, 0..200).await;
    second.make_prunable(&other.rw, Lsn::ZERO).await;
    other.rw.kill();

    // The other cluster has the later epoch, so a prune would follow it.
    let (files, dir) = (first.files(), directories(&first).remove(0));
    copy_all(second.place.as_ref(), first.place.as_ref()).unwrap();
    assert_fails(&first, &["archive", "prune", "--keep", "0s"], 1, "belong to another").await;
    assert_fails(&first, &["archive", "verify"], 6, "belong to another").await;

    // History files alone do not name their cluster, as after `restore --offload-to`.
    directories(&first)
        .iter()
        .filter(|other| **other != dir)
        .for_each(|other| fs::remove_dir_all(other).unwrap());
    delete_files(
        fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file()),
    );
    share(&mut other.rw, &first).start().await;
    until_archive_error(&other.rw, "belongs to the cluster").await;
    assert_eq!((directories(&first), first.files()), (vec![dir], files));
}

#[tokio::test(flavor = "multi_thread")]
async fn a7_a_prune_keeps_and_lists_a_directory_whose_cluster_is_unknown() {
    let (first, second) = (Backup::new(), Backup::new());
    let mut other = start(&first, |rw| rw).await;
    other.crash_rw().await;
    fill(&other, 0..200).await;
    offloaded(&other.rw).await;
    other.rw.kill();
    let mut owner = start(&second, |rw| rw).await;
    // After a promotion, the other cluster's second epoch could be that of a stale RW.
    let ro = join(&owner, &second, |ro| ro).await;
    std::mem::replace(&mut owner.rw, ro).kill();
    promote(&owner.rw.client(PATIENCE).await, &Default::default()).await;
    fill(&owner, 0..200).await;
    second.make_prunable(&owner.rw, Lsn::ZERO).await;
    owner.rw.kill();

    let unknown = directories(&first).pop().unwrap();
    let name = unknown.file_name().unwrap().to_str().unwrap();
    let kept = Path::new(&second.place).join(name).join("history");
    copy_all(&unknown.join("history"), &kept).unwrap();
    let report = second.run(&["archive", "prune", "--keep", "0s"], 0).await;
    assert!(report["objects"] != 0 && report["unknown_directories"] == serde_json::json!([name]), "{report}");
    assert_eq!(fs::read_dir(kept).unwrap().count(), fs::read_dir(unknown.join("history")).unwrap().count());
}

//! A restore keeps the commit mode (F21).

use headwater_tests::kit::{NodeExt, archived_objects, cli, delete_files};
use headwater_wal::DataDir;
use serde_json::json;

use super::support::*;
use super::*;
use crate::fixtures::archive::rfc3339;

/// The mode that a restore reports, and whether it is pinned.
async fn restored_mode(archive: &Path, flags: &[&str]) -> Value {
    let dir = tempfile::tempdir().unwrap();
    let output = restore_for(&Node::rw(dir.path(), "to"), archive, flags, 0).await;
    json!([output["commit"], output["commit_pinned"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn f21_a_restore_has_the_mode_of_its_point() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let cluster = start(&archive, "8MiB", &["tcp"]).await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(97).await;
    cluster.rw.until_archived(writer.end).await;
    cluster.rw.cli("commit-mode flushed:1").expect_json(0).await;
    writer.client = cluster.client().await;
    write_checkpoints(&mut writer, &cluster.rw, &archive, 1).await;
    drop(cluster);
    let (lsn, time_ms, _) = &writer.states[0];
    for until in [["--lsn", &lsn.to_string()], ["--time", &rfc3339(*time_ms)]] {
        assert_eq!(restored_mode(&archive, &until).await, json!(["local", false]));
    }
    let pinned = json!(["flushed 1", true]);
    let first = archived_objects(&archive, "local.commit");
    delete_files(&first);
    let guessed =
        restore_for(&Node::rw(dir.path(), "guessed"), &archive, &["--lsn", &lsn.to_string()], 0).await;
    assert_eq!(json!([guessed["commit"], guessed["commit_pinned"]]), json!(["flushed 1", false]));
    assert_mentions(&guessed["warnings"], "using that of epoch");
    fs::write(&first[0], "").unwrap();

    assert_eq!(prune(&archive, &["--keep", "0s"]).await.0, 0);
    assert!(!first[0].parent().unwrap().exists());
    archived_objects(&archive, "history.json").iter().for_each(|file| fs::write(file, "{").unwrap());
    assert_eq!(restored_mode(&archive, &["--salvage"]).await, pinned);
    let mut rw = Node::rw(dir.path(), "restored");
    restore_for(&rw, &archive, &[], 0).await;
    // Version 0.1.2 reads this pin but not the restored mode, and so would pin `local`.
    assert!(!DataDir::open(&rw.data_dir()).unwrap().member_list().unwrap().annotations.commit_pinned);
    rw.set("commit", "local").start().await;
    assert_eq!(rw.cli("commit-mode").expect_json(0).await["commit"], "flushed 1");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_restored_node_serves_in_each_way_that_the_output_names() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    fs::create_dir(&archive).unwrap();
    let flags = [("archive", archive.to_str().unwrap()), ("archive-every", "50ms"), ("commit", "flushed:1")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(10).await;
    cluster.rw.until_archived(writer.end).await;
    let restore_with_advice = |name, advice| {
        let node = Node::rw(dir.path(), name);
        let text = cli("restore").arg(&archive).arg("--to").arg(node.data_dir()).run_blocking().stdout;
        assert!(
            ["flushed 1", advice, "--commit-mode local"].iter().all(|part| text.contains(part)),
            "{text}"
        );
        node
    };
    let mut by_setting = restore_with_advice("setting", "start it with --commit local");
    by_setting.set("commit", "local").start().await;

    // This pins the mode without a new epoch.
    cluster.rw.cli("commit-mode flushed:1").expect_json(0).await;
    cluster.rw.terminate();
    cluster.rw.exited().await;
    let mut by_command = restore_with_advice("command", "--nodes ITS_ADDRESS commit-mode local");
    by_command.start().await;
    by_command.cli("commit-mode local").expect_json(0).await;

    let mut by_flag = Node::rw(dir.path(), "flag");
    restore_for(&by_flag, &archive, &["--commit-mode", "local"], 0).await;
    by_flag.set("commit", "flushed:1").start().await;
    for node in [by_setting, by_command, by_flag] {
        assert!(node.state().await == writer.state);
        node.cli("append new data").expect_json(0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_mode_fails_a_restore_and_a_missing_one_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let cluster = start(&archive, "8MiB", &[]).await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(3).await;
    cluster.rw.until_archived(writer.end).await;
    let object = archived_objects(&archive, ".commit").remove(0);
    delete_files([&object, &object.with_file_name("history.json")]);
    eventually("the RW replaces the object", async || object.exists().then_some(())).await;
    drop(cluster);
    let node = Node::rw(dir.path(), "to");
    for name in ["flushed-1.commit", "flushed-x.commit"] {
        fs::write(object.with_file_name(name), "").unwrap();
        assert_eq!(verify(&archive).await.0, 6);
        assert_mentions(&restore_for(&node, &archive, &[], 6).await, "--commit-mode");
        assert_eq!(restored_mode(&archive, &["--salvage"]).await, json!([null, false]));
        assert_eq!(
            restored_mode(&archive, &["--commit-mode", "applied:2"]).await,
            json!(["applied 2", true])
        );
        delete_files([object.with_file_name(name)]);
    }
    delete_files([object]);
    assert_eq!(verify(&archive).await.0, 0);
    assert_mentions(&restore_for(&node, &archive, &[], 0).await["warnings"], "does not record it");
}

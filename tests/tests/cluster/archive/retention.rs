//! Deleting old objects, by `archive prune` or by a lifecycle rule.

use headwater_protocol::status::ArchiveStatus;
use headwater_tests::kit::{NodeExt, archived_objects, delete_files, flip_bit, shard, start_lsn};

use super::support::*;
use super::*;
use crate::fixtures::archive::rfc3339;

#[tokio::test(flavor = "multi_thread")]
async fn any_checkpoint_and_the_later_log_are_enough() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "64MiB", &["shm"]).await;
    let mut writer = Writer::new(&cluster).await;
    write_checkpoints(&mut writer, &cluster.rw, &archive, 1).await;
    cluster.crash_rw().await;
    write_checkpoints(&mut writer, &cluster.rw, &archive, 2).await;
    hand_over(&writer.client, "ro0").await;
    writer.write(10).await;
    cluster.ros[0].until_archived(writer.end).await;
    cluster.ros[0].kill();
    cluster.rw.kill();

    delete_files(archived_objects(&archive, "history.json"));
    let checkpoints = archived_objects(&archive, ".checkpoint");
    for checkpoint in &checkpoints {
        fs::rename(checkpoint, checkpoint.with_extension("aside")).unwrap();
    }
    assert!(restored(dir.path(), "log-only", &[]).await.1 == writer.state);
    for (index, checkpoint) in checkpoints.iter().enumerate() {
        let from = start_lsn(checkpoint);
        fs::rename(checkpoint.with_extension("aside"), checkpoint).unwrap();
        delete_files(archived_objects(&archive, ".log").iter().filter(|object| end_of(object) <= from));
        assert!(restored(dir.path(), &format!("from-{index}"), &[]).await.1 == writer.state);
        let (code, report) = verify(&archive).await;
        assert_eq!((code, &report["ranges"][0]["to_lsn"]), (0, &writer.end.get().into()), "{report}");
        delete_files([checkpoint]);
    }
}

/// Two nodes continue the first epoch at the same LSN, and the branch with the lower epoch survives.
#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_epoch_is_not_mistaken_for_the_history() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "64MiB", &["shm", "shm"]).await;
    cluster.history().waive("the test forks the log");
    let mut writer = Writer::new(&cluster).await;
    writer.write(5).await;
    let flushed_on = |ros: usize, end: Lsn| {
        move |status: &NodeStatus| status.replicas.iter().filter(|ro| ro.persisted >= end).count() == ros
    };
    cluster.rw.until("both ROs have the log", flushed_on(2, writer.end)).await;
    cluster.ros[0].kill();
    cluster.rw.restart().await;
    writer.client = cluster.rw.client(PATIENCE).await;
    writer.write(5).await;
    cluster.rw.until_archived(writer.end).await;
    cluster.rw.until("one RO has the log", flushed_on(1, writer.end)).await;
    cluster.ros[1].kill();
    cluster.rw.kill();

    let forced = Promotion { force: true, ..Promotion::default() };
    let abandoned = &mut cluster.ros[0];
    abandoned.start().await;
    let client = abandoned.client(PATIENCE).await;
    promote(&client, &forced).await;
    let (_, lsn) = client.append(&shard("lost"), vec![1; 9000].into()).await.unwrap();
    abandoned.until_archived(lsn).await;
    abandoned.kill();

    // The original RW does not know of the higher epoch, which a restore would follow.
    cluster.rw.start().await;
    let report = cluster.rw.until("it archives", |report| report.positions.archived > Some(writer.end)).await;
    assert!(report.archive.unwrap().error.unwrap().contains("a different history"));
    cluster.rw.kill();
    assert_eq!(prune(&archive, &["--keep", "1h"]).await.0, 1);

    // The second promotion starts the same epoch as the first, and the restart passes it.
    let survivor = &mut cluster.ros[1];
    survivor.set("archive", "none").start().await;
    writer.client = survivor.client(PATIENCE).await;
    promote(&writer.client, &forced).await;
    writer.write(5).await;
    survivor.kill();
    survivor.set("archive", archive.display()).start().await;
    writer.client = survivor.client(PATIENCE).await;
    writer.write(5).await;
    survivor.until_archived(writer.end).await;
    survivor.kill();

    delete_files(archived_objects(&archive, "history.json"));
    // Of two directories of one epoch, the one with the higher node id is tried first.
    let abandoned =
        archived_objects(&archive, ".log").into_iter().find(|object| end_of(object) == lsn.get()).unwrap();
    let abandoned = abandoned.parent().unwrap();
    let last = format!("{:020}-ffffffff-ffff-ffff-ffff-ffffffffffff", start_lsn(abandoned));
    fs::rename(abandoned, archive.join(last)).unwrap();
    assert!(restored(dir.path(), "to", &[]).await.1 == writer.state);
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_keeps_the_retention_period_restorable() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "64MiB", &[]).await;
    let mut writer = Writer::new(&cluster).await;
    write_checkpoints(&mut writer, &cluster.rw, &archive, 3).await;
    cluster.rw.kill();
    // The name has a checkpoint's time: make the first two ten and five days old.
    for (checkpoint, days) in archived_objects(&archive, ".checkpoint").iter().zip([10, 5]) {
        let (stem, _) = checkpoint.to_str().unwrap().rsplit_once('-').unwrap();
        let time_ms = now_ms() - days * 86_400_000;
        set_uploaded(checkpoint, time_ms);
        fs::rename(checkpoint, format!("{stem}-{time_ms:020}.checkpoint")).unwrap();
    }
    let checkpoints = archived_objects(&archive, ".checkpoint");
    let notes = checkpoints[0].with_file_name("notes.txt");
    fs::write(&notes, "not an object").unwrap();
    let interrupted = [0, 2].map(|i| checkpoints[i].with_extension("checkpoint#9"));
    interrupted.iter().for_each(|upload| fs::write(upload, "part").unwrap());
    let before = archived_objects(&archive, "");

    assert_eq!(prune(&archive, &["--keep", "30 days"]).await.1["objects"], 0);
    let (_, planned) = prune(&archive, &["--keep", "3d", "--dry-run"]).await;
    let flip = || {
        flip_bit(&checkpoints[1]);
        set_uploaded(&checkpoints[1], now_ms() - 5 * 86_400_000);
    };
    flip();
    assert_eq!(prune(&archive, &["--keep", "3d"]).await.0, 6);
    flip();
    assert_eq!(archived_objects(&archive, ""), before);

    let (_, pruned) = prune(&archive, &["--keep", "3d"]).await;
    assert_eq!(pruned["objects"], before.len() - archived_objects(&archive, "").len());
    assert_eq!(pruned["bytes"], planned["bytes"]);
    assert_eq!(interrupted.map(|upload| upload.exists()), [false, true]);
    assert_eq!(archived_objects(&archive, ".checkpoint"), checkpoints[1..]);
    assert!(end_of(&archived_objects(&archive, ".log")[0]) >= start_lsn(&checkpoints[1]) && notes.exists());
    let (code, report) = verify(&archive).await;
    assert_eq!(code, 0, "{report}");
    let oldest = report["ranges"][0]["from_lsn"].as_u64().unwrap();
    assert!(oldest < start_lsn(&checkpoints[2]));
    let (_, time_ms, expected) = writer.states.iter().find(|state| state.0.get() >= oldest).unwrap();
    assert!(restored(dir.path(), "oldest", &["--time", &rfc3339(*time_ms)]).await.1 == *expected);

    // The RW still has some of the log that this deletes, and must not upload it again.
    prune(&archive, &["--keep", "0s"]).await;
    let first = archived_objects(&archive, ".log").remove(0);
    cluster.rw.start().await;
    writer.client = cluster.rw.client(PATIENCE).await;
    writer.write(1).await;
    cluster.rw.until_archived(writer.end).await;
    assert_eq!(archived_objects(&archive, ".log")[0], first);
    assert!(restored(dir.path(), "latest", &[]).await.1 == writer.state);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_rw_replaces_expired_and_truncated_objects() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let cluster = start(&archive, "64KiB", &[]).await;
    let mut writer = Writer::new(&cluster).await;
    write_checkpoints(&mut writer, &cluster.rw, &archive, 2).await;
    let rounds = [
        (&[".log", ".checkpoint", ".json"][..], false),
        (&[".checkpoint"], false),
        (&[".checkpoint", ".json"], true),
    ];
    for (suffixes, truncate) in rounds {
        for object in suffixes.iter().flat_map(|suffix| archived_objects(&archive, suffix)) {
            if truncate { fs::write(object, "").unwrap() } else { delete_files([object]) }
        }
        let is_repaired = || async {
            let (_, report) = verify(&archive).await;
            let reaches_end = report["ranges"].as_array()?.last()?["to_lsn"] == writer.end.get();
            (reaches_end && report["checkpoints"] != 0).then_some(())
        };
        eventually("the latest state is restorable again", is_repaired).await;
    }
    assert!(restored(dir.path(), "to", &[]).await.1 == writer.state);
    let is_healthy =
        |archive: &ArchiveStatus| !archive.has_gap && archive.error.is_none() && archive.lag_ms == 0;
    cluster.rw.until("it is healthy", |report| report.archive.as_ref().is_some_and(is_healthy)).await;
}

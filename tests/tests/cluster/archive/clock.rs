//! Restoring and pruning after the RW's wall clock was wrong.

use headwater_protocol::status::ProblemKind;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{NodeExt, archived_objects, cli, start_lsn};

use super::support::*;
use super::*;
use crate::fixtures::archive::rfc3339;

const YEAR: i64 = 365 * 86_400;

async fn start_on_faulty_host(dir: &Path) -> (Cluster, FaultyHost, Writer) {
    let mut cluster = start(&dir.join("archive"), "64MiB", &[]).await;
    let host = FaultyHost::of(&mut cluster.rw, dir);
    cluster.crash_rw().await;
    let writer = Writer::new(&cluster).await;
    (cluster, host, writer)
}

/// Writes twice, and returns a time in between and the end of the log at that time.
async fn mark(writer: &mut Writer) -> (String, u64) {
    writer.write(1).await;
    let mark = (rfc3339(now_ms()), writer.end.get());
    tokio::time::sleep(Duration::from_millis(2)).await;
    writer.write(1).await;
    mark
}

/// The restored LSN, and why it is ambiguous.
async fn restore_to(archive: &Path, time: &str) -> (u64, String) {
    let to = tempfile::tempdir().unwrap();
    let (code, output) =
        restore(&[archive.to_str().unwrap(), "--to", to.path().to_str().unwrap(), "--time", time]).await;
    assert_eq!(code, 0, "{output}");
    (output["lsn"].as_u64().unwrap(), output["ambiguities"].to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn times_recover_after_one_wrong_reading() {
    for offset in [YEAR, -YEAR] {
        let dir = tempfile::tempdir().unwrap();
        let (cluster, host, mut writer) = start_on_faulty_host(dir.path()).await;
        let (archive, rw) = (dir.path().join("archive"), &cluster.rw);
        let before = mark(&mut writer).await;
        assert_eq!(rw.status().await.health.clock_jump, None);
        host.set_clock_off_by(offset);
        writer.write(1).await;
        host.set_clock_off_by(0);
        let after = mark(&mut writer).await;
        assert!(rw.status().await.problems().iter().any(|problem| problem.kind == ProblemKind::ClockJumped));
        rw.logged("the wall clock jumped").await;
        write_checkpoints(&mut writer, rw, &archive, 1).await;
        let later = mark(&mut writer).await;
        rw.until_archived(writer.end).await;

        for ((time, lsn), is_ambiguous) in [(before, offset < 0), (after, offset > 0), (later, false)] {
            let (restored, doubts) = restore_to(&archive, &time).await;
            assert_eq!((restored, doubts != "[]"), (lsn, is_ambiguous), "{offset} {time}: {doubts}");
        }
        let (code, report) = verify(&archive).await;
        assert_eq!((code, report["warnings"].as_array().unwrap().len()), (0, 1), "{report}");
        assert!(prune(&archive, &["--keep", "0s"]).await.1["objects"].as_u64() > Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_with_a_wrong_time_misleads_neither_restore_nor_prune() {
    for offset in [YEAR, -YEAR] {
        let dir = tempfile::tempdir().unwrap();
        let (mut cluster, host, mut writer) = start_on_faulty_host(dir.path()).await;
        let archive = dir.path().join("archive");
        let before = mark(&mut writer).await;
        host.set_clock_off_by(offset);
        let during = mark(&mut writer).await;
        write_checkpoints(&mut writer, &cluster.rw, &archive, 1).await;
        assert_ne!(restore_to(&archive, &during.0).await.1, "[]", "{offset}");
        assert_eq!(prune(&archive, &["--keep", "1d"]).await.1["objects"], 0);
        let (_, plan) = prune(&archive, &["--keep", "0s", "--dry-run"]).await;
        assert!(plan["objects"].as_u64() > Some(0));

        cluster.rw.kill();
        host.set_clock_off_by(0);
        cluster.rw.start().await;
        // A later time after a restart is only downtime.
        assert_eq!(cluster.rw.status().await.health.clock_jump.is_some(), offset > 0);
        writer.client = cluster.rw.client(PATIENCE).await;
        let after = mark(&mut writer).await;
        cluster.rw.until_archived(writer.end).await;
        // As in a copy, the upload times give no hint.
        for object in archived_objects(&archive, ".log") {
            fs::File::open(object).unwrap().set_modified(SystemTime::now()).unwrap();
        }
        for (time, lsn) in [before, after] {
            assert_eq!(restore_to(&archive, &time).await.0, lsn, "{offset} {time}");
        }
        assert!(restore_to(&archive, &during.0).await.1.contains("the clock went back"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_that_the_checkpoints_do_not_show_is_found_in_the_log() {
    const HOUR: i64 = 3600;
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    fs::create_dir(&archive).unwrap();
    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    let host = FaultyHost::of(&mut rw, dir.path());
    host.set_clock_off_by(-9 * HOUR);
    rw.set("archive", archive.display())
        .set("archive-every", "50ms")
        .set("checkpoint-bytes", "200KiB")
        .start()
        .await;
    let (mut ends, mut checkpoints) = (Vec::new(), 0);
    // The checkpoints' times rise, but the records' times fall before the second and the third.
    for (hours, has_checkpoint) in [(-5, true), (-8, false), (-6, false), (-4, true), (0, false), (-3, true)]
    {
        host.set_clock_off_by(hours * HOUR);
        let size = if has_checkpoint { 256 << (10 + checkpoints) } else { 1 };
        ends.push(super::s3::append_and_archive(&rw, &[size]).await.get());
        checkpoints += usize::from(has_checkpoint);
        has_checkpoints(&archive, checkpoints).await;
    }
    let (lsn, doubts) = restore_to(&archive, &rfc3339(now_ms() - 7000 * HOUR as u64)).await;
    assert!(lsn == ends[1] && doubts.contains("also passed"), "{lsn}: {doubts}");
    // Only the RW's clock says that the checkpoints are old, until their upload times do too.
    assert_eq!(prune(&archive, &["--keep", "1h"]).await.1["objects"], 0);
    for checkpoint in archived_objects(&archive, ".checkpoint") {
        set_uploaded(&checkpoint, now_ms() - 2000 * HOUR as u64);
    }
    prune(&archive, &["--keep", "1h"]).await;
    assert_eq!(start_lsn(&archived_objects(&archive, ".checkpoint")[0]), ends[3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn prune_deletes_nothing_early_on_a_host_whose_clock_is_ahead() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, host, mut writer) = start_on_faulty_host(dir.path()).await;
    let archive = dir.path().join("archive");
    write_checkpoints(&mut writer, &cluster.rw, &archive, 2).await;
    drop(cluster);
    host.set_clock_off_by(YEAR);
    let variables = host.variables();
    let prune = async |keep| {
        cli(&["archive", "prune", archive.to_str().unwrap(), "--keep", keep])
            .variables(&variables)
            .json()
            .await
            .1
    };
    assert_eq!(prune("30d").await["objects"], 0);
    let pruned = prune("0s").await;
    assert!(
        pruned["objects"].as_u64() > Some(0) && pruned["keep_from_ms"].as_u64() > Some(now_ms()),
        "{pruned}"
    );
}

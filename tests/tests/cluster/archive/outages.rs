//! Log that is not archived yet when the RW changes or restarts.

use headwater_tests::kit::{NodeExt, archived_objects, start_lsn};

use super::support::*;
use super::*;

/// The start LSNs of the node's files with that extension, oldest first.
fn starts(node: &Node, extension: &str) -> Vec<u64> {
    node.files(extension).iter().map(|file| start_lsn(file)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_ro_archives_what_the_previous_rw_could_not() {
    let dir = tempfile::tempdir().unwrap();
    let (archive, away) = (dir.path().join("archive"), dir.path().join("away"));
    let cluster = start(&archive, "64MiB", &["tcp"]).await;
    let (ro, mut writer) = (&cluster.ros[0], Writer::new(&cluster).await);
    writer.write(5).await;
    cluster.rw.until_archived(writer.end).await;
    fs::rename(&archive, &away).unwrap();
    // The RO deletes old segments along with its oldest checkpoint.
    let well_past = writer.end.get() + (256 << 10);
    let is_needed = || starts(ro, "checkpoint").first().is_none_or(|oldest| *oldest < well_past);
    writer.write_slowly_while("the RO's checkpoints pass the archived log", is_needed).await;
    let second = starts(ro, "checkpoint")[0];
    writer.write_slowly_while("and once more", || starts(ro, "checkpoint")[0] == second).await;
    hand_over(&writer.client, "ro0").await;
    fs::rename(&away, &archive).unwrap();
    writer.write(1).await;
    ro.until_archived(writer.end).await;
    let (code, report) = verify(&archive).await;
    assert_eq!((code, &report["ranges"][0]["to_lsn"]), (0, &writer.end.get().into()), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_is_reported_after_a_restart_during_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "64KiB", &[]).await;
    let mut writer = Writer::new(&cluster).await;
    cluster.rw.kill();
    fs::rename(&archive, dir.path().join("away")).unwrap();
    cluster.rw.start().await;
    writer.write(1).await;
    let (rw, first) = (&cluster.rw, writer.end.get());
    writer.write_slowly_while("the RW deletes this epoch's log", || starts(rw, "wal")[0] <= first).await;
    rw.until("it reports the gap", |report| report.archive.as_ref().unwrap().has_gap).await;
    rw.logged("the archive has a gap").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_follows_a_checkpoint_without_waiting_for_the_interval() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    fs::create_dir(&archive).unwrap();
    let flags =
        [("archive", archive.to_str().unwrap()), ("archive-every", "1d"), ("checkpoint-bytes", "200KiB")];
    let cluster = Cluster::start(&flags, &[]).await;
    Writer::new(&cluster).await.write(300).await;
    has_checkpoints(&archive, 1).await;
    cluster.rw.until_archived(Lsn::new(start_lsn(&archived_objects(&archive, ".checkpoint")[0]))).await;
}

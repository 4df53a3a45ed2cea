//! "Repair the archive" in docs/operations/runbooks.md, and the log line about a corrupt archive.

use headwater_tests::cluster::eventually;
use serde_json::Value;

use super::log_tail::LogTail;
use super::section::Section;
use super::site::{ARCHIVE, Site, WITHOUT_ETCD};

/// With these, a few large entries make the RW delete log that it has not archived.
const SHORT_LOG: [(&str, &str); 3] =
    [("segment_bytes", "64KiB"), ("checkpoint_bytes", "128KiB"), ("log_keep_bytes", "64KiB")];

fn section() -> Section {
    Section::new("runbooks.md", "Repair the archive")
}

fn verify() -> String {
    format!("{} {ARCHIVE}", section().code("headwater archive verify"))
}

/// Imitates a lost mount. A file in place of the directory also keeps an upload in flight from creating it again.
async fn unmount(site: &mut Site) {
    let rw = site.rw().await;
    let pid = site.nodes[rw].pid.clone().unwrap();
    site.signal(rw, "SIGSTOP").await;
    site.until_succeeds(&format!("! grep -h ^State: /proc/{pid}/task/*/status | grep -v stopped")).await;
    site.run(&format!("mv {ARCHIVE} unmounted && touch {ARCHIVE}")).await;
    site.signal(rw, "SIGCONT").await;
    site.until_problem(section().code("archive-failing")).await;
}

async fn mount(site: &mut Site) {
    site.run(&format!("rm {ARCHIVE} && mv -T unmounted {ARCHIVE}")).await;
}

/// The RW still has the log, so the archive is complete afterwards.
async fn a_short_outage(site: &mut Site) {
    unmount(site).await;
    site.append().await;
    mount(site).await;
    site.until_healthy().await;
    site.until_archived().await;
    let report = site.json(&verify()).await;
    assert_eq!(report["ranges"].as_array().unwrap().len(), 1, "{report}");
}

/// The first checkpoint after a gap restores only later points if history files were compacted since it was written. A
/// prune then keeps the earlier points until there is another checkpoint (H3).
async fn until_a_later_checkpoint_is_archived(site: &mut Site) {
    let committed = site.until("there is one RW", |status| status.rw()?.positions.visible).await;
    site.evict_history().await;
    let list = format!("headwater restore {ARCHIVE} --json 2>/dev/null");
    eventually("a later checkpoint is archived", async || {
        let listed: Value = serde_json::from_str(&site.terminal.succeed(&list).await).unwrap();
        let mut checkpoints = listed["checkpoints"].as_array().unwrap().iter();
        checkpoints.any(|checkpoint| checkpoint["from"].as_u64().unwrap() >= committed.get()).then_some(())
    })
    .await;
    site.until_archived().await;
}

async fn an_outage_leaves_a_gap(site: &mut Site) {
    let gap = section().code("archive-gap");
    unmount(site).await;
    // The RW deletes only the log before its second newest checkpoint.
    for _ in 0..3 {
        let log = LogTail::start(site).await;
        site.evict_history().await;
        log.until(site, "checkpoint written").await;
    }
    site.until_problem(gap).await;
    mount(site).await;
    site.until_healthy().await;
    site.until_archived().await;
    site.assert_fails(&verify(), "is missing").await;
    until_a_later_checkpoint_is_archived(site).await;
    site.run(&format!("{} {ARCHIVE} --keep 0s", section().code("headwater archive prune"))).await;
    site.run(&verify()).await;
}

/// The RW runs for one epoch without the setting, and archives that epoch later.
async fn the_rw_lacks_the_setting(site: &mut Site) {
    let rw = site.rw().await;
    site.nodes[rw].set(section().code("archive"), "none");
    site.restart(rw).await;
    site.append().await;
    site.until_problem(section().code("archive-unset")).await;

    site.nodes[rw].unset("archive");
    site.restart(rw).await;
    site.until_healthy().await;
    site.until_archived().await;
    site.run(&verify()).await;
}

/// A new RO looks for history files in the archive first.
async fn a_history_file_is_corrupt(site: &mut Site) {
    let lines = Section::new("troubleshooting.md", "Log lines");
    let find = format!("find {ARCHIVE} -name '00000000000000000000-*.parquet'");
    let files = site.run(&find).await;
    for file in files.lines() {
        site.run(&format!("dd if=/dev/zero of={file} bs=1 seek=1000 count=100 conv=notrunc")).await;
    }
    site.stop(3).await;
    site.run(&format!("rm -r {}", site.nodes[3].data_dir())).await;
    site.start(&[3]).await;
    site.until_logged(lines.code("corrupt history file in the archive")).await;

    let verify = format!("{} {ARCHIVE}", lines.code("headwater archive verify"));
    for file in files.lines() {
        site.assert_fails(&verify, file.rsplit('/').next().unwrap()).await;
        site.run(&format!("rm {file}")).await;
    }
    site.until_succeeds(&format!("{find} | grep .")).await;
    site.until_succeeds(&verify).await;
}

#[tokio::test]
async fn outages_a_missing_setting_and_a_corrupt_file() {
    let Some(mut site) = Site::open(&[&SHORT_LOG[..], &WITHOUT_ETCD].concat()).await else { return };
    a_short_outage(&mut site).await;
    an_outage_leaves_a_gap(&mut site).await;
    the_rw_lacks_the_setting(&mut site).await;
    a_history_file_is_corrupt(&mut site).await;
    site.assert_recovered().await;
    site.assert_archive_restores(ARCHIVE).await;
}

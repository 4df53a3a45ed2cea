//! Checkpoints of the RW and ROs under load: obsolete files are deleted, and nodes recover from what remains.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, assert_rejected_as_behind, eventually};
use headwater_tests::kit::{ClusterExt, NodeExt, start_lsn};
use headwater_tests::load::Load;
use headwater_tests::promotion::hand_over;
use headwater_tests::proxy::Mode;

const SOON: Duration = Duration::from_millis(300);

/// Settings for frequent checkpoints.
const OFTEN: [(&str, &str); 2] = [("checkpoint-bytes", "300KiB"), ("log-keep-bytes", "128KiB")];

/// Waits until the node's first segment starts after `lsn_at_least`.
async fn until_log_starts_after(node: &Node, lsn_at_least: u64) {
    let look = || {
        let first = node.files("wal").first().map(|path| start_lsn(path));
        std::future::ready(first.filter(|first| *first > lsn_at_least))
    };
    eventually("the log's beginning is given back", look).await;
}

/// Waits until the node has at most two checkpoints, and no segment that ends more than `log-keep-bytes`
/// before the older one.
async fn until_obsolete_files_are_deleted(node: &Node) {
    let look = || {
        let checkpoints = node.files("checkpoint");
        let second_segment = node.files("wal").get(1).map(|path| start_lsn(path));
        let is_all = checkpoints.len() <= 2
            && checkpoints.first().is_some_and(|older| {
                second_segment.is_none_or(|second| second > start_lsn(older).saturating_sub(128 << 10))
            });
        std::future::ready(is_all.then_some(()))
    };
    eventually("no checkpoint and no segment is kept that nobody needs", look).await;
}

fn corrupt_newest_checkpoint(node: &Node) -> PathBuf {
    let newest = node.files("checkpoint").pop().unwrap();
    let file = File::options().write(true).open(&newest).unwrap();
    file.write_all_at(&[0xa5; 8], newest.metadata().unwrap().len() / 2).unwrap();
    newest
}

async fn start(transports: &[&str]) -> (Cluster, Load) {
    let cluster = Cluster::start_of_equals(&OFTEN, transports).await;
    let mut load = cluster.load(3);
    for _ in 0..3 {
        load.writer(&cluster.rw, 2000).await;
    }
    for node in cluster.nodes() {
        load.reader(node).await;
    }
    (cluster, load)
}

/// S3, W7, R5: a node that is killed at any moment recovers from a checkpoint and the log after it. No write
/// is lost, and no read is stale.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_start_from_their_checkpoints_with_nothing_missing() {
    let (mut cluster, load) = start(&["shm", "tcp"]).await;
    for round in 1..=3 {
        let before = start_lsn(&cluster.rw.files("wal")[0]);
        until_log_starts_after(&cluster.rw, before).await;
        until_log_starts_after(&cluster.ros[0], 0).await;
        cluster.rw.kill();
        cluster.ros[round % 2].kill();
        cluster.rw.start().await;
        cluster.ros[round % 2].start().await;
        cluster.all_attached().await;
        load.writes(30).await;
    }
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
    for node in cluster.nodes() {
        until_obsolete_files_are_deleted(node).await;
    }
}

/// S4: an RO that needs segments that the RW has deleted is rebuilt from a checkpoint. It serves no stale
/// strong read meanwhile, and ends with the RW's state.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_that_needs_deleted_segments_is_rebuilt() {
    for data_dir in [None, Some("none")] {
        let (mut cluster, load) = start(&["shm", "tcp"]).await;
        load.writes(30).await;
        let late = &mut cluster.ros[1];
        late.kill();
        let behind = start_lsn(late.files("wal").last().unwrap()) + (64 << 10);
        until_log_starts_after(&cluster.rw, behind).await;
        let late = &mut cluster.ros[1];
        if let Some(data_dir) = data_dir {
            late.set("data-dir", data_dir);
        }
        late.start().await;
        late.attached().await;
        late.logged("rebuilt from a checkpoint").await;
        load.writes(30).await;
        // A new RO is seeded from a checkpoint too.
        let new = cluster.ro("new", cluster.rw.address(), "tcp");
        cluster.ros.push(new);
        cluster.ros[2].start().await;
        cluster.ros[2].attached().await;
        load.writes(30).await;
        load.stop().await.assert_linearizable();
        cluster.assert_equal().await;
        // A rebuilt RO can become the RW.
        if data_dir.is_none() {
            let client = cluster.ros[1].client(PATIENCE).await;
            hand_over(&client, "ro1").await;
            let (shard, data) = (ShardName::new("load/0").unwrap(), "after");
            client.append(&shard, data.into()).await.unwrap();
            for ro in [&cluster.ros[0], &cluster.ros[2]] {
                ro.until("it follows", |s| {
                    s.upstream.as_ref().is_some_and(|u| u.connected && u.lease_ms > 0)
                })
                .await;
                let head = ro.connect().await.head(&shard, Consistency::Strong, PATIENCE).await.unwrap();
                assert_eq!(&head.entry.unwrap().data[..], data.as_bytes());
            }
        }
    }
}

/// An RW that was itself seeded from a checkpoint lacks that checkpoint's last record in its log. Seeding
/// must still work, even without further writes.
#[tokio::test(flavor = "multi_thread")]
async fn the_checkpoint_that_an_rw_started_from_can_seed_ros() {
    let (mut cluster, load) = start(&[]).await;
    until_log_starts_after(&cluster.rw, 0).await;
    load.stop().await;
    let mut first = cluster.ro("first", cluster.rw.address(), "shm");
    first.start().await;
    first.attached().await;
    first.logged("rebuilt from a checkpoint").await;
    hand_over(&first.client(PATIENCE).await, "first").await;
    let mut second = cluster.ro("second", first.address(), "tcp");
    second.start().await;
    second.attached().await;
    cluster.ros = vec![first, second];
    cluster.assert_equal().await;
}

/// The RO resumes the transfer at the offset that it had reached, and rejects strong reads meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_checkpoint_transfer_resumes() {
    let (mut cluster, proxy) = Cluster::start_behind_proxy(&OFTEN).await;
    let client = cluster.rw.client(PATIENCE).await;
    // More data than the socket buffers hold.
    let mut lsn_of_last = None;
    for shard in 0..3000 {
        let shard = ShardName::new(&format!("s{shard}")).unwrap();
        lsn_of_last = Some(client.append(&shard, vec![7; 8000].into()).await.unwrap().1);
    }
    // A newer checkpoint would restart the transfer. One is due when the log has grown by the size of the
    // newest.
    let no_more_is_due = || {
        let newest = cluster.rw.files("checkpoint").pop()?;
        let grown = lsn_of_last?.get().saturating_sub(start_lsn(&newest));
        (grown < newest.metadata().ok()?.len()).then_some(())
    };
    eventually("the last checkpoint is there", || std::future::ready(no_more_is_due())).await;
    until_log_starts_after(&cluster.rw, 0).await;
    proxy.set(Mode::HeldAfter(4 << 20));
    let mut ro = cluster.ro("ro0", proxy.address(), "tcp");
    ro.spawn();
    eventually("it has created its data directory", async || ro.data_dir().exists().then_some(())).await;
    let partial = || ro.files("partial").first().map(|path| path.metadata().unwrap().len());
    eventually("some of it is there", || std::future::ready(partial().filter(|bytes| *bytes > 1 << 20)))
        .await;
    proxy.set(Mode::Cut);
    ro.ready().await;
    let connection = ro.connect().await;
    let shard = ShardName::new("s1").unwrap();
    assert_rejected_as_behind(connection.head(&shard, Consistency::Strong, SOON)).await;
    proxy.set(Mode::Open);
    ro.attached().await;
    let again = ro.log().lines().rfind(|line| line.contains("fetching a checkpoint")).unwrap().to_owned();
    assert!(!again.contains(" at=0 "), "{again}");
    let caught_up = |status: &NodeStatus| status.positions.applied >= lsn_of_last;
    ro.until("it has everything", caught_up).await;
    cluster.ros.push(ro);
    cluster.assert_equal().await;
}

/// The node recovers the same state from the previous checkpoint and the log after it.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_checkpoint_is_skipped() {
    let (mut cluster, load) = start(&["shm"]).await;
    let two = || std::future::ready((cluster.rw.files("checkpoint").len() == 2).then_some(()));
    eventually("there are two checkpoints", two).await;
    load.writes(10).await;
    load.stop().await.assert_linearizable();
    cluster.rw.kill();
    corrupt_newest_checkpoint(&cluster.rw);
    cluster.rw.start().await;
    cluster.rw.logged("corrupt checkpoint quarantined").await;
    cluster.all_attached().await;
    cluster.assert_equal().await;
}

/// With one checkpoint and no log before it, a second corrupt file would cost the node its whole log.
#[tokio::test(flavor = "multi_thread")]
async fn u3_a_checkpoint_that_is_quarantined_at_a_start_is_replaced() {
    let (mut cluster, load) = start(&["shm"]).await;
    until_log_starts_after(&cluster.rw, 0).await;
    until_log_starts_after(&cluster.ros[0], 0).await;
    load.stop().await.assert_linearizable();
    // Without a replacement, the second round would corrupt the last valid checkpoint.
    for _ in 0..2 {
        for node in [&mut cluster.ros[0], &mut cluster.rw] {
            node.kill();
            corrupt_newest_checkpoint(node);
            node.set("checkpoint-bytes", "1GiB").start().await;
        }
        cluster.all_attached().await;
        for node in [&cluster.rw, &cluster.ros[0]] {
            assert!(!node.files("damaged").is_empty());
            eventually("it has two checkpoints again", async || {
                (node.files("checkpoint").len() == 2).then_some(())
            })
            .await;
        }
    }
    cluster.assert_equal().await;
}

/// Otherwise a new RO would fetch and reject the same checkpoint for as long as the RW runs.
#[tokio::test(flavor = "multi_thread")]
async fn a_running_rw_quarantines_a_corrupt_checkpoint_and_offers_the_previous_one() {
    let (mut cluster, load) = start(&[]).await;
    until_log_starts_after(&cluster.rw, 0).await;
    load.stop().await.assert_linearizable();
    // A further checkpoint would hide the corrupt one.
    cluster.rw.kill();
    cluster.rw.set("checkpoint-bytes", "1GiB").start().await;
    let newest = corrupt_newest_checkpoint(&cluster.rw);
    cluster.add_ro("tcp").await;
    cluster.ros[0].logged("rebuilt from a checkpoint").await;
    assert_eq!(cluster.rw.files("damaged"), [newest.with_extension("damaged")]);
    cluster.assert_equal().await;
}

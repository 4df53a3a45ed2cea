//! H7: corrupt and missing history files are replaced.

use headwater_protocol::Lsn;
use headwater_protocol::replication::layers::{Request, Response};
use headwater_protocol::replication::{Refusal, ToRo, receive, send};
use headwater_security::Identity;
use headwater_tests::cluster::eventually;
use headwater_tests::kit::NodeExt;

use super::replicas::{SHORT_LOG, new_ro, outrun_log};
use super::*;
use crate::fixtures::history::{TINY, assert_serves, corrupt_first_file, files, fill, open_transfer};

/// Restarts a node with damaged files.
async fn restart(node: &mut Node, damage: fn(&Node)) {
    node.kill();
    damage(node);
    node.start().await;
}

fn delete_all_files(node: &Node) {
    fs::remove_dir_all(node.data_dir().join(layers::DIRECTORY)).unwrap();
}

fn repairs(node: &Node) -> usize {
    node.log().matches("history file repaired").count()
}

/// Waits until the node has repaired everything, with more repairs than `before`.
async fn repaired(node: &Node, before: usize) {
    let is_done =
        async || (repairs(node) > before && node.history_status().await.corrupt_files == 0).then_some(());
    eventually("the files are repaired", is_done).await;
}

/// Damages the RW's or the RO's files in each way.
async fn repairs_from_its_peer(pick: fn(&mut Cluster) -> &mut Node) {
    let mut cluster = Cluster::start(&SHORT_LOG, &[]).await;
    cluster.ros.push(new_ro(&cluster, "ro"));
    cluster.ros[0].start().await;
    cluster.all_attached().await;
    fill(&cluster, 0..200).await;
    let name = pick(&mut cluster).name().to_owned();
    let mut end = outrun_log(&cluster, cluster.nodes().find(|node| node.name() == name).unwrap(), 200).await;
    for damage in [corrupt_first_file, delete_all_files] {
        let before = repairs(pick(&mut cluster));
        restart(pick(&mut cluster), damage).await;
        cluster.all_attached().await;
        // The peer can send only what it has evicted.
        fill(&cluster, end..end + 120).await;
        end += 120;
        repaired(pick(&mut cluster), before).await;
        assert_serves(pick(&mut cluster), 0..end).await;
    }
    let staging = pick(&mut cluster).data_dir().join("history.repair");
    eventually("the fetched files are deleted", async || (!staging.exists()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_the_rw_repairs_from_an_ro() {
    repairs_from_its_peer(|cluster| &mut cluster.rw).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_an_ro_repairs_from_the_rw() {
    repairs_from_its_peer(|cluster| &mut cluster.ros[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h5_a_repair_waits_until_the_log_reaches_the_horizon() {
    let mut cluster = Cluster::start(&TINY, &[]).await;
    // The peer evicts nothing until the other RO has stopped.
    let [mut peer, mut ro] = ["peer", "ro"].map(|name| new_ro(&cluster, name));
    for node in [peer.set("memory-quota", "3MiB"), &mut ro] {
        node.start().await;
        node.attached().await;
    }
    fill(&cluster, 0..100).await;
    eventually("the RO has a file", async || files(&ro).pop()).await;
    ro.kill();
    fill(&cluster, 100..600).await;
    eventually("the peer has a file", async || files(&peer).pop()).await;
    cluster.rw.kill();
    corrupt_first_file(&ro);
    ro.start().await;
    ro.logged("the replacement needs this node's log to reach").await;
    assert_eq!(repairs(&ro), 0);
    cluster.rw.start().await;
    repaired(&ro, 0).await;
    assert_serves(&ro, 0..600).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_a_sender_bounds_its_transfers_and_finds_its_own_corruption() {
    let mut cluster = Cluster::start_of_equals(&TINY, &["tcp"]).await;
    // Too few files for a compaction, and new files are not scrubbed.
    fill(&cluster, 0..50).await;
    eventually("it has a file", async || (cluster.ros[0].history_status().await.files > 0).then_some(()))
        .await;
    cluster.rw.kill();
    let (ro, identity) = (&cluster.ros[0], Identity::default());
    let transfers = Vec::from_iter(std::iter::from_fn(|| open_transfer(ro, &identity)).take(100));
    assert!((1..100).contains(&transfers.len()));
    let mut attaching = headwater_attach::dial(ro.address(), &identity).unwrap();
    assert!(matches!(receive(&mut attaching).unwrap(), ToRo::Refused { refusal: Refusal::NotRw, .. }));
    drop(transfers);

    corrupt_first_file(ro);
    let mut wire = eventually("a thread is free", async || open_transfer(ro, &identity)).await;
    send(&mut wire, &Request::after(Lsn::ZERO)).unwrap();
    assert!(matches!(receive(&mut wire).unwrap(), Response::Layer { .. }));
    std::io::copy(&mut wire, &mut std::io::sink()).unwrap();
    assert_eq!(ro.history_status().await.corrupt_files, 1);
}

/// The history files under a directory.
fn archived(dir: &std::path::Path) -> Vec<layers::LayerName> {
    let dirs = fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path()).filter(|path| path.is_dir());
    dirs.flat_map(|dir| archived(&dir)).chain(layers::list(dir).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn h7_the_archive_provides_what_no_node_has() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().to_str().unwrap();
    let flags = [("archive", archive), ("archive-every", "50ms"), SHORT_LOG[0], SHORT_LOG[1]];
    let mut cluster = Cluster::start(&flags, &[]).await;
    fill(&cluster, 0..200).await;
    let end = outrun_log(&cluster, &cluster.rw, 200).await;
    eventually("the files are archived", async || {
        let range = Lsn::ZERO..cluster.rw.history_status().await.end;
        layers::cover(archived(dir.path()), range).1.is_empty().then_some(())
    })
    .await;
    // A corrupt object that looks like the best source must not hide the others.
    let last = archived(dir.path()).into_iter().max_by_key(|name| (name.to, name.horizon)).unwrap();
    let widest = layers::LayerName::new(Lsn::ZERO..last.to, last.horizon, 1);
    let epoch = fs::read_dir(&dir).unwrap().next().unwrap().unwrap().path();
    fs::write(epoch.join(layers::DIRECTORY).join(widest.to_string()), "corrupt").unwrap();
    // A file in place of its directory keeps the RW from repairing itself first.
    let obstacle = cluster.rw.data_dir().join("history.repair");
    fs::write(&obstacle, "").unwrap();
    restart(&mut cluster.rw, delete_all_files).await;
    let mut ro = new_ro(&cluster, "ro");
    ro.set("archive", archive).start().await;
    ro.attached().await;
    assert_serves(&ro, 0..end).await;

    restart(&mut ro, corrupt_first_file).await;
    // Compaction may have extended that file past the RW's last one.
    fill(&cluster, end..end + 120).await;
    let end = end + 120;
    repaired(&ro, 0).await;
    ro.kill();
    cluster.rw.kill();
    fs::remove_file(obstacle).unwrap();
    cluster.rw.start().await;
    repaired(&cluster.rw, 0).await;
    assert_serves(&cluster.rw, 0..end).await;
}

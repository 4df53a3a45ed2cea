//! A node whose files vanish exits instead of acknowledging writes that no restart can find.

use std::fs;
use std::path::Path;

use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::shard;

const EXIT_DISK_FAILED: i32 = 74;

async fn assert_exits(node: &mut Node, accident: fn(&Path)) {
    // Paused, so that it creates no file meanwhile and sees only the outcome.
    node.pause();
    accident(&node.data_dir());
    node.resume();
    assert_eq!(node.exited().await.code(), Some(EXIT_DISK_FAILED));
    let log = node.log();
    let error = log.lines().find(|line| line.contains("data directory lost")).expect("it logs why");
    assert!(error.contains(node.data_dir().to_str().unwrap()), "{error}");
}

async fn assert_both_roles_exit(accident: fn(&Path)) {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let client = cluster.rw.client(PATIENCE).await;
    let (_, lsn) = client.append(&shard("s"), "entry".into()).await.unwrap();
    cluster.rw.on_an_ros_disk(lsn).await;
    assert_exits(&mut cluster.ros[0], accident).await;
    assert_exits(&mut cluster.rw, accident).await;
}

fn delete_first_segment(dir: &Path) {
    fs::remove_file(dir.join("00000000000000000000.wal")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_directory_stops_the_node() {
    assert_both_roles_exit(|dir| fs::remove_dir_all(dir).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_directory_stops_the_node() {
    assert_both_roles_exit(|dir| {
        fs::read_dir(dir).unwrap().for_each(|file| fs::remove_file(file.unwrap().path()).unwrap());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_replaced_by_its_copy_stops_the_node() {
    assert_both_roles_exit(|dir| {
        let moved = dir.with_extension("old");
        fs::rename(dir, &moved).unwrap();
        fs::create_dir(dir).unwrap();
        for file in fs::read_dir(moved).unwrap().map(Result::unwrap).filter(|file| file.path().is_file()) {
            fs::copy(file.path(), dir.join(file.file_name())).unwrap();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_current_segment_stops_the_node() {
    assert_both_roles_exit(delete_first_segment).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_segment_is_noticed_before_the_first_write() {
    let mut cluster = Cluster::start(&[], &["tcp"]).await;
    cluster.rw.on_an_ros_disk(cluster.rw.status().await.positions.flushed.unwrap()).await;
    assert_exits(&mut cluster.ros[0], delete_first_segment).await;
    assert_exits(&mut cluster.rw, delete_first_segment).await;
}

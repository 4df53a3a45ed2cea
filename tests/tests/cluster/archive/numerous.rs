//! An archive with the many small objects of a quiet cluster.

use headwater_tests::kit::{NodeExt, archived_objects, shard, start_lsn};

use super::support::*;
use super::*;

fn peak_kib(node: &Node) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn many_objects_take_no_memory_and_make_a_checkpoint_due() {
    const OBJECTS: usize = 9000;
    let dir = tempfile::tempdir().unwrap();
    // With names of 3 KB, these objects take the memory of a fortnight's.
    let archive = dir.path().join(vec!["a".repeat(250); 12].join("/"));
    fs::create_dir_all(&archive).unwrap();
    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    rw.set("archive", archive.display()).set("archive-every", "50ms").start().await;
    let client = rw.client(PATIENCE).await;
    let (_, end) = client.append(&shard("s"), vec![7; OBJECTS * 8].into()).await.unwrap();
    rw.until_archived(end).await;
    let before = peak_kib(&rw);

    let last = archived_objects(&archive, ".log").pop().unwrap();
    for (from, word) in (start_lsn(&last)..).step_by(8).zip(fs::read(&last).unwrap().chunks(8)) {
        fs::write(last.with_file_name(format!("{from:020}-00000008.log")), word).unwrap();
    }
    rw.logged("checkpoint archived").await;
    // The names alone have 27 MiB. The store buffers 3 MiB of them, on changing threads.
    assert!(peak_kib(&rw) < before + (24 << 10), "from {before} to {} KiB", peak_kib(&rw));
    assert!(
        prune(&archive, &["--keep", "0s", "--dry-run"]).await.1["objects"].as_u64() >= Some(OBJECTS as u64)
    );
}

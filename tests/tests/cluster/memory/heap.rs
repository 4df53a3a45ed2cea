//! The heap of a node without an rlimit, in which each thread has an arena of its own.

use headwater_tests::kit::threads;

use super::*;

/// The resident memory of the node's heaps and stacks.
fn heap_bytes(node: &Node) -> u64 {
    let field = threads::field(&node.pid().to_string(), "status", "RssAnon");
    field.trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

#[tokio::test(flavor = "multi_thread")]
async fn the_heap_does_not_keep_the_buffers_of_large_requests() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.set("entry-bytes-max", "12MiB").set("ring-bytes", "64MiB").set("segment-bytes", "64MiB");
    rw.set("session-threads", 2).start().await;
    assert_eq!(fill(&rw, "s", 1, 1).await, 1);
    let before = heap_bytes(&rw);
    let connection = rw.direct().await;
    // The shard is not empty, so each write fails its comparison, and the node stores nothing.
    let data = Bytes::from(vec![7; 12 << 20]);
    for _ in 0..6 {
        let result = connection.compare_and_set(&name("s"), None, data.clone(), PATIENCE).await.unwrap();
        assert!(!matches!(result, Cas::Committed(..)));
    }
    eventually("the heap shrinks", async || (heap_bytes(&rw) < before + 8 * MIB).then_some(())).await;
}

//! Restarts under a memory limit.

use headwater_tests::kit::{NodeExt, with_stacks};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_full_node_restarts_under_its_limit_and_explains_a_lower_one() {
    for from_checkpoint in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut rw = rw(dir.path());
        rw.limit_memory("rw-node", 'd', with_stacks(112));
        rw.start().await;
        let count = fill(&rw, "s", LARGE, 1000).await;
        assert!((100..400).contains(&count), "{count}");
        if from_checkpoint {
            rw.kill();
            rw.set("checkpoint-bytes", "1MiB").start().await;
            rw.logged("checkpoint written").await;
        }
        rw.kill();

        rw.limit_memory("rw-node", 'd', with_stacks(64));
        rw.spawn();
        assert_eq!(rw.exited().await.code(), Some(1));
        assert!(rw.log().contains("the data does not fit in memory"), "{}", rw.log());

        // A quota below the data does not prevent the start.
        rw.limit_memory("rw-node", 'd', with_stacks(112));
        rw.set("memory-quota", "1MiB").start().await;
        assert_eq!((rw.status().await.entries, fill(&rw, "more", 1, 1).await), (count, 0));
        truncate(&rw, "s", count).await;
        assert_eq!(fill(&rw, "more", 1, 1).await, 1);
        rw.kill();

        // The log and the checkpoint still hold the truncated entries.
        rw.limit_memory("rw-node", 'd', with_stacks(64));
        rw.start().await;
        let status = rw.status().await;
        assert_eq!((status.entries, status.data_bytes), (2, LARGE as u64 + 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_freed_after_a_restart_can_be_filled_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.limit_memory("rw-node", 'd', with_stacks(144));
    rw.start().await;
    let count = fill(&rw, "before", 100_000, 2000).await;
    rw.restart().await;
    truncate(&rw, "before", count).await;
    assert!(fill(&rw, "after", 100_000, 2000).await >= count - 2);
}

/// Without an rlimit, recovery grows the heap in steps of 64 MiB and with huge pages.
#[tokio::test]
async fn a_large_recovery_keeps_no_unused_memory() {
    const COUNT: u64 = 1760;
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.start().await;
    let empty = allocated_bytes(&rw);
    assert_eq!(fill(&rw, "a", 64 << 10, COUNT).await, COUNT);
    rw.restart().await;
    let (data, full) = (rw.status().await.data_bytes, allocated_bytes(&rw));
    assert_eq!(data, 110 * MIB);
    assert!(full - empty < data + data / 5, "{} MiB more than when empty", (full - empty) / MIB);
    truncate(&rw, "a", COUNT).await;
    shrinks(&rw, empty, full).await;
}

//! Nodes that evict entries, under real rlimits.

use headwater_protocol::Consistency::Strong;
use headwater_tests::kit::{NodeExt, seqno, shard as name, with_stacks};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn more_data_than_the_rlimit_is_written_replicated_recovered_and_read() {
    let dir = tempfile::tempdir().unwrap();
    let (mut rw, mib) = (rw(dir.path()), with_stacks(96));
    let mut ro = ro(dir.path(), &rw);
    for (node, program) in [(&mut rw, "rw-node"), (&mut ro, "ro-node")] {
        node.limit_memory(program, 'd', mib);
        node.unset("evict-above").set("segment-bytes", "16MiB").start().await;
    }
    assert_eq!(fill(&rw, "s", MIB as usize, mib).await, mib);
    rw.restart().await;
    for node in [&rw, &ro] {
        for from in (0..mib).step_by(2) {
            let scan = node.direct().await.scan(&name("s"), seqno(from), 2, Strong, PATIENCE).await.unwrap();
            assert!(scan.entries.iter().map(|entry| &entry.data).eq([&vec![7; MIB as usize]; 2]), "{from}");
        }
    }
}

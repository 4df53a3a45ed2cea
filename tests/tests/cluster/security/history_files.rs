//! The users that may copy history files.

use headwater_tests::kit::{NodeExt, shard};

use super::*;
use crate::fixtures::history::{TINY, corrupt_first_file, open_transfer};

#[tokio::test(flavor = "multi_thread")]
async fn history_files_are_sent_only_to_peers_that_may_attach_an_ro() {
    let files = Files::new();
    let users = [("replica", ""), ("writer", ""), ("reader", ""), ("admin", "s")]
        .map(|(role, shards)| files.trusting().user(role, &files.add_user(role, role, shards)));
    let flags = files.flags();
    let flags = Vec::from_iter(flags.iter().map(|(flag, path)| (*flag, &**path)).chain(TINY));
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let client = cluster.client().await;
    for _ in 0..60 {
        client.append(&shard("s"), vec![0; 10_000].into()).await.unwrap();
    }
    for node in cluster.nodes() {
        eventually("it has a file", async || (node.history_status().await.files > 0).then_some(())).await;
        assert!(users.iter().all(|user| open_transfer(node, user).is_none()), "{}", node.name());
        assert!(open_transfer(node, &node.identity()).is_some());
    }
    let ro = &mut cluster.ros[0];
    ro.kill();
    corrupt_first_file(ro);
    ro.start().await;
    for _ in 0..30 {
        client.append(&shard("s"), vec![0; 10_000].into()).await.unwrap();
    }
    ro.logged("history file repaired").await;
}

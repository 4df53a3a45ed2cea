//! Embedded replicas over verbs.

use headwater_embedded::{Choice, Consistency, Replica, ShardName};
use headwater_tests::cluster::rdma_addresses;

use crate::embedded::{assert_local, assert_local_from_threads, options, over, start};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
async fn async_and_blocking_reads_are_local() {
    let ((cluster, writer), mut verbs) = (start(&[]).await, over(Choice::Verbs));
    verbs.rdma = rdma_addresses().map_or(verbs.rdma, |(_, address)| address);
    let replica = Replica::open(options(&cluster.rw), verbs.clone()).await.unwrap();
    assert_local(&replica, &writer).await;
    // The fetch is one-sided.
    cluster.rw.pause();
    replica.head(&ShardName::new("s").unwrap(), Consistency::Strong).await.unwrap();
    cluster.rw.resume();
    assert_eq!((&*replica.status().transport, replica.status().remote_reads), ("verbs", 0));
    tokio::task::block_in_place(|| assert_local_from_threads(options(&cluster.rw), verbs));
}

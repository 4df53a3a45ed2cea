//! Transports, the blocking API, sessions, watches and read leases.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn strong_reads_are_local_on_each_transport() {
    let cluster = Cluster::start(&LONG_LEASES, &[]).await;
    let writer = headwater_tests::cluster::connect(options(&cluster.rw)).await;
    for (choice, name) in [(Choice::Auto, "shm"), (Choice::Shm, "shm"), (Choice::Tcp, "tcp")] {
        let replica = Replica::open(options(&cluster.rw), over(choice)).await.unwrap();
        assert_eq!(replica.status().transport, name);
        for _ in 0..20 {
            let (seqno, _) = writer.append(&shard("s"), name.into()).await.unwrap();
            assert_eq!(replica.head(&shard("s"), Strong).await.unwrap().entry.unwrap().seqno, seqno);
        }
        assert_eq!(reads(replica.status()), (20, 0));
    }
}

//! A session's reads never reflect a lower LSN, even on a replica that is current only for the shard or the page.

use std::pin::pin;
use std::task::{Context, Waker};

use headwater_protocol::Served;
use headwater_protocol::response::Reflects;
use headwater_tests::kit::{NodeExt, shard};
use headwater_tests::proxy::{Mode, Proxy};

use super::*;
use crate::fixtures::embedded::over;

/// An RW behind a proxy, whose shards `idle` and `busy` have two pages each.
async fn start_with_shards() -> (Cluster, Proxy, Client) {
    let (cluster, proxy) = Cluster::start_behind_proxy(&[("lease", "30s"), ("page-entries", "4")]).await;
    let writer = cluster.rw.unrecorded_client().await;
    for name in ["idle", "busy"].repeat(6) {
        writer.append(&shard(name), "old".into()).await.unwrap();
    }
    (cluster, proxy, writer)
}

/// A replica behind the proxy, and the index of the connection that carries its log.
async fn open_behind(cluster: &Cluster, proxy: &Proxy) -> (Replica, usize) {
    let proxied = Options { nodes: vec![proxy.address().into()], ..cluster.rw.options() };
    let replica = Replica::open(proxied, over(Choice::Tcp)).await.unwrap();
    // A link's first connection carries the log, and its second the timestamps.
    (replica, proxy.accepted() - 2)
}

/// Holds back the proxy's connection `$log`, and reads after a write that the replica lacks.
macro_rules! assert_monotonic {
    ($proxy:expr, $log:expr, $writer:expr, $reader:expr, $client:expr) => {
        let (idle, busy) = (shard("idle"), shard("busy"));
        let applied = $reader.head(&busy, Strong).await.unwrap().reflects.lsn;
        $proxy.set(Mode::HeldFromUpstream($log));
        let (_, lsn) = $writer.append(&busy, "new".into()).await.unwrap();
        let unaware = $reader.head(&idle, Strong).await.unwrap();
        assert_eq!(unaware.reflects, Reflects { lsn: applied, served: Served::Shard });
        $client.observe(lsn);
        for level in [Strong, Bounded(PATIENCE)] {
            let reflected = [
                $reader.head(&idle, level).await.unwrap().reflects,
                $reader.scan(&idle, Seqno::ZERO, 10, level).await.unwrap().reflects,
                $reader.scan(&busy, Seqno::ZERO, 3, level).await.unwrap().reflects,
            ];
            let expected =
                [Served::Shard, Served::Shard, Served::Page].map(|served| Reflects { lsn, served });
            assert_eq!(reflected, expected, "{level:?}");
        }
    };
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_embedded_replica_reflects_the_sessions_position() {
    let (cluster, proxy, writer) = start_with_shards().await;
    let (replica, log) = open_behind(&cluster, &proxy).await;
    assert_monotonic!(proxy, log, writer, replica, replica.client().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_ro_reflects_the_sessions_position() {
    let (mut cluster, proxy, writer) = start_with_shards().await;
    cluster.add_ro_of(proxy.address(), "tcp").await;
    let log = proxy.accepted() - 2;
    let client = cluster.ros[0].unrecorded_client().await;
    assert_monotonic!(proxy, log, writer, client, client);
}

/// R1: a fetch says nothing about writes after it, even if a clone has observed them.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_read_does_not_report_the_lsn_of_a_write_that_it_lacks() {
    let (cluster, proxy, writer) = start_with_shards().await;
    let (replica, log) = open_behind(&cluster, &proxy).await;
    let busy = shard("busy");
    replica.head(&busy, Strong).await.unwrap();
    proxy.set(Mode::Held);
    let mut read = pin!(replica.head(&busy, Strong));
    assert!(read.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    proxy.set(Mode::HeldFromUpstream(log));
    // This read's fetch also serves the waiting one.
    replica.head(&busy, Strong).await.unwrap();
    let (seqno, lsn) = writer.append(&busy, "new".into()).await.unwrap();
    replica.client().unwrap().observe(lsn);
    let head = read.await.unwrap();
    assert_eq!(head.reflects.lsn >= lsn, head.entry.unwrap().seqno == seqno);
}

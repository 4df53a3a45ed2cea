//! Many who want the same: one gets it, and the others are told.

use futures_util::future::join_all;
use headwater_protocol::Seqno;
use headwater_tests::kit::{NodeExt, shard};

use headwater_tests::postgresql::PostgreSql;

use crate::cluster;
use crate::persist::{Persist, Wrote};

const WRITERS: usize = 8;
const ROUNDS: i64 = 40;

/// Everybody writes each entry of a shard, the first one too, while all but the newest are removed: how many got one, and what is left.
async fn race(address: &str) -> (usize, Vec<u64>) {
    let writers = join_all((0..WRITERS).map(|_| Persist::connect(address))).await;
    let mut committed = 0;
    for round in 0..ROUNDS {
        let expected = (round > 0).then(|| round - 1);
        let writes = writers.iter().map(|writer| writer.compare_and_set("raced", expected, b"mine"));
        let truncate = async {
            if let Some(cut) = expected {
                writers[0].truncate("raced", cut).await;
            }
        };
        let (wrote, ()) = tokio::join!(join_all(writes), truncate);
        let won = wrote.iter().filter(|wrote| **wrote == Wrote::Committed).count();
        assert_eq!(won, 1, "round {round} at {address}: {wrote:?}");
        committed += won;
    }
    let left = writers[0].scan("raced", 0, i64::MAX).await;
    (committed, left.iter().map(|entry| entry.seqno.get()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn races_end_as_on_postgresql() {
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), cluster(0));
    cluster.history().waive("the entries are written by an unrecorded client");
    let table = "CREATE TABLE consensus (shard text, sequence_number bigint, data bytea, PRIMARY KEY (shard, sequence_number))";
    crate::persist::connect(postgresql.address()).await.batch_execute(table).await.unwrap();
    assert_eq!(race(&cluster.rw.pg_address().await).await, race(postgresql.address()).await);
}

/// persist's promise to itself: after a mismatch a scan shows what was written instead, whichever node it goes to.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_mismatch_every_node_shows_the_winning_write() {
    let cluster = cluster(2).await;
    let shard = shard("contended");
    let writers = (0..WRITERS).map(|i| {
        let (cluster, shard) = (&cluster, &shard);
        async move {
            let recorder = cluster.history().recorder(&format!("PostgreSQL client {i}"));
            let writer = Persist::connect(&cluster.rw.pg_address().await).await;
            let reader = Persist::connect(&cluster.ros[i % 2].pg_address().await).await;
            let (mut expected, mut mismatches) = (None, 0);
            while expected.is_none_or(|seqno: Seqno| seqno.get() < 300) {
                let data = format!("{i} after {expected:?}").into();
                if writer.write(&recorder, shard, expected, &data).await == Wrote::Committed {
                    expected = Some(expected.map_or(Seqno::ZERO, |seqno| seqno.next().unwrap()));
                    continue;
                }
                mismatches += 1;
                let next = expected.map_or(Seqno::ZERO, |seqno| seqno.next().unwrap());
                let entries = reader.read(&recorder, shard, next).await;
                assert_eq!(entries.first().map(|entry| entry.seqno), Some(next), "what was first is there");
                expected = entries.last().map(|entry| entry.seqno);
                assert!(reader.newest(&recorder, shard).await.map(|entry| entry.seqno) >= expected);
            }
            mismatches
        }
    });
    let mismatches: usize = join_all(writers).await.into_iter().sum();
    assert!(mismatches > 100, "{mismatches}");
    let counts = cluster.history().assert_linearizable();
    assert!(counts.committed > 300 && counts.strong_reads > 100, "{counts:?}");
}

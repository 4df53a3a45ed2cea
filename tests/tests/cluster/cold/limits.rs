//! Eviction with a disk that hangs or rejects files, and with memory that it cannot free.

use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::{Cas, ClientError};
use headwater_protocol::Error;
use headwater_tests::cluster::eventually;
use headwater_tests::kit::{NodeExt, seqno, shard as name};

use super::*;
use crate::fixtures::history::{HungFile, TINY, assert_entries, assert_serves, data, fill};

/// Appends entry `number`, without retries.
pub(super) async fn append(rw: &Connection, shard: &str, number: u64) -> Result<(), Error> {
    match rw
        .compare_and_set(&name(shard), number.checked_sub(1).map(seqno), data(shard, number), PATIENCE)
        .await
    {
        Ok(Cas::Committed(..)) => Ok(()),
        Err(ClientError::Refused(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

/// Keeps a node from creating history files, until the returned link is deleted.
fn block_history(node: &Node) -> PathBuf {
    let link = node.data_dir().join(layers::DIRECTORY);
    std::os::unix::fs::symlink("nowhere", &link).unwrap();
    link
}

#[tokio::test(flavor = "multi_thread")]
async fn h4_cold_reads_that_hang_delay_nothing_else_on_their_connection() {
    let mut cluster = Cluster::start(&[("evict-above", "1MiB")], &[]).await;
    fill(&cluster, 0..300).await;
    eventually("entries are evicted", async || (cluster.rw.history_status().await.entries > 0).then_some(()))
        .await;
    let hung = HungFile::restart_with(&mut cluster).await;

    let rw = cluster.rw.direct().await;
    let shard = name("a");
    let cold = |deadline| rw.scan(&shard, seqno(0), 10, Strong, deadline);
    let others = async {
        for number in 300..320 {
            append(&rw, "a", number).await.unwrap();
            assert_entries(
                "a",
                &rw.scan(&shard, seqno(299), 100_000, Strong, PATIENCE).await.unwrap().entries,
                299..number + 1,
            );
        }
        let error = cold(Duration::from_millis(500)).await.unwrap_err();
        assert!(error.to_string().contains("timed out reading its history files"), "{error}");
    };
    tokio::select! {
        biased;
        _ = join_all((0..50).map(|_| cold(PATIENCE))) => panic!("the cold reads did not hang"),
        () = others => {}
    }
    let _writer = hung.release();
    assert_entries("a", &cold(PATIENCE).await.unwrap().entries, 0..10);
}

#[tokio::test(flavor = "multi_thread")]
async fn h6_writes_that_outrun_eviction_wait_instead_of_failing() {
    let flags = [("memory-quota", "64KiB"), ("ring-bytes", "4MiB"), ("segment-bytes", "4MiB")];
    let cluster = Cluster::start(&flags, &[]).await;
    let rw = cluster.rw.direct().await;
    let commit = Commit::new().append(&name("a"), vec![7; 4000]);
    for _ in 0..4 {
        // Pipelined, and several times the quota at once.
        for outcome in join_all((0..100).map(|_| rw.commit(&commit, PATIENCE))).await {
            assert!(matches!(outcome, Ok(headwater_client::Outcome::Committed { .. })), "{outcome:?}");
        }
    }
    assert!(cluster.rw.history_status().await.entries >= 384);
}

#[tokio::test(flavor = "multi_thread")]
async fn h6_a_write_keeps_waiting_if_another_thread_takes_its_room() {
    let flags = [("memory-quota", "128KiB"), ("session-threads", "8"), ("segment-bytes", "4MiB")];
    let cluster = Cluster::start(&flags, &[]).await;
    let write = async |client: u64| {
        let rw = cluster.rw.direct().await;
        let shard = client.to_string();
        for number in 0..150 {
            if number % 2 == 0 {
                append(&rw, &shard, number).await.unwrap();
            } else {
                let commit = Commit::new().append(&name(&shard), data(&shard, number));
                let outcome = rw.commit(&commit, PATIENCE).await;
                assert!(matches!(outcome, Ok(headwater_client::Outcome::Committed { .. })), "{outcome:?}");
            }
        }
        assert_entries(
            &shard,
            &rw.scan(&name(&shard), seqno(0), 1000, Strong, PATIENCE).await.unwrap().entries,
            0..150,
        );
    };
    join_all((0..16).map(write)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn h6_an_rw_that_cannot_write_history_says_why_and_resumes() {
    let cluster = Cluster::start(&TINY, &[]).await;
    let link = block_history(&cluster.rw);
    let rw = cluster.rw.direct().await;
    let mut next = 0;
    let error = loop {
        match append(&rw, "a", next).await {
            Ok(()) => next += 1,
            Err(error) => break error,
        }
        assert!(next < 1000, "the quota does not hold");
    };
    assert!(
        matches!(error, Error::MemoryQuota(_)) && error.to_string().contains("cannot move to disk"),
        "{error}"
    );
    assert!(cluster.rw.history_status().await.error.is_some());
    fs::remove_file(link).unwrap();
    eventually("it evicts", async || cluster.rw.history_status().await.error.is_none().then_some(())).await;
    for number in next..600 {
        append(&rw, "a", number).await.unwrap();
    }
    assert_entries(
        "a",
        &rw.scan(&name("a"), seqno(0), 1000, Strong, PATIENCE).await.unwrap().entries,
        0..600,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn h6_an_ro_that_cannot_write_history_pauses_and_catches_up() {
    let cluster = Cluster::start_of_equals(&TINY, &["tcp"]).await;
    let (ro, link) = (&cluster.ros[0], block_history(&cluster.ros[0]));
    fill(&cluster, 0..400).await;
    let report =
        ro.until("it is full", |report| report.memory.as_ref().unwrap().used_bytes > 384 << 10).await;
    assert!(report.memory.unwrap().used_bytes < 420 << 10);
    fs::remove_file(link).unwrap();
    assert_serves(ro, 0..400).await;
}

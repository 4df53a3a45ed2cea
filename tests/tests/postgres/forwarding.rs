//! Writes through ROs, with `pg_forward_writes`.

use std::cell::Cell;

use futures_util::future::join_all;
use headwater_client::{Bytes, Promotion, ShardName};
use headwater_tests::cluster::{Cluster, eventually};
use headwater_tests::promotion::promote;

use crate::raw::Raw;
use crate::script::{COLUMNS, play, summary};
use crate::session::switch_over;
use crate::{PG_LISTEN, pg_address};

const COUNTER: &str = "
    1: CREATE TABLE o (timeline text PRIMARY KEY, read_ts numeric(20,0), write_ts numeric(20,0))
    2: INSERT INTO o VALUES ('t', 0, 0)";

pub(crate) async fn forwarding_cluster(commit: &str, ros: usize) -> Cluster {
    let flags = [PG_LISTEN, ("pg-forward-writes", "on"), ("deadline", "60s"), ("commit", commit)];
    let cluster = Cluster::start_of_equals(&flags, &vec!["tcp"; ros]).await;
    cluster.history().waive("SQL clients write the entries");
    cluster
}

/// Three nodes, and a session on each. The RW's is first.
async fn start(commit: &str) -> (Cluster, Vec<Raw>) {
    let cluster = forwarding_cluster(commit, 2).await;
    let sessions =
        join_all(cluster.nodes().map(async |node| Raw::connect(&pg_address(node).await).await.unwrap()))
            .await;
    (cluster, sessions)
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_on_ros_are_isolated_as_on_the_rw() {
    let (_cluster, mut sessions) = start("local").await;
    let script = format!(
        "
        1: SHOW transaction_read_only => off
        1: CREATE TABLE t {COLUMNS}
        2: INSERT INTO t VALUES ('a', -1, ''), ('a', 0, '') => INSERT 0 2
        1: INSERT INTO t VALUES ('a', 1, '') => INSERT 0 1
        2: INSERT INTO t VALUES ('a', 1, '') => 23505
        1: BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM t WHERE shard = 'x' => 0
        2: BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM t WHERE shard = 'y' => 0
        1: INSERT INTO t VALUES ('y', 0, '')
        2: INSERT INTO t VALUES ('x', 0, '')
        1: COMMIT => COMMIT
        2: COMMIT => 40001
        1: BEGIN; SELECT * FROM t WHERE shard = 'a' FOR UPDATE
        2: DELETE FROM t WHERE shard = 'a' AND sequence_number < 1 => DELETE 2
        1: COMMIT => 40001
        0: SELECT shard, sequence_number FROM t ORDER BY 1, 2 => a, 1; y, 0
        1: BEGIN READ ONLY; DELETE FROM t => 25006
        1: ROLLBACK; BEGIN; INSERT INTO t VALUES ('b', 0, '')
        2: DROP TABLE t
        1: COMMIT => 40001
        1: SET headwater.consistency = 'eventual'"
    );
    play(&mut sessions, &script).await;
    for seqno in 0..200 {
        let script = format!(
            "
            1: INSERT INTO consensus VALUES ('own', {seqno}, '')
            1: SELECT max(sequence_number) FROM consensus WHERE shard = 'own' => {seqno}"
        );
        play(&mut sessions, &script).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rw_notices_that_an_ro_dropped_the_native_table() {
    let (cluster, mut sessions) = start("local").await;
    play(&mut sessions, "1: DROP TABLE consensus").await;
    let native = cluster.client().await;
    native.compare_and_set(&ShardName::new("a").unwrap(), None, Bytes::new()).await.unwrap();
    let head = "SELECT max(sequence_number) FROM consensus WHERE shard = 'a'";
    eventually("the table is gone", async || {
        (summary(&sessions[0].query(head).await) == "42P01").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_on_every_node_count_through_switchovers() {
    let (cluster, mut sessions) = start("flushed 1").await;
    play(&mut sessions, COUNTER).await;
    let (done, latest, unknown) = (Cell::new(false), Cell::new(0), Cell::new(0));
    let writers = join_all(sessions.iter_mut().map(async |session| {
        let mut values = Vec::new();
        while !done.get() {
            let before = latest.get();
            let update = "UPDATE o SET write_ts = write_ts + 1 WHERE timeline = 't' RETURNING write_ts";
            let messages = session.query(update).await;
            match messages.iter().find_map(|message| message.strip_prefix("error ")) {
                Some("40003") => unknown.set(unknown.get() + 1),
                Some(code) => assert_eq!(code, "40001"),
                None => {
                    let value: usize = summary(&messages).parse().unwrap();
                    assert!(value > before);
                    latest.set(latest.get().max(value));
                    values.push(value);
                }
            }
        }
        values
    }));
    let switchovers = async {
        for to in ["ro0", "rw"] {
            switch_over(&cluster, to).await;
            let before = latest.get();
            eventually("writes continue", async || (latest.get() > before + 20).then_some(())).await;
        }
        done.set(true);
    };
    let mut values = tokio::join!(writers, switchovers).0.concat();
    values.sort_unstable();
    assert!(values.is_sorted_by(|a, b| a < b), "an update was lost");
    assert!(latest.get() <= values.len() + unknown.get(), "an update was applied twice, or after an error");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_commits_only_if_its_node_keeps_its_log() {
    let (cluster, mut sessions) = start("local").await;
    for n in 0..3 {
        play(&mut sessions, &format!("{n}: BEGIN; INSERT INTO consensus VALUES ('s{n}', 0, '')")).await;
    }
    switch_over(&cluster, "ro0").await;
    let script = "
        0: COMMIT => 40001
        1: COMMIT => COMMIT
        2: COMMIT => COMMIT
        0: BEGIN; INSERT INTO consensus VALUES ('s3', 0, ''); COMMIT
        0: SELECT shard FROM consensus ORDER BY 1 => s1; s2; s3";
    play(&mut sessions, script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_a_frozen_rw_received_has_an_unknown_outcome() {
    let (cluster, mut sessions) = start("flushed 2").await;
    let client = cluster.client().await;
    play(&mut sessions, "1: INSERT INTO consensus VALUES ('a', 0, '')").await;
    play(&mut sessions, "1: BEGIN; INSERT INTO consensus VALUES ('a', 1, '')").await;
    cluster.all_persisted().await;
    let before = cluster.rw.status().await.positions.flushed;
    cluster.ros[1].pause();
    let failover = async {
        cluster.rw.until("it has the write", |status| status.positions.flushed > before).await;
        cluster.rw.pause();
        cluster.ros[1].resume();
        promote(&client, &Promotion { force: true, ..Promotion::default() }).await;
    };
    tokio::join!(play(&mut sessions, "1: COMMIT => 40003\n1: SELECT 1 => 1"), failover);
}

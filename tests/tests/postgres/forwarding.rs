//! Writes through ROs, with `pg_forward_writes`.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::{Promotion, ShardName};
use headwater_protocol::commit::Commit;
use headwater_protocol::status::NodeStatus;
use headwater_tests::cluster::{Cluster, eventually};
use headwater_tests::kit::NodeExt;
use headwater_tests::kit::flags::PG_LISTEN;
use headwater_tests::promotion::promote;
use headwater_tests::proxy::{Mode, Proxy};
use tokio_postgres::error::SqlState;

use crate::persist::connect;
use crate::raw::Raw;
use crate::script::{COLUMNS, play, summary};
use crate::session::{promote_with_loss, switch_over};

const FORWARDS: (&str, &str) = ("pg-forward-writes", "on");
/// Enough for a statement to reach its node. If it takes longer, a test checks less, but does not fail.
const STATEMENT_START: Duration = Duration::from_millis(100);

const COUNTER: &str = "
    1: CREATE TABLE o (timeline text PRIMARY KEY, read_ts numeric(20,0), write_ts numeric(20,0))
    2: INSERT INTO o VALUES ('t', 0, 0)";

pub(crate) async fn forwarding_cluster(commit: &str, ros: usize) -> Cluster {
    let flags = [PG_LISTEN, FORWARDS, ("deadline", "60s"), ("commit", commit)];
    let cluster = Cluster::start_of_equals(&flags, &vec!["tcp"; ros]).await;
    cluster.history().waive("SQL clients write the entries");
    cluster
}

/// Three nodes, and a session on each. The RW's is first.
async fn start(commit: &str) -> (Cluster, Vec<Raw>) {
    let cluster = forwarding_cluster(commit, 2).await;
    let sessions = sessions_on_all(&cluster).await;
    (cluster, sessions)
}

async fn sessions_on_all(cluster: &Cluster) -> Vec<Raw> {
    join_all(cluster.nodes().map(async |node| Raw::connect(&node.pg_address().await).await.unwrap())).await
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

/// An RW and an RO whose log shipping can be held, while its fetches and forwarded writes pass.
struct Lagging {
    cluster: Cluster,
    proxy: Proxy,
    shipping: usize,
    /// The RW's is first.
    sessions: Vec<Raw>,
}

impl Lagging {
    async fn start() -> Lagging {
        let flags = [PG_LISTEN, FORWARDS, ("lease", "5s")];
        let (mut cluster, proxy) = Cluster::start_behind_proxy(&flags).await;
        cluster.history().waive("SQL clients write the entries");
        let mut ro = cluster.ro("ro", proxy.address(), "tcp");
        ro.set(PG_LISTEN.0, PG_LISTEN.1).set(FORWARDS.0, FORWARDS.1).start().await;
        ro.attached().await;
        // The first of the link's two connections.
        let shipping = proxy.accepted() - 2;
        cluster.ros.push(ro);
        let sessions = sessions_on_all(&cluster).await;
        Lagging { cluster, proxy, shipping, sessions }
    }

    fn hold(&self) {
        self.proxy.set(Mode::HeldFromUpstream(self.shipping));
    }
}

/// Lets the RO catch up, once a concurrent statement has started on its stale state.
async fn release(proxy: &Proxy) {
    tokio::time::sleep(STATEMENT_START).await;
    proxy.set(Mode::Open);
}

#[tokio::test(flavor = "multi_thread")]
async fn native_shards_do_not_revive_a_table_that_another_node_has_dropped() {
    let mut nodes = Lagging::start().await;
    let native = nodes.cluster.client().await;
    let statements = [
        "SELECT max(sequence_number) FROM TABLE WHERE shard = 'KEY'",
        "SELECT * FROM TABLE WHERE shard = 'KEY' AND sequence_number >= 0",
        "INSERT INTO TABLE VALUES ('KEY', 2, '')",
        "DELETE FROM TABLE WHERE shard = 'KEY' AND sequence_number BETWEEN 0 AND 0",
    ];
    for (table, user) in [("consensus", 0), ("consensus", 1), ("t", 0), ("t", 1)] {
        for (n, statement) in statements.iter().enumerate() {
            let (key, dropper) = (format!("k{user}{n}"), 1 - user);
            let sessions = &mut nodes.sessions;
            play(sessions, &format!("0: CREATE TABLE IF NOT EXISTS {table} {COLUMNS}")).await;
            let tables = summary(&sessions[user].query("SELECT name, prefix FROM headwater_tables").await);
            let prefix = tables.split("; ").find_map(|row| row.strip_prefix(&format!("{table}, "))).unwrap();
            let shard = ShardName::new(&format!("{prefix}{key}")).unwrap();
            // The extended protocol, so that the catalog is not read again to prepare the statement.
            let statement = statement.replace("TABLE", table).replace("KEY", &key);
            let client = connect(&nodes.cluster.nodes().nth(user).unwrap().pg_address().await).await;
            let prepared = client.prepare(&statement).await.unwrap();

            if user == 1 {
                nodes.hold();
            }
            play(&mut nodes.sessions, &format!("{dropper}: DROP TABLE {table}")).await;
            let _ = native.commit(&Commit::new().append(&shard, "a").append(&shard, "b")).await.unwrap();
            let (result, ()) = tokio::join!(client.execute(&prepared, &[]), release(&nodes.proxy));
            assert_eq!(result.unwrap_err().code(), Some(&SqlState::UNDEFINED_TABLE), "{user}: {statement}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn weak_reads_see_the_sessions_writes_also_after_one_that_changed_nothing() {
    let mut nodes = Lagging::start().await;
    play(&mut nodes.sessions, "1: INSERT INTO consensus VALUES ('old', 0, ''), ('own', 0, '')").await;
    for (seqno, level) in [(1, "eventual"), (2, "bounded:1h")] {
        let script = format!("1: SET headwater.consistency = '{level}'\n1: SELECT count(*) FROM consensus");
        play(&mut nodes.sessions, &script).await;
        nodes.hold();
        let script = format!(
            "1: INSERT INTO consensus VALUES ('own', {seqno}, '')
             1: INSERT INTO consensus SELECT 'old', 9, '' WHERE (SELECT max(sequence_number) FROM consensus WHERE shard = 'old') = 8 => INSERT 0 0"
        );
        play(&mut nodes.sessions, &script).await;
        let read = format!("1: SELECT max(sequence_number) FROM consensus WHERE shard = 'own' => {seqno}");
        tokio::join!(play(&mut nodes.sessions, &read), release(&nodes.proxy));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_on_an_rw_without_its_quorum_lease_waits() {
    let (cluster, mut sessions) = start("flushed 1").await;
    play(&mut sessions, "0: INSERT INTO consensus VALUES ('a', 0, '')").await;
    cluster.ros.iter().for_each(|ro| ro.pause());
    let has_expired = |rw: &NodeStatus| rw.health.quorum_lease_expired;
    cluster.rw.until("its quorum lease expires", has_expired).await;
    let resume = async {
        tokio::time::sleep(STATEMENT_START).await;
        cluster.ros.iter().for_each(|ro| ro.resume());
    };
    tokio::join!(play(&mut sessions, "0: SELECT count(*) FROM consensus => 1"), resume);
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
    let (mut cluster, mut sessions) = start("local").await;
    for n in 0..3 {
        play(&mut sessions, &format!("{n}: BEGIN; INSERT INTO consensus VALUES ('s{n}', 0, '')")).await;
    }
    switch_over(&cluster, "ro0").await;
    let script = "
        0: COMMIT => COMMIT
        1: COMMIT => COMMIT
        2: COMMIT => COMMIT
        1: BEGIN; INSERT INTO consensus VALUES ('s3', 0, '')";
    play(&mut sessions, script).await;

    let is_stored = |status: &NodeStatus| {
        status.replicas.iter().filter(|ro| Some(ro.persisted) >= status.positions.flushed).count() == 2
    };
    cluster.ros[0].until("both ROs have stored those commits", is_stored).await;
    cluster.ros[1].kill();
    promote_with_loss(&cluster.ros[0], &mut cluster.rw).await;
    let script = "
        1: COMMIT => 40001
        1: BEGIN; INSERT INTO consensus VALUES ('s4', 0, ''); COMMIT
        1: SELECT shard FROM consensus ORDER BY 1 => s0; s1; s2; s4";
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

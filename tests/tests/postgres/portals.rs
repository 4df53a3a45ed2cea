//! When a portal takes its snapshot, and when it ends. PostgreSQL must give the same results.

use headwater_tests::kit::NodeExt;
use headwater_tests::postgresql::PostgreSql;
use pgwire::messages::PgWireFrontendMessage as Message;
use pgwire::messages::extendedquery::{Bind, Describe, Execute, Parse, Sync, TARGET_TYPE_BYTE_PORTAL};

use crate::raw::Raw;
use crate::script::{COLUMNS, play, summary, unrecorded};

fn bind(portal: &str, sql: &str) -> [Message; 2] {
    let bind = Bind::new(Some(portal.into()), None, Vec::new(), Vec::new(), Vec::new());
    [Message::Parse(Parse::new(None, sql.into(), Vec::new())), Message::Bind(bind)]
}

fn execute(portal: &str) -> Message {
    Message::Execute(Execute::new(Some(portal.into()), 0))
}

async fn sync(session: &mut Raw, messages: impl IntoIterator<Item = Message>) -> String {
    summary(&session.ask(messages.into_iter().chain([Message::Sync(Sync::new())])).await.unwrap())
}

#[tokio::test]
async fn a_portal_has_the_rows_from_when_it_was_bound() {
    const ROWS: &str = "SELECT sequence_number FROM t ORDER BY shard, 1";
    const ADD: &str = "INSERT INTO t VALUES ('a', 2, '')";
    let reset = format!(
        "0: DROP TABLE IF EXISTS t; CREATE TABLE t {COLUMNS}; INSERT INTO t VALUES ('a', 0, ''), ('a', 1, '')"
    );
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), unrecorded(0));
    for address in [postgresql.address(), &cluster.rw.pg_address().await] {
        let mut sessions = [Raw::connect(address).await.unwrap(), Raw::connect(address).await.unwrap()];
        for (begin, query, meanwhile, expected) in [
            ("BEGIN", ROWS, &*format!("0: {ADD}"), "0; 1"),
            ("BEGIN", ROWS, "0: DELETE FROM t", "0; 1"),
            ("BEGIN", "SELECT count(*) FROM t", &format!("1: {ADD}"), "2"),
            ("BEGIN", "SELECT data FROM t LIMIT 1", "1: DELETE FROM t", r"\\x"),
            ("BEGIN ISOLATION LEVEL REPEATABLE READ", ROWS, &format!("1: {ADD}"), "0; 1"),
            ("BEGIN", ADD, "0: SELECT count(*) FROM t => 2", "INSERT 0 1"),
            ("BEGIN", "SELECT * FROM t LIMIT -1", "0: SELECT 1", "2201W"),
            ("BEGIN; SAVEPOINT s", ROWS, "0: RELEASE s; SAVEPOINT s; ROLLBACK TO s", "0; 1"),
            ("BEGIN; SAVEPOINT s", ROWS, "0: ROLLBACK TO s", "34000"),
            ("BEGIN", ROWS, "0: ROLLBACK; BEGIN", "34000"),
            ("BEGIN", ROWS, "0: CLOSE ALL", "34000"),
        ] {
            play(&mut sessions, &format!("{reset}\n0: {begin}")).await;
            assert_eq!(sync(&mut sessions[0], bind("p", query)).await, "", "{query}");
            play(&mut sessions, meanwhile).await;
            assert_eq!(
                sync(&mut sessions[0], [execute("p")]).await,
                expected,
                "{begin}; {query}; {meanwhile}"
            );
            play(&mut sessions, "0: ROLLBACK").await;
        }
        // The `Execute` that follows the query's `Bind` is for another portal.
        let pipeline = [bind("pw", ADD), bind("p", ROWS), [execute("pw"), execute("p")]];
        assert_eq!(sync(&mut sessions[0], pipeline.into_iter().flatten()).await, "0; 1");
    }
}

#[tokio::test]
async fn a_stale_plan_fails_its_bind_and_earlier_responses_stay() {
    let (postgresql, cluster) = tokio::join!(PostgreSql::start(), unrecorded(0));
    for query in ["SELECT * FROM t", "INSERT INTO t VALUES ('a', 0, '') RETURNING *"] {
        let mut responses = Vec::new();
        for address in [postgresql.address(), &cluster.rw.pg_address().await] {
            let mut sessions = [Raw::connect(address).await.unwrap()];
            play(&mut sessions, &format!("0: DROP TABLE IF EXISTS t; CREATE TABLE t {COLUMNS}")).await;
            let parse = Parse::new(Some("stale".into()), query.into(), Vec::new());
            assert_eq!(sync(&mut sessions[0], [Message::Parse(parse)]).await, "");
            let renamed = COLUMNS.replace("data", "other");
            play(&mut sessions, &format!("0: DROP TABLE t; CREATE TABLE t {renamed}")).await;

            let earlier = bind("p", "SELECT count(*) FROM t").into_iter().chain([execute("p")]);
            let stale = [
                Message::Bind(Bind::new(None, Some("stale".into()), Vec::new(), Vec::new(), Vec::new())),
                Message::Describe(Describe::new(TARGET_TYPE_BYTE_PORTAL, None)),
                Message::Execute(Execute::new(None, 0)),
                Message::Sync(Sync::new()),
            ];
            let response = sessions[0].ask(earlier.chain(stale)).await.unwrap();
            assert_eq!(summary(&response), "0A000", "{query}");
            responses.push(response);
        }
        assert_eq!(responses[1], responses[0], "{query}");
    }
}

#[tokio::test]
async fn a_write_that_turns_stale_after_its_bind_withdraws_no_other_result() {
    let cluster = unrecorded(0).await;
    let mut sessions = [Raw::connect(&cluster.rw.pg_address().await).await.unwrap()];
    play(&mut sessions, &format!("0: CREATE TABLE t {COLUMNS}\n0: BEGIN")).await;
    let write = bind("pw", "INSERT INTO t VALUES ('a', 0, '') RETURNING *");
    assert_eq!(sync(&mut sessions[0], write).await, "");
    let renamed = COLUMNS.replace("data", "other");
    play(&mut sessions, &format!("0: DROP TABLE t; CREATE TABLE t {renamed}")).await;

    let executions = [execute("p"), execute("pw"), Message::Sync(Sync::new())];
    let pipeline = bind("p", "SELECT count(*) FROM t").into_iter().chain(executions);
    let response = sessions[0].ask(pipeline).await.unwrap();
    assert_eq!(response[2..], ["row 0", "done SELECT 1", "error 0A000", "ready Error"]);
}

#[tokio::test]
async fn reading_ahead_saves_a_small_result_and_does_not_limit_large_ones() {
    let cluster = unrecorded(0).await;
    let address = cluster.rw.pg_address().await;
    let mut sessions = [Raw::connect(&address).await.unwrap(), Raw::connect(&address).await.unwrap()];
    let fetch_one = |portal: &str| Message::Execute(Execute::new(Some(portal.into()), 1));
    for seqno in 0..200 {
        let large = "x".repeat(8 << 10);
        play(&mut sessions, &format!("0: INSERT INTO consensus VALUES ('large', {seqno}, '{large}')")).await;
    }
    play(&mut sessions, "0: INSERT INTO consensus VALUES ('a', 0, 'x'), ('a', 1, 'y')\n0: BEGIN").await;
    for portal in (0..60).map(|number| number.to_string()) {
        sync(&mut sessions[0], bind(&portal, "SELECT data FROM consensus WHERE shard = 'large'")).await;
        let row = sync(&mut sessions[0], [fetch_one(&portal)]).await;
        assert!(row.starts_with(r"\\x7878"), "{portal}: {row}");
    }
    let small = bind("p", "SELECT data FROM consensus WHERE shard = 'a'");
    sync(&mut sessions[0], small.into_iter().chain([fetch_one("p")])).await;
    play(&mut sessions, "1: DELETE FROM consensus WHERE shard = 'a'").await;
    assert_eq!(sync(&mut sessions[0], [execute("p")]).await, r"\\x79");
}

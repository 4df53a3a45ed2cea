//! Session settings that change what the node does.

use headwater_tests::cluster::Cluster;
use headwater_tests::kit::flags::PG_LISTEN;

use crate::raw::Raw;
use crate::script::{play, sessions, unrecorded};

#[tokio::test]
async fn synchronous_commit_selects_the_commit_mode() {
    for (default, script) in [
        (
            "local",
            "0: INSERT INTO consensus VALUES ('a', 0, '') => INSERT 0 1
             0: BEGIN; SET LOCAL synchronous_commit = remote_apply; INSERT INTO consensus VALUES ('a', 1, '')
             0: COMMIT => 40001
             0: SET synchronous_commit = remote_write
             0: INSERT INTO consensus VALUES ('a', 1, '') => 40001
             0: SET synchronous_commit = on
             0: INSERT INTO consensus VALUES ('a', 1, '') => INSERT 0 1",
        ),
        (
            "flushed 1",
            "0: INSERT INTO consensus VALUES ('a', 0, '') => 40001
             0: SET synchronous_commit = remote_apply
             0: INSERT INTO consensus VALUES ('a', 0, '') => 0A000
             0: SET synchronous_commit = local
             0: INSERT INTO consensus VALUES ('a', 0, '') => INSERT 0 1",
        ),
    ] {
        // There is no RO, so a write that waits for one is rejected.
        let cluster =
            Cluster::start(&[PG_LISTEN, ("commit", default), ("commit-when-short", "refuse")], &[]).await;
        cluster.history().waive("SQL clients write the entries");
        play(&mut sessions::<1>(&cluster).await, script).await;
    }
}

#[tokio::test]
async fn idle_sessions_are_closed_after_their_timeout() {
    let cluster = unrecorded(0).await;
    let [mut idle, mut open, other]: [Raw; 3] = sessions(&cluster).await;
    let ended = idle.until_closed(Some("SET idle_session_timeout = '20ms'")).await;
    assert_eq!(ended, ["done SET", "ready Idle", "error 57P05"]);
    let sql =
        "SET idle_in_transaction_session_timeout = 20; BEGIN; INSERT INTO consensus VALUES ('a', 0, '')";
    assert_eq!(open.until_closed(Some(sql)).await[3..], ["ready Transaction", "error 25P03"]);
    play(&mut [other], "0: SELECT count(*) FROM consensus => 0").await;
}

/// pg_dump 17 and later start a dump with it.
#[tokio::test]
async fn transaction_timeout_can_only_be_disabled() {
    let cluster = unrecorded(0).await;
    let script = "0: SET transaction_timeout = 0 => SET
                  0: SET transaction_timeout = '1s' => 0A000
                  0: SHOW transaction_timeout => 0";
    play(&mut sessions::<1>(&cluster).await, script).await;
}

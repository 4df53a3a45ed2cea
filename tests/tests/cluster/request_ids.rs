//! Writes that the RW decides, and that a request id makes safe to repeat.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::Consistency::Strong;
use headwater_client::{
    Cas, Client, Commit, CommitMode, ErrorKind, Outcome, Promotion, RetentionPolicy, Seqno,
};
use headwater_protocol::receipt;
use headwater_tests::cluster::{Cluster, connect, eventually};
use headwater_tests::kit::{
    ClusterExt, Fault, FaultyRelay, NodeExt, cli_at, committed, is_write, options_at, scan_data, seqno,
    shard as name,
};
use headwater_tests::promotion::{hand_over, promote};
use serde_json::json;

const LARGE: &[(&str, &str)] =
    &[("ring-bytes", "8MiB"), ("entry-bytes-max", "1MiB"), ("segment-bytes", "1MiB")];

#[tokio::test(flavor = "multi_thread")]
async fn w1_concurrent_writes_to_one_shard_take_one_request_each() {
    let cluster = Cluster::start(LARGE, &[]).await;
    let client = cluster.unrecorded_client().await;
    let shard = name("s");
    let write = async |n: u64| match n % 3 {
        0 => client.append(&shard, "x".into()).await.unwrap().0,
        1 => client.put(&shard, "x".into()).await.unwrap().0,
        _ => client.append_once(&name(&format!("p{n}")), 0, &shard, "x".into()).await.unwrap().seqno,
    };
    let mut seqnos = join_all((0..1000).map(write)).await;
    seqnos.sort();
    assert_eq!(seqnos, Vec::from_iter((0..1000).map(seqno)));
    assert_eq!(cluster.rw.status().await.timings["write"].counts.iter().sum::<u64>(), 1000);
}

/// Sends every kind of write, with every kind of result, each with its own id.
async fn write_all(client: &Client) -> Vec<String> {
    let ([a, b], id) = (["a", "b"].map(name), |id: &str| client.with_request_id(id));
    let commit = Commit::new().if_head(&b, Some(seqno(5))).append(&b, "x").truncate(&b, seqno(0));
    let mut policy = RetentionPolicy::new("z");
    policy.max_entries = Some(1);
    vec![
        format!("{:?}", id("unknown").delete(&a).await.unwrap_err()),
        format!("{:?}", id("conflict").commit(&commit).await.unwrap()),
        format!("{:?}", id("mismatch").compare_and_set(&a, Some(seqno(3)), "x".into()).await.unwrap()),
        format!("{:?}", id("cas").compare_and_set(&a, None, "x".into()).await.unwrap()),
        format!("{:?}", id("large").append(&a, vec![0; 600 << 10].into()).await.unwrap()),
        format!("{:?}", id("truncate").truncate(&a, seqno(1)).await.unwrap()),
        format!("{:?}", id("delete").delete(&a).await.unwrap()),
        format!("{:?}", id("no effect").delete(&a).await.unwrap()),
        format!("{:?}", id("deleted").append(&a, "x".into()).await.unwrap_err()),
        format!("{:?}", id("recreate").recreate(&a, "2".into()).await.unwrap()),
        format!("{:?}", id("put").put(&a, "3".into()).await.unwrap()),
        format!("{:?}", id("begin").begin(&b, seqno(5), "x".into()).await.unwrap()),
        format!("{:?}", id("commit").commit(&commit).await.unwrap()),
        format!("{:?}", id("set").set_retention(&policy).await.unwrap()),
        format!("{:?}", id("remove").remove_retention("z").await.unwrap()),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn i1_a_repetition_has_the_first_result_after_a_restart_a_checkpoint_and_a_switchover() {
    let mut cluster = Cluster::start_of_equals(LARGE, &[]).await;
    let client = cluster.unrecorded_client().await;
    let first = write_all(&client).await;
    assert_eq!(write_all(&client).await, first);
    cluster.rw.set("checkpoint-bytes", "1MiB");
    cluster.crash_rw().await;
    assert_eq!(write_all(&client).await, first);

    let first_segment = cluster.rw.data_dir().join(format!("{:020}.wal", 0));
    eventually("only checkpoints have the receipts", async || {
        let (head, _) = client.append(&name("filler"), vec![0; 100 << 10].into()).await.unwrap();
        client.truncate(&name("filler"), head).await.unwrap();
        (!first_segment.exists()).then_some(())
    })
    .await;
    cluster.crash_rw().await;
    assert_eq!(write_all(&client).await, first);
    let mut ro = cluster.ro("ro0", cluster.rw.address(), "tcp");
    LARGE.iter().fold(&mut ro, |ro, (flag, value)| ro.set(flag, value)).start().await;
    cluster.ros.push(ro);
    cluster.all_attached().await;
    hand_over(&cluster.client().await, "ro0").await;
    assert_eq!(write_all(&client).await, first);

    let error = client.with_request_id("put").put(&name("a"), "other".into()).await.unwrap_err();
    assert!(error.is_request_id_reused(), "{error}");
    assert_eq!(scan_data(&client, "a").await, ["2", "3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn i1_a_failover_is_only_a_pause() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "flushed:1")], &["tcp", "tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let written = Cell::new(0);
    let done = Cell::new(false);
    let writers = join_all((0..16).map(async |writer| {
        let mut entries = Vec::new();
        while !done.get() {
            let data = format!("{writer}/{}", entries.len());
            entries.push((client.append(&name("s"), data.clone().into()).await.unwrap().0, data));
            written.set(written.get() + 1);
        }
        entries
    }));
    let faults = async {
        let progress = async || {
            let before = written.get();
            eventually("writes continue", async || (written.get() > before + 50).then_some(())).await;
        };
        progress().await;
        cluster.crash_rw().await;
        cluster.all_attached().await;
        progress().await;
        let operator = cluster.client().await;
        cluster.rw.pause();
        promote(&operator, &Promotion::default()).await;
        progress().await;
        done.set(true);
    };
    let mut acknowledged = tokio::join!(writers, faults).0.concat();
    acknowledged.sort();
    assert_eq!(scan_data(&client, "s").await, Vec::from_iter(acknowledged.into_iter().map(|(_, data)| data)));
}

#[tokio::test(flavor = "multi_thread")]
async fn i2_a_lost_response_and_a_delayed_request_take_no_second_effect() {
    let cluster = Cluster::start(&[], &[]).await;
    let direct = cluster.unrecorded_client().await;
    let shard = name("s");
    let relay = FaultyRelay::start(cluster.rw.address(), Fault::LoseResponse(is_write)).await;
    let result = connect(options_at(relay.address())).await.compare_and_set(&shard, None, "0".into()).await;
    assert!(matches!(result, Ok(Cas::Committed(Seqno::ZERO, _))), "{result:?}");

    let relay = FaultyRelay::start(cluster.rw.address(), Fault::Strand(is_write)).await;
    let client = connect(options_at(relay.address())).await;
    let result = client.compare_and_set(&shard, Some(seqno(1)), "never".into()).await;
    assert!(matches!(result, Ok(Cas::Mismatch { .. })), "{result:?}");
    direct.append(&shard, "1".into()).await.unwrap();
    relay.release().await;
    assert_eq!(scan_data(&direct, "s").await, ["0", "1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn i3_a_retry_after_its_id_has_expired_stays_unknown_and_an_idle_client_is_not_affected() {
    let cluster = Cluster::start(LARGE, &[]).await;
    let direct = cluster.unrecorded_client().await;
    let [shard, filler] = ["s", "filler"].map(name);
    let relay = FaultyRelay::start(cluster.rw.address(), Fault::LoseResponse(is_write)).await;
    let stranding = FaultyRelay::start(cluster.rw.address(), Fault::Strand(is_write)).await;
    let client = connect(options_at(relay.address())).await;
    let idle = connect(options_at(stranding.address())).await;

    // The call sends its first attempt, and is not polled again until its receipt is gone.
    let mut call = Box::pin(client.append(&shard, "once".into()));
    tokio::select! {
        biased;
        () = relay.held() => {}
        result = &mut call => panic!("{result:?}"),
    }
    eventually("it has committed", async || scan_data(&direct, "s").await.pop()).await;
    let large = (1..9900).fold(Commit::new().append(&filler, ""), |it, _| it.truncate(&filler, seqno(0)));
    for _ in 0..55 {
        committed(&direct, large.clone()).await;
    }
    let error = call.await.unwrap_err();
    assert!(error.kind() == ErrorKind::Indeterminate && error.to_string().contains("expired"), "{error}");

    // A client requests the log's end after it has been idle for this long.
    tokio::time::sleep(Duration::from_secs(1)).await;
    idle.append(&shard, "idle".into()).await.unwrap();
    stranding.release().await;
    assert_eq!(scan_data(&direct, "s").await, ["once", "idle"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_waits_for_its_own_commit_mode() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await.with_request_id("id");
    let shard = name("s");
    let first = client.append(&shard, "x".into()).await.unwrap();
    let hasty = client.with_commit(CommitMode::Flushed(1)).with_deadline(Duration::from_secs(1));
    hasty.append(&shard, "x".into()).await.expect_err("there is no RO");
    cluster.add_ro("tcp").await;
    assert_eq!(client.with_commit(CommitMode::Flushed(1)).append(&shard, "x".into()).await, Ok(first));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_puts_and_takes_ids_and_bad_input_writes_nothing() {
    let cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.address();
    for command in ["put s 0", "append s 1", "truncate s 1", "delete s", "put s 2"] {
        let command = format!("{command} --request-id {}", command.replace(' ', "-"));
        let first = cli_at(rw, &command).json().await;
        assert_eq!((first.0, &cli_at(rw, &command).json().await), (0, &first), "{command}");
    }
    let (code, reused) = cli_at(rw, "put s 3 --request-id put-s-0").json().await;
    assert_eq!((code, &reused["error"]["reason"]), (1, &json!("request-id-reused")));
    for (command, cause) in [
        (format!("put s 3 --request-id {}", "x".repeat(256)), "1 to 255 bytes, not 256"),
        (format!("put {} 3", receipt::SHARD), "reserved"),
        ("append s 3 --producer @pg/tables --sequence 0".into(), "reserved"),
    ] {
        let error = cli_at(rw, &command).json().await.1.to_string();
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(scan_data(&cluster.unrecorded_client().await, "s").await, ["2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn i5_a_guarded_commit_keeps_its_id_when_its_lsn_changes() {
    let mut cluster = Cluster::start(LARGE, &[]).await;
    let client = cluster.unrecorded_client().await;
    let sign_up = async |since, data: &'static str| {
        let commit = Commit::new().if_prefix_unchanged("users/", since).append(&name("users/ann"), data);
        client.with_request_id("ann").commit(&commit).await
    };
    let stale = committed(&client, Commit::new().append(&name("other"), "")).await;
    let current = committed(&client, Commit::new().append(&name("users/bob"), "")).await;
    assert!(matches!(sign_up(stale, "ann").await, Ok(Outcome::Conflict { .. })));
    assert_eq!(cluster.rw.status().await.positions.flushed, Some(current), "the conflict needs no receipt");
    let first = sign_up(current, "ann").await.unwrap();
    let Outcome::Committed { lsn, .. } = first else { panic!("{first:?}") };
    cluster.rw.restart().await;
    for since in [stale, current, lsn] {
        assert_eq!(sign_up(since, "ann").await.as_ref(), Ok(&first));
    }
    let reused = sign_up(lsn, "other data").await.unwrap_err();
    assert!(reused.is_request_id_reused() && reused.to_string().contains(&format!("committed at LSN {lsn}")));
    assert_eq!(client.head(&name("users/ann"), Strong).await.unwrap().entry.unwrap().seqno, seqno(0));

    let other = client.with_request_id("failed");
    other.delete(&name("missing")).await.unwrap_err();
    assert!(other.delete(&name("users/bob")).await.unwrap_err().to_string().contains("wrote nothing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn v7_one_of_the_guarded_writers_wins_each_round() {
    let cluster = Cluster::start(LARGE, &[]).await;
    let client = cluster.unrecorded_client().await;
    let users = (0..3000).fold(Commit::new(), |commit, n| commit.append(&name(&format!("users/{n}")), ""));
    let mut since = committed(&client, users).await;
    for round in 0..20 {
        let attempt = async |writer: u32| {
            client.append(&name("usersx"), "".into()).await.unwrap();
            let shard = name(&format!("users/{}", writer * 90 + round));
            client
                .commit(&Commit::new().if_prefix_unchanged("users/", since).append(&shard, ""))
                .await
                .unwrap()
        };
        let mut outcomes = join_all((0..32).map(attempt)).await;
        outcomes.retain(|outcome| !matches!(outcome, Outcome::Conflict { .. }));
        let [Outcome::Committed { lsn, .. }] = outcomes[..] else { panic!("round {round}: {outcomes:?}") };
        since = lsn;
    }
}

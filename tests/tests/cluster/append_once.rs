//! Resolving an append whose outcome is unknown.

use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::{Client, Commit, CommitMode, Options, RECEIPTS_KEPT};
use headwater_tests::cluster::{Cluster, connect};
use headwater_tests::kit::{
    ClusterExt, Fault, FaultyRelay, HeldRequest, NodeExt, Relay, cli_at, committed, is_write, options_at,
    scan_data, seqno, shard as name,
};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_response_is_settled_by_the_receipt() {
    let cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.address();
    let client = cluster.unrecorded_client().await;
    let append = "append s same --producer p --sequence 1";
    client.append(&name("s"), "same".into()).await.unwrap();
    let relay = FaultyRelay::start(rw, Fault::LoseResponse(is_write)).await;
    let (code, first) = cli_at(relay.address(), append).json().await;
    assert_eq!((code, &first["seqno"], &first["repeated"]), (0, &json!(1), &json!(true)), "{first}");
    assert_eq!(scan_data(&client, "s").await.len(), 2);

    // Neither equal bytes from another writer nor the entry's removal changes the result.
    committed(&client, Commit::new().append(&name("s"), "same").truncate(&name("s"), seqno(2))).await;
    assert_eq!(cli_at(rw, append).json().await.1["seqno"], 1);
    assert_eq!(client.delete(&name("s")).await.unwrap().removed, 1);
    assert_eq!(cli_at(rw, append).json().await.1["seqno"], 1);
    assert_eq!(
        cli_at(rw, "append s same --producer p --sequence 2").json().await.1["error"]["reason"],
        "shard-deleted"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_attempt_does_not_write_again() {
    let cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let [producer, shard] = ["p", "s"].map(name);
    let relay = FaultyRelay::start(cluster.rw.address(), Fault::Hold(is_write)).await;
    let delayed = connect(options_at(relay.address())).await;
    let overtake = async {
        relay.held().await;
        // It takes the seqno that the delayed attempt expects, with the same bytes.
        client.append(&shard, "same".into()).await.unwrap();
        let appended = client.append_once(&producer, 0, &shard, "same".into()).await.unwrap();
        relay.release().await;
        appended
    };
    let (first, second) = tokio::join!(delayed.append_once(&producer, 0, &shard, "same".into()), overtake);
    let results = [first.unwrap(), second].map(|appended| (appended.seqno.get(), appended.repeated));
    assert_eq!(results, [(1, true), (1, false)]);
    assert_eq!(scan_data(&client, "s").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_repetitions_agree_and_receipts_stay_bounded() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let client = cluster.unrecorded_client().await;
    let [p, q, shard] = ["p", "q", "s"].map(name);
    let count = RECEIPTS_KEPT + 5;
    let produce = async |producer| {
        let mut seqnos = Vec::new();
        for sequence in 1..=count {
            seqnos.push(client.append_once(producer, sequence, &shard, "same".into()).await.unwrap().seqno);
        }
        seqnos
    };
    // The two instances of `p` race for each sequence number, and `q` for each seqno.
    let race = async {
        let mut seqnos = Vec::new();
        for sequence in 1..=count {
            let twins =
                join_all([&p; 2].map(|p| client.append_once(p, sequence, &shard, "same".into()))).await;
            let twins = Vec::from_iter(twins.into_iter().map(Result::unwrap));
            assert!(twins[0].seqno == twins[1].seqno && twins[0].repeated != twins[1].repeated, "{twins:?}");
            seqnos.push(twins[0].seqno);
        }
        seqnos
    };
    let (mut seqnos, others) = tokio::join!(race, produce(&q));
    seqnos.extend(others);
    seqnos.sort();
    assert_eq!(seqnos, Vec::from_iter((0..2 * count).map(seqno)));
    assert_eq!(scan_data(&client, "p").await.len() as u64, RECEIPTS_KEPT);

    for (producer, sequence, shard, data, cause) in [
        (&p, count, &shard, "other", "was used for another entry"),
        (&p, count, &q, "same", "was used for another entry"),
        (&p, count + 2, &shard, "same", "skips a number"),
        (&p, 5, &shard, "same", "precedes the oldest receipt, 6"),
        (&shard, 2 * count, &q, "same", "other data than receipts"),
        (&p, count + 1, &p, "same", "a shard of its own"),
    ] {
        let error = client.append_once(producer, sequence, shard, data.into()).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(scan_data(&client, "s").await.len() as u64, 2 * count);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_waits_for_its_commit_mode() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let client = cluster.unrecorded_client().await;
    let [producer, shard] = ["p", "s"].map(name);
    let append = async |client: Client| client.append_once(&producer, 0, &shard, "x".into()).await;
    append(client.clone()).await.unwrap();
    let deadline = Duration::from_millis(500);
    let impatient = connect(Options { deadline, ..cluster.rw.options() }).await;
    append(impatient.with_commit(CommitMode::Received(1))).await.expect_err("there is no RO");
    cluster.add_ro("tcp").await;
    for mode in [CommitMode::Received(1), CommitMode::Flushed(1), CommitMode::Applied(1)] {
        assert!(append(client.with_commit(mode)).await.unwrap().repeated);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_append_names_the_command_that_settles_it() {
    let cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.address();
    cli_at(rw, "append s zero").json().await;
    // The command would resolve one lost response itself, so all are lost.
    let lose_responses = |held: HeldRequest| async move {
        let response = held.execute().await?;
        if is_write(&held.request) {
            return Err(std::io::ErrorKind::ConnectionAborted.into());
        }
        held.respond(&response).await
    };
    let relay = Relay::with_hook(rw, lose_responses).await;
    let (code, failure) = cli_at(relay.address(), "append s one --deadline 2s").json().await;
    assert_eq!((code, &failure["error"]["seqno"]), (4, &json!(1)), "{failure}");
    let advised = failure["error"]["message"].as_str().unwrap().split('`').nth(1).unwrap();
    assert_eq!(cli_at(rw, &format!("{advised} s one")).json().await.0, 3);
    assert_eq!(scan_data(&cluster.unrecorded_client().await, "s").await, ["zero", "one"]);
}

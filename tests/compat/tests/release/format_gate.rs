//! A record of a later log format and a node that cannot read it exclude each other. The old RO is scripted.

use std::fs;

use headwater_client::Promotion;
use headwater_harness::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_harness::promotion::{hand_over, promote};
use headwater_protocol::commit::Commit;
use headwater_protocol::embedded::Selection;
use headwater_protocol::order::AdminCommand;
use headwater_protocol::replication::{Hello, ToRw};
use headwater_protocol::v2::Request;
use headwater_protocol::{Error, Lsn};
use headwater_tests::kit::flags::FORMAT_2;
use headwater_tests::kit::{NodeExt, shard};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::client_protocol_2::{call, commit};
use crate::replication::{Peer, SCRIPTED_LINK, attach, message};
use crate::support::{cli, closed_address, succeed};

/// The hello of a 0.1.0 RO named `old`.
fn hello(address: &str, keeps_log: bool) -> Value {
    let mut hello = message("to-rw/hello");
    (hello["name"], hello["address"], hello["keeps_log"]) = (json!("old"), json!(address), json!(keeps_log));
    hello
}

fn welcomed(rw: &Node, hello: &Value) -> Peer {
    let mut peer = Peer::connect(rw);
    peer.send(hello);
    assert_eq!(peer.receive_any()["say"], "welcome");
    peer
}

#[track_caller]
fn assert_refused(mut peer: Peer, request: &Value) {
    peer.send(request);
    let response = peer.receive_any();
    assert_eq!(response["refusal"], "invalid", "{response}");
    assert_eq!(
        response["message"],
        "the cluster's log has format 2, but old reads only format 1; upgrade it"
    );
}

fn two_appends() -> Commit {
    Commit::new().append(&shard("a"), "1").append(&shard("b"), "2")
}

#[track_caller]
fn assert_blocked(rw: &Node, parts: &[&str]) {
    let error = commit(rw, two_appends()).unwrap_err();
    assert!(
        error.is_upgrade_needed() && parts.iter().all(|part| error.to_string().contains(part)),
        "{error}"
    );
}

/// Commits as soon as the RW has noticed that an old RO's connection is closed.
async fn commit_once_unblocked(rw: &Node) -> Lsn {
    let attempt = async || {
        Some(commit(rw, two_appends())).filter(|result| !result.as_ref().is_err_and(Error::is_upgrade_needed))
    };
    eventually("no old RO blocks the commit", attempt).await.unwrap()
}

/// Whether version 0.1.0 would open the data directory: it requires the file `node` to hold only an id.
fn opens_with_the_release(node: &Node) -> bool {
    Uuid::try_parse_ascii(fs::read(node.data_dir().join("node")).unwrap().trim_ascii()).is_ok()
}

#[tokio::test]
async fn an_old_member_blocks_format_2_until_it_is_removed() {
    let mut cluster = Cluster::start(&[FORMAT_2], &[]).await;
    let (_reserved, address) = closed_address();
    let old = hello(&address, true);
    drop(welcomed(&cluster.rw, &old));
    for _ in 0..2 {
        let before = cluster.rw.status().await.positions.appended;
        assert_blocked(&cluster.rw, &["member old at", &address, "upgrade", "`headwater forget old`"]);
        assert_eq!(cluster.rw.status().await.positions.appended, before);
        // One effect is a format 1 record, but a deletion is not.
        commit(&cluster.rw, Commit::new().if_head(&shard("b"), None).append(&shard("a"), "0")).unwrap();
        assert!(commit(&cluster.rw, Commit::new().delete(&shard("a"))).unwrap_err().is_upgrade_needed());
        assert!(opens_with_the_release(&cluster.rw));
        cluster.crash_rw().await;
    }

    succeed(&mut cli(cluster.dir.path(), cluster.rw.address(), "forget old"));
    commit(&cluster.rw, two_appends()).unwrap();
    assert!(!opens_with_the_release(&cluster.rw));
    for _ in 0..2 {
        assert_refused(Peer::connect(&cluster.rw), &old);
        assert_eq!(cluster.rw.status().await.members.nodes.len(), 1);
        cluster.crash_rw().await;
    }
}

#[tokio::test]
async fn an_old_ro_without_a_log_blocks_format_2_while_it_is_attached() {
    let cluster = Cluster::start(&SCRIPTED_LINK, &[]).await;
    let old = hello("old.invalid:1", false);
    let mut incoming = welcomed(&cluster.rw, &old);
    let outgoing = attach(&cluster.rw, &mut incoming);
    cluster.rw.until("the RO is attached", |status| status.replicas.len() == 1).await;
    assert_blocked(&cluster.rw, &["RO old at old.invalid:1", "upgrade or stop it"]);

    // These handshakes span the first format 2 record.
    let (attaching, fetching) = (welcomed(&cluster.rw, &old), welcomed(&cluster.rw, &old));
    drop((incoming, outgoing));
    commit_once_unblocked(&cluster.rw).await;
    assert_refused(attaching, &message("to-rw/attach"));
    assert_refused(fetching, &message("to-rw/checkpoint"));

    // A test link carries no log, so the release's CLI can still open one.
    let mut probing = welcomed(&cluster.rw, &old);
    probing.send(&json!({ "say": "probe", "transport": "tcp" }));
    probing.receive("attached");
}

#[tokio::test]
async fn a_downgraded_member_counts_as_old_again_after_a_switchover() {
    let mut cluster = Cluster::start_of_equals(&[FORMAT_2, ("commit", "flushed 1")], &["tcp", "shm"]).await;
    let mut downgraded = hello(cluster.ros[1].address(), true);
    (downgraded["node"], downgraded["name"]) = (json!(cluster.ros[1].status().await.node), json!("ro1"));
    cluster.ros[1].kill();
    drop(welcomed(&cluster.rw, &downgraded));
    assert_blocked(&cluster.rw, &["member ro1 at"]);

    let list = cluster.rw.status().await.members;
    cluster.ros[0].until("it has the list", |status| status.members.version() >= list.version()).await;
    hand_over(&cluster.client().await, "ro0").await;
    assert_blocked(&cluster.ros[0], &["member ro1 at"]);

    cluster.ros[1].start().await;
    cluster.ros[1].attached().await;
    commit(&cluster.ros[0], two_appends()).unwrap();
}

#[tokio::test]
async fn new_nodes_need_no_absent_member_after_a_restart() {
    let mut cluster = Cluster::start(&[FORMAT_2], &["tcp"]).await;
    cluster.ros[0].kill();
    cluster.rw.restart().await;
    assert_eq!(cluster.rw.status().await.members.nodes.len(), 2);
    commit(&cluster.rw, two_appends()).unwrap();
}

#[tokio::test]
async fn new_nodes_need_no_dead_rw_after_a_failover() {
    let mut cluster = Cluster::start_of_equals(&[FORMAT_2, ("commit", "flushed 1")], &["shm", "tcp"]).await;
    let client = cluster.client().await;
    cluster.rw.kill();
    let next = promote(&client, &Promotion::default()).await;
    let rw = cluster.ros.iter().find(|ro| ro.name() == next.name).unwrap();
    let ro = cluster.ros.iter().find(|ro| ro.name() != next.name).unwrap();
    rw.until("its RO counts", |status| status.replicas.iter().any(|ro| ro.uncounted.is_empty())).await;
    assert!(opens_with_the_release(ro));
    commit(rw, two_appends()).unwrap();
    // The RO has flushed the record, so it must have barred the release by now.
    assert!(!opens_with_the_release(ro));
}

#[tokio::test]
async fn an_uncommitted_record_bars_old_ros_after_a_restart_and_a_promotion() {
    let mut cluster = Cluster::start(&[FORMAT_2, ("commit", "flushed 2")], &["tcp", "tcp"]).await;
    let (_reserved, address) = closed_address();
    let old = hello(&address, true);
    let before = cluster.rw.status().await.positions.visible;
    cluster.ros[1].pause();
    let request = Request::Commit { commit: two_appends(), mode: None };
    let response = call(&cluster.rw, 200, request);
    assert!(matches!(response.error(), Some(Error::Unknown(_))), "{response:?}");
    let status =
        cluster.rw.until("it has flushed the record", |status| status.positions.flushed > before).await;
    cluster.rw.on_an_ros_disk(status.positions.flushed.unwrap()).await;
    assert_eq!(status.positions.visible, before);
    assert_refused(Peer::connect(&cluster.rw), &old);

    cluster.rw.kill();
    cluster.ros.iter_mut().for_each(Node::kill);
    cluster.rw.start().await;
    assert_refused(Peer::connect(&cluster.rw), &old);

    cluster.rw.kill();
    cluster.ros[0].start().await;
    promote(&cluster.ros[0].client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
    assert_refused(Peer::connect(&cluster.ros[0]), &old);
}

#[tokio::test]
async fn a_rejected_write_does_not_raise_the_format() {
    let cluster =
        Cluster::start(&[FORMAT_2, ("commit", "flushed 1"), ("in-flight-max", "1")], &["tcp"]).await;
    cluster.ros[0].pause();
    let pending = Request::Commit { commit: Commit::new().append(&shard("a"), "0"), mode: None };
    assert!(matches!(call(&cluster.rw, 200, pending).error(), Some(Error::Unknown(_))));
    assert!(matches!(commit(&cluster.rw, two_appends()), Err(Error::Overloaded(_))));
    assert!(opens_with_the_release(&cluster.rw));
}

#[tokio::test]
async fn a_member_of_release_f1d3f16_blocks_only_later_formats() {
    let mut cluster = Cluster::start(&[FORMAT_2], &[]).await;
    let (_reserved, address) = closed_address();
    let mut old = hello(&address, true);
    old["formats"] = json!({ old["node"].as_str().unwrap(): 2 });
    drop(welcomed(&cluster.rw, &old));
    cluster.rw.unset(FORMAT_2.0);
    cluster.crash_rw().await;
    commit(&cluster.rw, two_appends()).unwrap();
    let client = cluster.rw.client(PATIENCE).await;
    let error = client.upgrade_format().await.unwrap_err().to_string();
    assert!(error.contains("cannot use log format 4: member old at"), "{error}");
    assert!(fs::read_to_string(cluster.rw.data_dir().join("node")).unwrap().ends_with("log format 2\n"));

    client.forget("old").await.unwrap();
    assert_eq!(client.upgrade_format().await.unwrap().previous, 2);
    for _ in 0..2 {
        let mut peer = Peer::connect(&cluster.rw);
        peer.send(&old);
        let refusal = "the cluster's log has format 4, but old reads only format 2; upgrade it";
        assert_eq!(peer.receive_any()["message"], refusal);
        cluster.crash_rw().await;
    }
}

#[tokio::test]
async fn a_member_of_release_be823bd_blocks_format_4_and_its_client_upgrades_only_to_3() {
    let mut cluster = Cluster::start(&[FORMAT_2], &[]).await;
    let (_reserved, address) = closed_address();
    let mut old = hello(&address, true);
    old["formats"] = json!({ old["node"].as_str().unwrap(): 3 });
    drop(welcomed(&cluster.rw, &old));
    cluster.rw.unset(FORMAT_2.0);
    cluster.crash_rw().await;
    let client = cluster.rw.client(PATIENCE).await;
    let error = client.upgrade_format().await.unwrap_err().to_string();
    assert!(error.contains("cannot use log format 4: member old at"), "{error}");
    let command = serde_json::to_vec(&AdminCommand::UpgradeFormat { format: 3 }).unwrap();
    call(&cluster.rw, 60_000, Request::V1(headwater_protocol::request::Request::Order(command.into())));
    cluster.crash_rw().await;
    assert_eq!(cluster.rw.report().await.log_format, Some(3));
    let mut peer = Peer::connect(&cluster.rw);
    peer.send(&old);
    let welcome = peer.receive_any();
    assert!(
        welcome["history"].as_array().unwrap().iter().all(|epoch| epoch.get("id").is_none()),
        "{welcome}"
    );
}

#[tokio::test]
async fn an_embedded_replica_of_release_be823bd_copies_the_state_instead_of_a_record_of_format_4() {
    let flags = [("log-format-max", "3"), ("ring-bytes", "2MiB"), ("entry-bytes-max", "256KiB")];
    let mut cluster = Cluster::start(&flags, &[]).await;
    let mut old = serde_json::to_value(ToRw::Hello(Hello::embedded(
        Uuid::max(),
        "old".into(),
        "headwater".into(),
        None,
    )))
    .unwrap();
    old["formats"] = json!({ Uuid::max().to_string(): 3 });
    let copy = |rw: &Node| {
        let mut peer = welcomed(rw, &old);
        peer.send(&serde_json::to_value(Selection::new(Vec::new(), None)).unwrap());
        peer.receive_any()
    };
    let attach = |rw: &Node, applied: &Value| {
        let (mut peer, mut attach) = (welcomed(rw, &old), message("to-rw/attach"));
        (attach["applied"], attach["received"]) = (applied.clone(), applied.clone());
        peer.send(&attach);
        peer.receive_any()
    };
    let in_format_3 = copy(&cluster.rw);
    cluster.rw.unset("log-format-max");
    cluster.crash_rw().await;
    assert_eq!(attach(&cluster.rw, &in_format_3)["say"], "attached");

    cluster.rw.client(PATIENCE).await.upgrade_format().await.unwrap();
    assert_eq!(attach(&cluster.rw, &in_format_3)["refusal"], "too-far-back");
    let in_format_4 = copy(&cluster.rw);
    assert_eq!(attach(&cluster.rw, &in_format_4)["say"], "attached");

    // It applies receipts to a tombstone, and rejects a record of more than 10,000 steps.
    let mut peer = welcomed(&cluster.rw, &old);
    peer.send(&serde_json::to_value(Selection::new(vec![String::new()], None)).unwrap());
    peer.receive_any();
    let (state, _) = headwater_shard_log::copy::read(&mut peer.stream, u64::MAX).unwrap();
    assert!(state.tombstone(headwater_protocol::receipt::SHARD).is_some());
    let shard = headwater_protocol::ShardName::new("s").unwrap();
    let nodes = vec![cluster.rw.address().into()];
    let client = headwater_client::Client::of(headwater_client::Options {
        nodes,
        deadline: PATIENCE,
        ..Default::default()
    });
    for (steps, client, is_readable) in
        [(9998, &client, true), (9999, &client, true), (9999, &client.with_request_id("id"), false)]
    {
        let commit = (0..steps).fold(Commit::new(), |commit, _| commit.append(&shard, ""));
        let _ = client.commit(&commit).await.unwrap();
        assert_eq!(attach(&cluster.rw, &in_format_4)["say"] == "attached", is_readable);
    }
    let in_format_4 = copy(&cluster.rw);
    assert_eq!(attach(&cluster.rw, &in_format_4)["say"], "attached");

    cluster.crash_rw().await;
    assert_eq!(attach(&cluster.rw, &in_format_4)["refusal"], "too-far-back");
    assert_eq!(attach(&cluster.rw, &copy(&cluster.rw))["say"], "attached");
    let mut peer = Peer::connect(&cluster.rw);
    peer.send(&old);
    let history = peer.receive_any()["history"].take();
    assert!(history[2]["id"].is_u64() && history[2]["lease_ms"] == history[0]["lease_ms"], "{history}");
}

//! Concurrent, interrupted and ambiguous promotion commands (F4, F5, F7).

use std::fs;

use futures_util::future::join_all;
use headwater_client::{Promotion, PromotionError};
use headwater_protocol::Epoch;
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::status::{NodeStatus, Role};
use headwater_tests::cluster::{Cluster, PATIENCE};
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{NodeExt, cli, shard};
use headwater_tests::promotion::{assert_not_promoted, hand_over};
use headwater_tests::proxy::{Block, Mode, Proxy};

use super::{append, append_everywhere, assert_entries, start};

fn switchover(to: &str) -> Promotion {
    Promotion { to: Some(to.into()), in_order: true, ..Promotion::default() }
}

fn lost_the_race(error: &PromotionError) -> bool {
    error.to_string().contains("another promotion has chosen")
}

fn first_attempt() -> Pledge {
    Pledge { epoch: Epoch::NONE.next_term(), ..Pledge::default() }
}

/// The first steps of a switchover whose command then dies.
async fn abandon_switchover(cluster: &Cluster) {
    cluster.rw.connect().await.order(&Order::StandDown(first_attempt()), PATIENCE).await.unwrap();
    cluster.rw.until("it is an RO", |status| status.role == Role::Ro).await;
    cluster.ros[0].connect().await.order(&Order::Pledge(first_attempt()), PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn f5_a_second_promotion_fails_during_the_longest_lease() {
    let mut cluster = Cluster::start(&[("lease", "60s")], &[]).await;
    for name in ["ro0", "ro1"] {
        let mut ro = cluster.ro(name, cluster.rw.address(), "tcp");
        ro.start().await;
        cluster.ros.push(ro);
    }
    append(&cluster.rw).await;
    for ro in &cluster.ros {
        ro.until("it has the log", |status| status.entries == 5).await;
    }
    cluster.rw.kill();
    let client = cluster.client().await;
    let to_first = Promotion { to: Some("ro0".into()), ..Promotion::default() };
    let is_candidate = |report: &NodeStatus| report.failover.candidate;
    tokio::select! {
        result = client.promote(&to_first) => panic!("it did not wait for the leases: {result:?}"),
        _ = cluster.ros[0].until("it is the candidate", is_candidate) => {}
    }
    for force in [false, true] {
        assert_not_promoted(&client, &Promotion { force, ..Promotion::default() }, lost_the_race).await;
    }
    // What a client of version 0.1.0 checks.
    let later = Pledge { epoch: cluster.ros[0].status().await.pledged.next_term(), ..Pledge::default() };
    cluster.ros[0].connect().await.order(&Order::Pledge(later), PATIENCE).await.unwrap_err();
    assert_eq!(cluster.ros[0].status().await.pledged, later.epoch);
    // A candidate that shuts down has not waited long enough to start its epoch.
    cluster.ros[0].shut_down().await;
    cluster.ros[0].start().await;
    assert_eq!(cluster.ros[0].status().await.epoch, Epoch::new(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn f5_one_of_several_simultaneous_commands_wins() {
    for (commit, is_rw_down) in [("local", true), ("flushed 1", false)] {
        let mut cluster = start(&[("commit", commit), ("lease", "2s")]).await;
        let clients = join_all((0..4).map(|_| cluster.client())).await;
        if is_rw_down {
            cluster.rw.kill();
        }
        let promotion = Promotion { in_order: !is_rw_down, ..Promotion::default() };
        let results = join_all(clients.iter().map(|client| client.promote(&promotion))).await;
        let losers = results.iter().filter(|result| result.as_ref().is_err_and(lost_the_race));
        assert_eq!((results.iter().flatten().count(), losers.count()), (1, 3), "{results:?}");
        assert_eq!(clients[0].append(&shard("s"), "next".into()).await.unwrap().0.get(), 5);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f7_a_switchover_whose_target_fails_is_rolled_back() {
    for commit in ["local", "flushed 1", "flushed 2"] {
        let cluster = start(&[("commit", commit)]).await;
        // The target cannot persist its promise.
        let obstacle = cluster.ros[0].data_dir().join("state-a");
        fs::remove_file(&obstacle).and_then(|()| fs::create_dir(&obstacle)).unwrap();
        let is_rolled_back =
            |error: &PromotionError| error.to_string().contains("rolled back, and rw is the RW");
        // The target exits if it still cannot write when it attaches, after the RW's wait for the leases.
        let repair = async {
            cluster.rw.logged("promotion accepted").await;
            fs::remove_dir(obstacle).unwrap();
        };
        let (client, switchover) = (cluster.client().await, switchover("ro0"));
        tokio::join!(assert_not_promoted(&client, &switchover, is_rolled_back), repair);
        assert_eq!(cluster.rw.status().await.role, Role::Rw);
        append(&cluster.rw).await;
        assert_entries(&cluster, 10).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f7_the_rw_takes_its_role_back_after_an_abandoned_switchover() {
    let cluster = start(&[]).await;
    abandon_switchover(&cluster).await;
    cluster.rw.until("it is the RW again", |status| status.role == Role::Rw).await;
    append(&cluster.rw).await;
    assert_entries(&cluster, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f7_repeating_an_abandoned_switchover_completes_it() {
    let cluster = start(&[("commit", "flushed 1")]).await;
    let client = cluster.client().await;
    abandon_switchover(&cluster).await;
    assert_eq!(cluster.settled(hand_over(&client, "ro1").await.epoch).await, 2);
    assert_entries(&cluster, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f4_a_node_between_roles_is_not_taken_for_down() {
    let mut cluster = start(&[]).await;
    cluster.rw.kill();
    let disk = FaultyHost::of(&mut cluster.rw, cluster.dir.path());
    cluster.rw.start().await;
    cluster.all_attached().await;
    // Its role ends, and its close record cannot be flushed.
    disk.set_disk_hangs(true);
    cluster.rw.connect().await.order(&Order::StandDown(first_attempt()), PATIENCE).await.unwrap();
    let may_be_alive = |error: &PromotionError| matches!(error, PromotionError::MayBeAlive { .. });
    assert_not_promoted(&cluster.client().await, &Promotion::default(), may_be_alive).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ambiguous_target_is_an_error() {
    let cluster = start(&[("name", "node")]).await;
    let client = cluster.client().await;
    let names_both =
        |error: &PromotionError| cluster.ros.iter().all(|ro| error.to_string().contains(ro.address()));
    assert_not_promoted(&client, &switchover("node"), names_both).await;
    assert_eq!(cluster.rw.status().await.epoch, Epoch::new(1));
    let id = cluster.ros[1].status().await.node.to_string();
    assert_eq!(hand_over(&client, &id).await.result().address, cluster.ros[1].address());
}

#[tokio::test(flavor = "multi_thread")]
async fn promote_warns_if_the_new_rw_has_too_few_ros_to_commit() {
    for (commit, ros, is_blocked) in [("flushed 1", 1, true), ("flushed 1", 2, false), ("local", 1, false)] {
        let mut cluster = Cluster::start_of_equals(&[("commit", commit)], &vec!["shm"; ros]).await;
        append_everywhere(&cluster).await;
        cluster.rw.kill();
        let output = cli("promote").nodes(cluster.ros[0].address()).run().await;
        let warns = output.stderr.contains("writes are still blocked");
        assert_eq!((output.code, warns), (0, is_blocked), "{commit}, {ros} ROs: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_waits_for_the_ros_to_attach_and_names_those_that_do_not() {
    for heals in [true, false] {
        let mut cluster = Cluster::start(&[], &["tcp", "tcp"]).await;
        let mut next = cluster.ro("next", cluster.rw.address(), "tcp");
        let proxy = Proxy::start(next.address()).await;
        proxy.block(cluster.ros[0].pid(), Block::Held);
        next.set("advertise", proxy.address()).start().await;
        cluster.ros.push(next);
        cluster.all_attached().await;
        append_everywhere(&cluster).await;
        if !heals {
            cluster.ros[1].kill();
        }

        let mut command = cli("switchover --to next").nodes(cluster.rw.address()).spawn();
        let outcome = command.line();
        if heals {
            proxy.set(Mode::Open);
        }
        let output = command.finish().expect_code(0);
        assert!(outcome.unwrap().contains("nothing is lost"), "{output:?}");
        let named = output
            .stderr
            .split_once("not attached to the new RW yet: ")
            .and_then(|(_, rest)| rest.split('.').next());
        let is_attached = cluster.ros[0].status().await.upstream.unwrap().connected;
        assert_eq!((is_attached, named), (heals, (!heals).then_some("ro0, ro1")), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn e3_a_candidate_waits_for_the_leases_of_the_previous_epoch() {
    let mut cluster = start(&[("commit", "flushed 1"), ("lease", "2s")]).await;
    cluster.rw.kill();
    let promoted = cluster.client().await.promote(&Promotion::default()).await.unwrap();
    // A lower bound, which a busy machine cannot break.
    assert!(promoted.without_rw_ms >= 2500, "{promoted:?}");
    append(&cluster.ros[0]).await;
}

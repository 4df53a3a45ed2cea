//! Automatic failover through etcd. These tests need `etcd` in PATH: `scripts/install-deps --etcd`.

mod archives;
mod availability;
mod etcd_operations;
mod etcd_outages;

use std::process::Command;
use std::time::Duration;

use headwater_client::ClientError;
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::status::Role;
use headwater_protocol::{Consistency, Epoch, Error, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually, free_port, until_resumed};
use headwater_tests::etcd::Etcd;
use headwater_tests::faulty_host::FaultyHost;
use headwater_tests::kit::{ClusterExt, NodeExt, until_new_rw};
use headwater_tests::promotion::hand_over;

use crate::fixtures::failover::append;

/// For tests that wait until the leader lease expires.
const SHORT_TTL: &str = "5s";

async fn cluster(etcd: &Etcd, ttl: &str, commit: &str) -> Cluster {
    let flags = [("etcd", etcd.endpoint()), ("etcd-ttl", ttl), ("commit", commit)];
    Cluster::start_of_equals(&flags, &["shm", "tcp"]).await
}

/// E3, E4: a killed or paused RW is replaced, and rejoins as an RO. No acknowledged write is lost, and no
/// node serves a stale strong read, not even the resumed RW.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_rw_is_replaced_and_rejoins_as_an_ro() {
    let etcd = Etcd::start().await;
    let mut cluster = cluster(&etcd, SHORT_TTL, "received 1").await;
    let load = cluster.failover_load(300).await;
    load.writes(50).await;
    cluster.rw.kill();
    let ros: Vec<_> = cluster.ros.iter().collect();
    let (first, epoch) = until_new_rw(&ros, Epoch::new(1)).await;
    load.writes(50).await;
    cluster.rw.start().await;
    let all: Vec<_> = cluster.nodes().collect();
    until_new_rw(&all, Epoch::new(1)).await;

    let paused = cluster.ros.iter().find(|ro| ro.name() == first).unwrap();
    load.writes(50).await;
    paused.pause();
    let others: Vec<_> = cluster.nodes().filter(|node| node.name() != first).collect();
    until_new_rw(&others, epoch).await;
    load.writes(50).await;
    paused.resume();
    until_new_rw(&all, epoch).await;
    load.writes(50).await;
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
}

/// While etcd is down or paused, no failover happens, and the RW stops serving before its leader lease can
/// expire. Service resumes when etcd returns, with or without its data.
#[tokio::test(flavor = "multi_thread")]
async fn service_resumes_after_etcd_is_killed_wiped_or_paused() {
    let mut etcd = Etcd::start().await;
    let cluster = cluster(&etcd, SHORT_TTL, "local").await;
    let (client, shard) = (cluster.client().await, ShardName::new("s").unwrap());
    append(&client, "one").await;
    for fault in ["killed", "emptied", "stopped"] {
        match fault {
            "killed" => etcd.kill(),
            "emptied" => etcd.lose_everything(),
            _ => etcd.pause(),
        }
        let refused = || async {
            for node in cluster.nodes() {
                let connection = node.open(PATIENCE).await.ok()?;
                match connection.head(&shard, Consistency::Strong, Duration::from_millis(300)).await {
                    Err(ClientError::Refused(Error::ReplicaBehind { .. }) | ClientError::Timeout { .. }) => {}
                    _ => return None,
                }
            }
            Some(())
        };
        eventually("no node reads strongly any more", refused).await;
        let weak =
            cluster.ros[0].connect().await.head(&shard, Consistency::Eventual, PATIENCE).await.unwrap();
        assert!(weak.entry.is_some());
        match fault {
            "stopped" => etcd.resume(),
            _ => etcd.restart().await,
        }
        until_resumed(async || client.append(&shard, "more".into()).await).await;
        let all: Vec<_> = cluster.nodes().collect();
        until_new_rw(&all, Epoch::NONE).await;
        cluster.assert_equal().await;
    }
}

/// The RW of a single-node cluster resumes its role, whether or not anything was written.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_becomes_the_rw_again_after_a_crash() {
    let etcd = Etcd::start().await;
    let flags = [("etcd", etcd.endpoint()), ("etcd-ttl", SHORT_TTL)];
    for writes in [false, true] {
        let name = format!("writes-{writes}");
        let flags = [&flags[..], &[("cluster", &*name)]].concat();
        let mut cluster = Cluster::start(&flags, &[]).await;
        if writes {
            append(&cluster.client().await, "one").await;
        }
        cluster.rw.restart().await;
        cluster.rw.until("it reigns again", |status| status.role == Role::Rw).await;
        append(&cluster.client().await, "more").await;
    }
}

/// While the cluster has no RW, a node that has lost its disk must not bootstrap a second cluster in its
/// place.
#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_is_refused_if_the_cluster_exists_in_etcd() {
    let etcd = Etcd::start().await;
    let mut cluster = cluster(&etcd, SHORT_TTL, "local").await;
    append(&cluster.client().await, "one").await;
    cluster.rw.kill();
    cluster.ros.iter_mut().for_each(Node::kill);
    let empty = cluster.dir.path().join("empty").display().to_string();
    cluster.rw.set("data-dir", empty).spawn();
    assert!(!cluster.rw.exited().await.success());
    assert!(cluster.rw.log().contains("this cluster already exists in etcd"));
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    let ros: Vec<_> = cluster.ros.iter().collect();
    until_new_rw(&ros, Epoch::new(1)).await;
}

/// A cluster adopts etcd node by node, ROs first. An RW that holds no leader lease cannot be fenced through
/// etcd.
#[tokio::test(flavor = "multi_thread")]
async fn an_rw_that_does_not_use_etcd_is_not_replaced() {
    let etcd = Etcd::start().await;
    let mut cluster = Cluster::start(&[("lease", "2s")], &[]).await;
    let flags = [("etcd", etcd.endpoint()), ("etcd-ttl", SHORT_TTL)];
    cluster.add_ro_with("shm", &flags).await;
    cluster.ros[0].logged("etcd does not know").await;
    let status = cluster.rw.status().await;
    assert_eq!((status.role, status.epoch), (Role::Rw, Epoch::new(1)));
    append(&cluster.client().await, "one").await;
    cluster.rw.terminate();
    cluster.rw.exited().await;
    cluster.rw.set_flags(&flags).start().await;
    let all: Vec<_> = cluster.nodes().collect();
    until_new_rw(&all, Epoch::new(1)).await;
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_transfers_the_leader_lease() {
    let etcd = Etcd::start().await;
    // The TTL is so long that the lease cannot expire, even on a busy machine. So the RW must release it.
    let cluster = cluster(&etcd, "60s", "local").await;
    let load = cluster.failover_load(300).await;
    let mut epoch = Epoch::new(1);
    for to in ["ro1", "rw"] {
        load.writes(50).await;
        assert_eq!(hand_over(&cluster.client().await, to).await.name, to);
        let all: Vec<_> = cluster.nodes().collect();
        let (rw, new_epoch) = until_new_rw(&all, epoch).await;
        assert_eq!(rw, to);
        epoch = new_epoch;
    }
    load.stop().await.assert_linearizable();
    cluster.assert_equal().await;
}

/// The surviving nodes know from their member lists, not from etcd, which member is missing. That includes
/// one that joined while one of them was down.
#[tokio::test(flavor = "multi_thread")]
async fn failover_waits_for_an_ro_that_may_hold_the_only_copy_of_a_write() {
    let etcd = Etcd::start().await;
    let mut cluster = cluster(&etcd, SHORT_TTL, "received 1").await;
    let (client, shard) = (cluster.client().await, ShardName::new("s").unwrap());
    append(&client, "one").await;
    cluster.ros[0].kill();
    let flags = [("etcd", etcd.endpoint()), ("etcd-ttl", SHORT_TTL), ("commit", "received 1")];
    cluster.add_ro_with("shm", &flags).await;
    cluster.rw.until("it counts", |status| status.replicas.iter().all(|ro| ro.uncounted.is_empty())).await;
    cluster.ros[1].pause();
    let two = append(&client, "two").await;
    cluster.rw.on_an_ros_disk(two).await;
    cluster.rw.kill();
    cluster.ros[2].kill();
    cluster.ros[1].resume();
    cluster.ros[0].start().await;
    let missing = format!("ro2 at {}", cluster.ros[2].address());
    let refuses = async || {
        let log = cluster.ros[..2].iter().map(Node::log).collect::<String>();
        log.lines().any(|line| line.contains("promotion failed") && line.contains(&missing)).then_some(())
    };
    eventually("one of them finds that it may lack a write", refuses).await;
    for ro in &cluster.ros[..2] {
        assert_eq!(ro.status().await.role, Role::Ro);
    }

    cluster.ros[2].start().await;
    let ros: Vec<_> = cluster.ros.iter().collect();
    until_new_rw(&ros, Epoch::new(1)).await;
    assert_eq!(client.head(&shard, Consistency::Strong).await.unwrap().entry.unwrap().data, "two");
}

/// As behind a NAT without hairpinning.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_reach_its_advertised_address_is_elected() {
    let etcd = Etcd::start().await;
    let flags = [("etcd", etcd.endpoint()), ("etcd-ttl", "2s")];
    let mut cluster = Cluster::start(&flags, &[]).await;
    let advertised = format!("127.0.0.1:{}", free_port());
    cluster.add_ro_with("tcp", &[&flags[..], &[("advertise", &advertised)]].concat()).await;
    cluster.rw.kill();
    cluster.ros[0].until("it reigns", |status| status.role == Role::Rw).await;
}

/// A node served an epoch that no other node saw, and was lost. Its epoch must not be used again.
#[tokio::test(flavor = "multi_thread")]
async fn an_election_skips_an_epoch_that_only_etcd_knows() {
    let etcd = Etcd::start().await;
    let mut cluster = cluster(&etcd, "60s", "local").await;
    let (mut keys, key) = (etcd.connect().await, "/headwater/headwater/reign");
    let mut last: serde_json::Value =
        serde_json::from_slice(keys.get(key, None).await.unwrap().kvs()[0].value()).unwrap();
    // Too far ahead for repeated elections to get past it.
    let unseen = (0..1000).fold(Epoch::NONE, |epoch, _| epoch.next_term());
    last["epoch"] = unseen.get().into();
    keys.put(key, last.to_string(), None).await.unwrap();
    cluster.rw.terminate();
    cluster.rw.exited().await;
    let (_, epoch) = until_new_rw(&Vec::from_iter(&cluster.ros), Epoch::new(1)).await;
    assert!(epoch >= unseen.next_term(), "{epoch}");
}

/// The candidate waits longer than the other nodes defer to their promises.
#[tokio::test(flavor = "multi_thread")]
async fn no_election_starts_while_a_candidate_waits() {
    let etcd = Etcd::start().await;
    let flags = [("etcd", etcd.endpoint()), ("etcd-ttl", "60s"), ("lease", "10s")];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let epoch = hand_over(&cluster.client().await, "ro0").await.epoch;
    assert_eq!(cluster.settled(epoch).await, 1);
    assert_eq!(cluster.rw.log().matches("etcd leader lease acquired").count(), 1, "only to bootstrap");
}

/// The clone has the id that is in the leader key, and no other way to find the RW.
#[tokio::test(flavor = "multi_thread")]
async fn a_clone_of_the_rw_follows_it_and_is_elected_under_a_new_id() {
    let etcd = Etcd::start().await;
    let mut cluster = Cluster::start(&[("etcd", etcd.endpoint()), ("etcd-ttl", "60s")], &[]).await;
    append(&cluster.client().await, "one").await;
    let mut clone = Node::rw(cluster.dir.path(), "clone");
    cluster.rw.pause();
    let copied = Command::new("cp").arg("-a").args([cluster.rw.data_dir(), clone.data_dir()]).status();
    cluster.rw.resume();
    assert!(copied.unwrap().success());
    clone.set("etcd", etcd.endpoint()).set("etcd-ttl", "60s").start().await;
    clone.attached().await;
    let id = clone.until("it has joined", |status| status.members.nodes.len() == 2).await.node;
    assert_ne!(id, cluster.rw.status().await.node);
    cluster.rw.terminate();
    cluster.rw.exited().await;
    clone.until("it is elected", |status| status.role == Role::Rw).await;
    let key = etcd.connect().await.get("/headwater/headwater/rw", None).await.unwrap();
    assert!(key.kvs()[0].value_str().unwrap().contains(&id.to_string()));
}

/// With `local`, only the previous RW is known to have every acknowledged write.
#[tokio::test(flavor = "multi_thread")]
async fn f7_no_election_starts_while_the_previous_rw_recovers_its_log() {
    let etcd = Etcd::start().await;
    let cluster = cluster(&etcd, "60s", "local").await;
    // Recovery reads this file, and blocks.
    assert!(Command::new("mkfifo").arg(cluster.rw.data_dir().join("log.origin")).status().unwrap().success());
    let attempt = Pledge { epoch: Epoch::NONE.next_term(), ..Pledge::default() };
    cluster.rw.connect().await.order(&Order::StandDown(attempt), PATIENCE).await.unwrap();
    cluster.rw.logged("close record written").await;
    // Ten rank delays.
    tokio::time::sleep(Duration::from_secs(3)).await;
    for ro in &cluster.ros {
        assert_eq!(ro.status().await.pledged, Epoch::NONE);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn f11_restarted_ros_wait_for_the_rw_but_not_forever() {
    for rw_returns in [true, false] {
        let etcd = Etcd::start().await;
        let mut cluster = cluster(&etcd, SHORT_TTL, "received 1").await;
        let lsn = append(&cluster.client().await, "one").await;
        cluster.rw.on_an_ros_disk(lsn).await;
        cluster.ros.iter_mut().for_each(Node::kill);
        // This releases the leader key, so the election starts at once.
        cluster.rw.terminate();
        cluster.rw.exited().await;
        for ro in &mut cluster.ros {
            ro.start().await;
        }
        let logged = |cluster: &Cluster, text| cluster.nodes().any(|node| node.log().contains(text));
        eventually("an RO waits", async || logged(&cluster, "waiting for the previous RW").then_some(()))
            .await;
        if rw_returns {
            cluster.rw.start().await;
        }
        until_new_rw(&Vec::from_iter(cluster.nodes().skip(usize::from(!rw_returns))), Epoch::new(1)).await;
        assert_eq!(logged(&cluster, "may lack acknowledged writes"), !rw_returns);
    }
}

/// The leader key is vacant during the switchover, and the slow RO's status shows no promise yet.
#[tokio::test(flavor = "multi_thread")]
async fn f7_a_voter_with_a_slow_disk_does_not_campaign_during_a_switchover() {
    let etcd = Etcd::start().await;
    let mut cluster = cluster(&etcd, "30s", "flushed 1").await;
    let slow = FaultyHost::of(&mut cluster.ros[0], cluster.dir.path());
    cluster.ros[0].restart().await;
    cluster.until_all_count().await;
    append(&cluster.client().await, "before").await;
    cluster.all_persisted().await;
    slow.set_state_hangs(true);
    let epoch = hand_over(&cluster.client().await, "ro1").await.epoch;
    slow.set_state_hangs(false);
    assert_eq!(until_new_rw(&Vec::from_iter(cluster.nodes()), Epoch::new(1)).await, ("ro1".into(), epoch));
    assert!(!cluster.ros[0].log().contains("leader lease acquired"), "{}", cluster.ros[0].log());
}

//! Fencing through the quorum lease, in commit modes that wait for ROs. An RW that has lost its ROs serves
//! nothing that may be stale (E3), and the promotion quorum ensures that no acknowledged write is lost (E4).

mod confirmation;
mod overdue_leases;

use std::time::{Duration, Instant};

use headwater_client::{Cas, ClientError, Promotion, PromotionError, Truncated};
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{CommitMode, Consistency, Epoch, Error, ErrorKind};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, assert_rejected_as_behind, eventually};
use headwater_tests::history::{Client, Connection};
use headwater_tests::kit::{ClusterExt, NodeExt, seqno, shard};
use headwater_tests::promotion::{assert_not_promoted, promote};

/// The deadline of a read or write that must time out.
const SHORT: Duration = Duration::from_millis(800);

async fn head(
    node: &Connection,
    consistency: Consistency,
    deadline: Duration,
) -> Result<Option<u64>, ClientError> {
    let head = node.head(&shard("s"), consistency, deadline).await?;
    Ok(head.entry.map(|entry| entry.seqno.get()))
}

/// Asserts that a strong read returns seqno `n` as the head. It retries until the node can serve it.
async fn assert_head(node: &Node, n: u64) {
    let head = node.client(PATIENCE).await.head(&shard("s"), Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.map(|entry| entry.seqno), Some(seqno(n)), "{}", node.name());
}

async fn compare_and_set(
    node: &Connection,
    expected: Option<u64>,
    deadline: Duration,
) -> Result<Cas, ClientError> {
    node.compare_and_set(&shard("s"), expected.map(seqno), "old".into(), deadline).await
}

async fn truncate(node: &Connection, cut: u64) -> Result<Truncated, ClientError> {
    node.truncate(&shard("s"), seqno(cut), PATIENCE).await
}

/// The RW is paused, and another node is promoted and commits a write. When the previous RW resumes, it does
/// not know of its successor yet, but must return no stale result.
#[tokio::test(flavor = "multi_thread")]
async fn an_rw_unaware_of_its_successor_serves_no_stale_read() {
    let flags = [("commit", "received 2"), ("lease", "300ms")];
    let cluster = Cluster::start_of_equals(&flags, &["shm", "tcp", "shm"]).await;
    let client = cluster.client().await;
    client.append(&shard("s"), "zero".into()).await.unwrap();
    assert_head(&cluster.rw, 0).await;
    let before = cluster.rw.connect().await;

    cluster.rw.pause();
    // No `force` is needed: a promotion quorum fences the RW even if it is still alive.
    let promoted = promote(&client, &Promotion::default()).await;
    assert!(promoted.result().fenced && !promoted.result().whole, "{promoted:?}");
    client.append(&shard("s"), "one".into()).await.unwrap();
    let next = cluster.ros.iter().find(|ro| ro.name() == promoted.name).unwrap();
    // Otherwise the new RW would notify the previous one.
    next.pause();
    cluster.rw.resume();

    // The previous RW may learn of the promotion from other members and step down. It then returns `Stopping`
    // or closes the connection.
    let stands_down = |error: &ClientError| {
        matches!(
            error,
            ClientError::Refused(Error::Stopping)
                | ClientError::ConnectionLost { .. }
                | ClientError::Unreachable { .. }
        )
    };
    // A step-down closes the writer before it stops the sessions, and a write can arrive in between.
    let not_writable = ClientError::Refused(Error::NotWritable { rw: String::new() });
    let rejects_writes = |error: &ClientError| *error == not_writable || stands_down(error);
    for consistency in [Consistency::Strong, Consistency::Bounded(Duration::from_millis(1))] {
        let refused = head(&before, consistency, PATIENCE).await.unwrap_err();
        let is_right = matches!(refused, ClientError::Refused(Error::ReplicaBehind { .. }));
        assert!(is_right || stands_down(&refused), "{refused}");
    }
    for (stale, refused) in [
        ("a mismatch", compare_and_set(&before, None, PATIENCE).await.unwrap_err()),
        ("nothing removed", truncate(&before, 0).await.unwrap_err()),
        ("a cut above the head", truncate(&before, 1).await.unwrap_err()),
    ] {
        let is_right = matches!(refused, ClientError::Refused(Error::ReplicaBehind { .. }));
        assert!(is_right || rejects_writes(&refused), "{stale}: {refused}");
    }
    // Reads that tolerate staleness are still allowed.
    for weak in [Consistency::Eventual, Consistency::Bounded(Duration::from_secs(3600))] {
        match head(&before, weak, PATIENCE).await {
            Ok(shown) => assert_eq!(shown, Some(0)),
            Err(error) => assert!(stands_down(&error), "{error}"),
        }
    }
    let lost = compare_and_set(&before, Some(0), SHORT).await.unwrap_err();
    assert!(lost.kind() == ErrorKind::Indeterminate || rejects_writes(&lost), "{lost}");

    next.resume();
    cluster.settled(promoted.epoch).await;
    for node in cluster.nodes() {
        assert_head(node, 1).await;
    }
}

/// A write that can no longer commit must not delay the RW's step-down until the client's deadline.
#[tokio::test(flavor = "multi_thread")]
async fn waiting_writes_do_not_block_a_superseded_rw() {
    let flags = [("commit", "received 2")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp", "shm"]).await;
    cluster.client().await.append(&shard("s"), "zero".into()).await.unwrap();
    cluster.ros.iter_mut().for_each(Node::kill);
    let before = cluster.rw.connect().await;
    let an_hour = Duration::from_secs(3600);
    let write = tokio::spawn(async move {
        before.compare_and_set(&shard("s"), Some(seqno(0)), "old".into(), an_hour).await
    });
    let waits = |status: &NodeStatus| status.positions.flushed > status.positions.visible;
    cluster.rw.until("the write waits", waits).await;
    cluster.rw.pause();
    for ro in &mut cluster.ros {
        ro.start().await;
    }
    let promoted = promote(&cluster.client().await, &Promotion::default()).await;
    let log = cluster.ros.iter().find(|ro| ro.name() == promoted.name).unwrap().log();
    let (_, called) = log.split_once("promotion accepted").unwrap();
    let (called, _) = called.split_once("log opened").unwrap();
    assert!(!called.contains("; retrying"), "it went on asking whom to follow:\n{called}");
    cluster.rw.resume();
    cluster.settled(promoted.epoch).await;
    assert_eq!(write.await.unwrap().unwrap_err().kind(), ErrorKind::Indeterminate);
}

/// A record that a restarted RW recovers can still be lost in a failover, until a commit quorum has it. Until
/// then, no RO serves it at any consistency level.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_hides_writes_that_lack_their_commit_quorum() {
    let flags = [("commit", "received 2")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp", "shm"]).await;
    cluster.client().await.append(&shard("s"), "zero".into()).await.unwrap();
    cluster.ros[1].kill();
    cluster.ros[2].kill();
    let unknown = compare_and_set(&cluster.rw.connect().await, Some(0), SHORT).await.unwrap_err();
    assert_eq!(unknown.kind(), ErrorKind::Indeterminate, "{unknown}");
    cluster.rw.until("it is in its log", |rw| rw.positions.flushed > rw.positions.visible).await;
    cluster.rw.restart().await;
    let end = cluster.rw.status().await.positions.appended;
    cluster.ros[0].until("it has the log", |status| status.positions.received >= end).await;
    let left = cluster.ros[0].connect().await;
    assert_eq!(head(&left, Consistency::Eventual, PATIENCE).await, Ok(Some(0)));
    cluster.ros[1].start().await;
    let shown = async || (head(&left, Consistency::Eventual, PATIENCE).await == Ok(Some(1))).then_some(());
    eventually("it is shown once two have it", shown).await;
}

/// One RO is cut off together with the previous RW, and has made no promise. That RW has no quorum lease, so
/// it cannot renew the RO's epoch lease.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_of_a_superseded_rw_serves_no_stale_read() {
    let flags = [("commit", "received 2"), ("lease", "300ms")];
    let cluster = Cluster::start_of_equals(&flags, &["shm", "shm", "shm", "shm"]).await;
    let client = cluster.client().await;
    client.append(&shard("s"), "zero".into()).await.unwrap();
    let left = &cluster.ros[3];
    left.until("it has the write", |status| status.entries == 1).await;
    let connection = left.connect().await;
    cluster.rw.pause();
    left.pause();
    let promoted = promote(&client, &Promotion::default()).await;
    assert!(promoted.result().pledged == 3 && promoted.result().fenced, "{promoted:?}");
    client.append(&shard("s"), "one".into()).await.unwrap();
    let next = cluster.ros.iter().find(|ro| ro.name() == promoted.name).unwrap();
    next.pause();
    cluster.rw.resume();
    left.resume();

    assert_rejected_as_behind(head(&connection, Consistency::Strong, SHORT)).await;
    assert_eq!(head(&connection, Consistency::Eventual, PATIENCE).await, Ok(Some(0)));

    next.resume();
    cluster.settled(promoted.epoch).await;
    for node in cluster.nodes() {
        assert_head(node, 1).await;
    }
}

/// Under load, each round pauses the current RW and resumes it at a different stage of the promotion.
#[tokio::test(flavor = "multi_thread")]
async fn the_history_is_linearizable_whenever_a_superseded_rw_resumes() {
    let flags = [("commit", "received 2")];
    let cluster = Cluster::start_of_equals(&flags, &["shm", "tcp", "shm"]).await;
    let load = cluster.failover_load(100).await;
    let all: Vec<_> = cluster.nodes().collect();
    let client = cluster.client().await;
    let mut rw = 0;
    // The RW resumes before the promises are requested, during those requests, and while its successor waits
    // for the leases. In the last two rounds, the successor has already served writes.
    for resumed_after_ms in [Some(30), Some(1100), Some(1250), None, None] {
        load.writes(40).await;
        all[rw].pause();
        let promotion = tokio::spawn({
            let client = client.clone();
            async move { client.promote(&Promotion::default()).await }
        });
        let promoted = match resumed_after_ms {
            Some(ms) => {
                tokio::time::sleep(Duration::from_millis(ms)).await;
                all[rw].resume();
                promotion.await.unwrap()
            }
            None => {
                let promoted = promotion.await.unwrap();
                load.writes(40).await;
                all[rw].resume();
                promoted
            }
        };
        rw = cluster.settled(promoted.unwrap().epoch).await;
    }
    load.work(40, 101).await;
    let counts = load.stop().await.assert_linearizable();
    assert!(counts.committed > 200 && counts.strong_reads > 100, "{counts:?}");
}

/// No lease expires during three lease periods without writes.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_rw_keeps_its_quorum_lease() {
    let check = async |mode: &str, transports: &[&str]| {
        let cluster = Cluster::start_of_equals(&[("commit", mode), ("lease", "5s")], transports).await;
        cluster.client().await.append(&shard("s"), "zero".into()).await.unwrap();
        cluster.all_attached().await;
        let (rw, began) = (cluster.rw.connect().await, Instant::now());
        while began.elapsed() < Duration::from_secs(15) {
            assert_eq!(head(&rw, Consistency::Strong, PATIENCE).await, Ok(Some(0)), "{mode}");
            for ro in &cluster.ros {
                assert!(ro.status().await.upstream.unwrap().lease_ms > 0, "{mode}: {}", ro.name());
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    };
    tokio::join!(check("received 1", &["shm"]), check("flushed 2", &["shm", "tcp", "tcp"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn strong_reads_fail_until_enough_ros_return() {
    let flags = [("commit", "received 2")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    cluster.client().await.append(&shard("s"), "zero".into()).await.unwrap();
    cluster.ros[1].until("it has the write", |status| status.entries == 1).await;
    let (rw, ro) = (cluster.rw.connect().await, cluster.ros[1].connect().await);
    for _ in 0..2 {
        cluster.ros[0].kill();
        let refused = || async {
            match head(&rw, Consistency::Strong, PATIENCE).await {
                Ok(Some(0)) => None,
                Err(ClientError::Refused(Error::ReplicaBehind { .. })) => Some(()),
                other => panic!("{other:?}"),
            }
        };
        eventually("the RW has lost its right", refused).await;
        let mismatch = compare_and_set(&rw, None, PATIENCE).await.unwrap_err();
        assert!(matches!(mismatch, ClientError::Refused(Error::ReplicaBehind { .. })), "{mismatch}");
        assert_rejected_as_behind(head(&ro, Consistency::Strong, SHORT)).await;
        for node in [&rw, &ro] {
            assert_eq!(head(node, Consistency::Eventual, PATIENCE).await, Ok(Some(0)));
        }
        cluster.ros[0].start().await;
        cluster.ros[0].attached().await;
        for node in cluster.nodes() {
            assert_head(node, 0).await;
        }
        let client = cluster.rw.client(PATIENCE).await;
        let mismatch = client.compare_and_set(&shard("s"), None, "old".into()).await.unwrap();
        assert!(matches!(mismatch, Cas::Mismatch { .. }), "{mismatch:?}");
    }
}

/// Such an RO cannot be promoted and makes no promise, so no commit may depend on it.
#[tokio::test(flavor = "multi_thread")]
async fn an_ro_without_a_log_does_not_count_toward_the_quorum() {
    let mut cluster = Cluster::start(&[("commit", "received 1")], &[]).await;
    let rw = cluster.rw.address().to_owned();
    let mut ro = cluster.ro("ro", &rw, "shm");
    ro.set("data-dir", "none").start().await;
    cluster.rw.until("it is attached", |status| status.replicas.len() == 1).await;
    let rw = cluster.rw.connect().await;
    let unknown = compare_and_set(&rw, None, SHORT).await.unwrap_err();
    assert_eq!(unknown.kind(), ErrorKind::Indeterminate, "{unknown}");
    let refused = head(&rw, Consistency::Strong, PATIENCE).await.unwrap_err();
    assert!(matches!(refused, ClientError::Refused(Error::ReplicaBehind { .. })), "{refused}");
    cluster.add_ro("tcp").await;
    assert_head(&cluster.rw, 0).await;
    ro.attached().await;
    assert_head(&ro, 0).await;
}

/// Asserts that a promotion is refused because it needs `needed` promises from the `members` nodes other than
/// the RW, and lacks only that of `missed`.
async fn assert_misses(client: &Client, needed: usize, members: usize, missed: &Node) {
    let missed = [format!("{} at {}", missed.name(), missed.address())];
    let is_that = |refused: &PromotionError| match refused {
        PromotionError::TooFewPledges { pledged, needed: n, members: m, missing, .. } => {
            (*pledged, *n, *m, &missing[..]) == (needed - 1, needed, members, &missed[..])
        }
        _ => false,
    };
    assert_not_promoted(client, &Promotion::default(), is_that).await;
}

/// The RW is lost together with the only RO that has the last acknowledged write.
#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_that_would_lose_an_acknowledged_write_is_refused() {
    let flags = [("commit", "received 1")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp", "shm"]).await;
    let client = cluster.client().await;
    client.append(&shard("s"), "zero".into()).await.unwrap();
    for ro in &cluster.ros {
        ro.until("it has the write", |status| status.entries == 1).await;
    }
    // Not paused: the write would still reach their ring or socket.
    cluster.ros[0].kill();
    cluster.ros[1].kill();
    let (_, one) = client.append(&shard("s"), "one".into()).await.unwrap();
    cluster.rw.on_an_ros_disk(one).await;
    cluster.rw.kill();
    cluster.ros[2].kill();
    cluster.ros[0].start().await;
    cluster.ros[1].start().await;
    let client = cluster.ros[0].client(PATIENCE).await;
    assert_misses(&client, 3, 3, &cluster.ros[2]).await;
    assert_eq!(cluster.ros[0].status().await.pledged, Epoch::NONE, "nobody was asked");

    // The RO still knows the commit mode and the members after a restart.
    cluster.ros[0].restart().await;
    assert_eq!(cluster.ros[0].status().await.commit, Some(CommitMode::Received(1)));
    assert_misses(&client, 3, 3, &cluster.ros[2]).await;

    cluster.ros[2].start().await;
    let promoted = promote(&client, &Promotion::default()).await;
    assert_eq!(promoted.name, "ro2");
    assert!(promoted.result().fenced, "{promoted:?}");
    cluster.rw.start().await;
    cluster.settled(promoted.epoch).await;
    for node in cluster.nodes() {
        assert_head(node, 1).await;
    }
}

/// The RW and an RO are lost, so there is no promotion quorum. `force` overrides that.
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_uses_any_reachable_node() {
    let flags = [("commit", "received 1")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    let client = cluster.client().await;
    client.append(&shard("s"), "zero".into()).await.unwrap();
    cluster.ros[0].until("it has the write", |status| status.entries == 1).await;
    cluster.rw.kill();
    cluster.ros[1].kill();
    assert_misses(&client, 2, 2, &cluster.ros[1]).await;
    let promoted = promote(&client, &Promotion { force: true, ..Promotion::default() }).await;
    assert_eq!(promoted.name, "ro0");
    assert!(!promoted.result().fenced, "{promoted:?}");
    cluster.ros[1].start().await;
    client.append(&shard("s"), "one".into()).await.unwrap();
}

/// One of three ROs cannot persist its promise. The other two are released from theirs, and follow the RW
/// again when it resumes.
#[tokio::test(flavor = "multi_thread")]
async fn ros_follow_the_rw_again_after_an_aborted_promotion() {
    let flags = [("commit", "received 1")];
    let cluster = Cluster::start_of_equals(&flags, &["shm", "tcp", "shm"]).await;
    let client = cluster.client().await;
    client.append(&shard("s"), "zero".into()).await.unwrap();
    // A directory in place of the state file makes the write fail.
    let obstacle = cluster.ros[2].data_dir().join("state-a");
    std::fs::remove_file(&obstacle).and_then(|()| std::fs::create_dir(&obstacle)).unwrap();
    cluster.rw.pause();
    let refuser = format!("ro2 at {} (", cluster.ros[2].address());
    let gives_the_reason = |refused: &PromotionError| {
        matches!(refused, PromotionError::TooFewPledges { pledged: 2, needed: 3, members: 3, missing, .. }
            if matches!(&missing[..], [ro] if ro.starts_with(&refuser) && ro.contains("Is a directory")))
    };
    assert_not_promoted(&client, &Promotion::default(), gives_the_reason).await;
    cluster.rw.resume();
    cluster.settled(Epoch::new(1)).await;
    for ro in &cluster.ros[..2] {
        assert!(ro.log().contains("promise released"), "{} was asked", ro.name());
    }
    client.append(&shard("s"), "one".into()).await.unwrap();
    for node in cluster.nodes() {
        assert_head(node, 1).await;
    }
}

async fn order(node: &Node, order: Order) -> Result<(), ClientError> {
    node.connect().await.order(&order, PATIENCE).await.map(drop)
}

fn pledge(epoch: u64, by: u128) -> Pledge {
    let by = serde_json::from_value(serde_json::Value::String(format!("{by:032x}"))).unwrap();
    Pledge { epoch: Epoch::new(epoch), by }
}

/// The control commands of aborted promotion attempts can arrive in any order.
#[tokio::test(flavor = "multi_thread")]
async fn a_promise_is_released_only_by_its_own_attempt_and_is_not_repeated() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "received 1")], &["shm", "tcp"]).await;
    let ro = &cluster.ros[0];
    let pledged = || async { ro.status().await.pledged };
    let (mine, theirs, later) = (pledge(2, 1), pledge(2, 2), pledge(3, 3));
    order(ro, Order::Pledge(mine)).await.unwrap();
    assert_eq!(pledged().await, mine.epoch);
    order(ro, Order::Release(theirs)).await.unwrap();
    assert_eq!(pledged().await, mine.epoch, "only the same try gives it up");
    ro.logged("its epoch is 1, but this node requires 2 or later").await;
    cluster.rw.logged("an RO has promised a later epoch").await;

    // Releasing an earlier attempt leaves a later attempt's promise in place.
    order(ro, Order::Pledge(later)).await.unwrap();
    order(ro, Order::Release(mine)).await.unwrap();
    assert_eq!(pledged().await, later.epoch);
    order(ro, Order::Release(later)).await.unwrap();
    assert_eq!(pledged().await, Epoch::NONE);
    ro.attached().await;
    // A delayed request of an attempt that was already released is rejected.
    let late = order(ro, Order::Pledge(later)).await.unwrap_err();
    assert!(matches!(late, ClientError::Refused(Error::InvalidArgument(_))), "{late}");
    ro.attached().await;

    // A promise from before a restart cannot be released. Only another promotion supersedes it, here a
    // switchover.
    order(ro, Order::Pledge(pledge(4, 4))).await.unwrap();
    let ro = &mut cluster.ros[0];
    ro.restart().await;
    order(ro, Order::Release(pledge(4, 4))).await.unwrap_err();
    assert_eq!(ro.status().await.pledged, Epoch::new(4));
    let handed_over = Promotion { in_order: true, ..Promotion::default() };
    let promoted = promote(&cluster.client().await, &handed_over).await;
    assert!(promoted.epoch > Epoch::new(4), "{promoted:?}");
    cluster.settled(promoted.epoch).await;
}

/// A client that still uses the previous RW automatically retries a rejected request on the new one.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_a_superseded_rw_moves_to_the_new_rw() {
    let cluster = Cluster::start_of_equals(&[("commit", "received 2")], &["shm", "tcp", "shm"]).await;
    let (client, other) = (cluster.client().await, cluster.client().await);
    client.append(&shard("s"), "zero".into()).await.unwrap();
    cluster.rw.pause();
    let promoted = promote(&other, &Promotion::default()).await;
    other.append(&shard("s"), "one".into()).await.unwrap();
    let stale = tokio::spawn({
        let client = client.clone();
        async move { client.compare_and_set(&shard("s"), None, "x".into()).await }
    });
    cluster.rw.resume();
    let mismatch = stale.await.unwrap().unwrap();
    assert!(matches!(mismatch, Cas::Mismatch { head: Some(head), .. } if head.get() == 1), "{mismatch:?}");
    cluster.settled(promoted.epoch).await;
}

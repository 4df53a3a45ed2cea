//! A copy never contacts its original, and a moved node still finds its cluster (F24).

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::Path;

use headwater_client::Promotion;
use headwater_harness::files::{copy_all, snapshot_all};
use headwater_protocol::Epoch;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_tests::cluster::{eventually, free_port};
use headwater_tests::etcd::Etcd;
use headwater_tests::kit::{ClusterExt, NodeExt, cli};
use headwater_tests::promotion::{hand_over, promote};

use super::*;

const FLUSHED: (&str, &str) = ("commit", "flushed 1");

type CopyDir = fn(&Path, &Path) -> io::Result<()>;

/// Three voters, and then a non-voter.
async fn start_with_reader(flags: &[(&'static str, &str)]) -> Cluster {
    let mut cluster = start(flags).await;
    let mut reader = cluster.ro("reader", cluster.rw.address(), "tcp");
    reader.set("voter", "off").start().await;
    cluster.ros.push(reader);
    cluster.all_persisted().await;
    cluster
}

/// Stopped nodes with the names and data of `original`, at other addresses. No setting names another node.
///
/// They continue the original's recorded history.
fn copy_cluster(original: &Cluster, copy_dir: CopyDir) -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = Vec::new();
    for node in original.nodes() {
        let mut copy = Node::rw(dir.path(), node.name());
        copy.record_in(original.history());
        if node.name() == "reader" {
            copy.run("ro-node").set("voter", "off");
        }
        copy_dir(&node.data_dir(), &copy.data_dir()).unwrap();
        nodes.push(copy);
    }
    Cluster { rw: nodes.remove(0), ros: nodes, dir }
}

fn voter_addresses(cluster: &Cluster) -> String {
    Vec::from_iter(cluster.nodes().take(3).map(Node::address)).join(",")
}

/// Waits until all nodes follow one RW, and all voters count. Returns that RW's status.
async fn serving(cluster: &Cluster) -> NodeStatus {
    eventually("all nodes follow one RW", async || {
        let mut statuses = Vec::new();
        for node in cluster.nodes() {
            statuses.push(node.open(PATIENCE).await.ok()?.status(PATIENCE).await.ok()?);
        }
        let rw = statuses.iter().find(|status| status.role == Role::Rw)?;
        let follows = |ro: &NodeStatus| {
            ro.epoch == rw.epoch
                && ro.upstream.as_ref().is_none_or(|link| link.connected && link.lease_ms > 0)
        };
        (statuses.iter().all(follows) && rw.members.nodes.iter().all(|member| member.counts))
            .then(|| rw.clone())
    })
    .await
}

/// Takes the addresses of a stopped cluster, to see whether anything connects to them.
struct Tripwires(Vec<TcpListener>);

impl Tripwires {
    fn replace(cluster: &mut Cluster) -> Tripwires {
        cluster.nodes_mut().for_each(|node| node.kill());
        Tripwires(cluster.nodes().map(|node| TcpListener::bind(node.address()).unwrap()).collect())
    }

    fn assert_untouched(&self) {
        for listener in &self.0 {
            listener.set_nonblocking(true).unwrap();
            let accepted = listener.accept().map(drop).map_err(|error| error.kind());
            assert_eq!(accepted, Err(ErrorKind::WouldBlock), "{listener:?}");
        }
    }
}

/// Writes through each node, switches over, and restarts all nodes.
async fn use_drill(drill: &mut Cluster) {
    drill.nodes_mut().for_each(Node::spawn);
    let rw = serving(drill).await;
    for node in drill.nodes() {
        append(node).await;
    }
    let other = drill.nodes().find(|node| node.name() != rw.name).unwrap();
    let next = hand_over(&other.client(PATIENCE).await, other.name()).await;
    drill.settled(next.epoch).await;
    drill.nodes_mut().for_each(|node| node.kill());
    drill.nodes_mut().for_each(Node::spawn);
    serving(drill).await;
    assert_entries(drill, 25).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_a_drill_with_its_own_etcd_leaves_the_running_original_alone() {
    let original_etcd = Etcd::start().await;
    let mut original = start_with_reader(&[FLUSHED, ("etcd", original_etcd.endpoint())]).await;
    original.nodes().for_each(Node::pause);
    let mut drill = copy_cluster(&original, copy_all);
    original.nodes().for_each(Node::resume);
    let before = serving(&original).await;

    let drill_etcd = Etcd::start().await;
    let peers = voter_addresses(&drill);
    drill.set_all(&[("peers", &peers)]);
    drill.set_all(&[("etcd", drill_etcd.endpoint())]);
    use_drill(&mut drill).await;

    let after = original.rw.status().await;
    assert_eq!(after.members, before.members);
    assert_eq!(after.replicas.len(), 3);
    drop(drill);
    original.rw.kill();
    // The recorded history has the drill's writes, so this one must stay outside it.
    let (exit, written) =
        cli(&["--nodes", original.ros[0].address(), "--deadline", "60s", "append", "s", "x"]).json().await;
    assert_eq!((exit, &written["seqno"]), (0, &5.into()), "{written}");
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_a_drill_that_keeps_the_originals_etcd_stays_out_of_it_and_says_so() {
    let etcd = Etcd::start().await;
    let mut original = start_with_reader(&[FLUSHED, ("etcd", etcd.endpoint())]).await;
    original.nodes().for_each(Node::pause);
    let mut drill = copy_cluster(&original, copy_all);
    original.nodes().for_each(Node::resume);
    let before = serving(&original).await;

    let peers = voter_addresses(&drill);
    drill.set_all(&[("peers", &peers)]);
    drill.set_all(&[("etcd", etcd.endpoint())]);
    drill.nodes_mut().for_each(Node::spawn);
    for node in drill.nodes() {
        node.logged("the original of this copy uses the same etcd").await;
        assert!(node.status().await.upstream.is_none_or(|link| !link.connected));
    }
    let (_, status) = cli(&["--nodes", &peers, "status"]).json().await;
    assert!(status["problems"].to_string().contains("give it another `etcd`"), "{status}");
    // An operator's promotion would otherwise preempt the original's RW.
    cli(&["--nodes", &peers, "--deadline", "5s", "promote"]).json().await;
    for node in drill.nodes() {
        node.until("it is an RO", |status| status.role == Role::Ro).await;
    }
    let after = serving(&original).await;
    assert_eq!(after.epoch, before.epoch);
    assert_eq!(after.members, before.members);
    assert_eq!(after.replicas.len(), 3);

    original.nodes_mut().for_each(|node| node.kill());
    drill.nodes_mut().for_each(|node| node.kill());
    drill.nodes_mut().for_each(Node::spawn);
    serving(&drill).await;
    assert_entries(&drill, 5).await;
}

async fn drill_with_peers(copy_dir: CopyDir) {
    let mut original = start_with_reader(&[FLUSHED]).await;
    let tripwires = Tripwires::replace(&mut original);
    let mut drill = copy_cluster(&original, copy_dir);
    let peers = voter_addresses(&drill);
    drill.set_all(&[("peers", &peers)]);
    // Without an RW, a node has only its stored list to report.
    drill.ros[0].start().await;
    let client = drill.ros[0].client(PATIENCE).await;
    assert!(client.promote(&Promotion::default()).await.is_err());
    drill.ros[0].kill();
    tripwires.assert_untouched();

    use_drill(&mut drill).await;
    tripwires.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_copies_with_peers_never_connect_to_the_original() {
    drill_with_peers(copy_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_snapshots_with_peers_never_connect_to_the_original() {
    drill_with_peers(snapshot_all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_a_forced_promotion_of_a_lone_copy_never_reaches_the_original() {
    let mut original = start(&[]).await;
    let tripwires = Tripwires::replace(&mut original);
    let mut copies = copy_cluster(&original, copy_all);
    let lone = &mut copies.ros[0];
    lone.start().await;
    lone.logged("set `peers` or `rw`").await;
    let client = lone.client(PATIENCE).await;
    // With `local`, the previous RW must be known to be down.
    let refusal = client.promote(&Promotion::default()).await.unwrap_err().to_string();
    assert!(refusal.contains("--force"), "{refusal}");
    promote(&client, &Promotion { force: true, ..Promotion::default() }).await;
    append(lone).await;
    // The directory no longer looks like a copy, and its list has this node's new address.
    lone.restart().await;
    append(lone).await;
    tripwires.assert_untouched();
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_copies_without_peers_never_connect_to_the_original() {
    let mut original = start_with_reader(&[]).await;
    let tripwires = Tripwires::replace(&mut original);
    let mut drill = copy_cluster(&original, copy_all);
    let rw = drill.rw.address().to_owned();
    drill.ros.iter_mut().for_each(|ro| ro.join(&rw));
    // It could be a moved RW whose members have since promoted another.
    drill.rw.start().await;
    assert_eq!(drill.rw.status().await.role, Role::Ro);
    drill.rw.logged("knows no member's address").await;
    promote(&drill.rw.client(PATIENCE).await, &Promotion::default()).await;
    drill.rw.kill();
    use_drill(&mut drill).await;
    tripwires.assert_untouched();
}

/// Restarts `node` at a new address. Its `peers` spell the others' addresses unlike its member list.
async fn move_with_aliases(node: &mut Node, peers: &str) {
    node.listen_at(&format!("127.0.0.1:{}", free_port()));
    node.set("peers", peers.replace("127.0.0.1", "localhost")).start().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_a_moved_rw_redirects_the_ros_that_it_finds_in_peers() {
    let mut cluster = start(&[FLUSHED]).await;
    let peers = voter_addresses(&cluster);
    cluster.rw.kill();
    move_with_aliases(&mut cluster.rw, &peers).await;
    cluster.rw.logged("this node has a new address").await;
    cluster.settled(Epoch::new(2)).await;
    append(&cluster.ros[0]).await;
    assert_entries(&cluster, 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_a_moved_rw_learns_from_peers_that_it_was_superseded() {
    let mut cluster = start(&[]).await;
    let peers = voter_addresses(&cluster);
    cluster.rw.kill();
    let next = promote(&cluster.ros[0].client(PATIENCE).await, &Promotion::default()).await;
    move_with_aliases(&mut cluster.rw, &peers).await;
    cluster.rw.logged("superseded; starting as an RO").await;
    cluster.settled(next.epoch).await;
    assert_entries(&cluster, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f24_a_restarted_non_voter_learns_the_addresses_again() {
    let mut cluster = start_with_reader(&[FLUSHED]).await;
    let peers = voter_addresses(&cluster);
    let members = serving(&cluster).await.members;
    let reader = &mut cluster.ros[2];
    reader.kill();
    move_with_aliases(reader.unset("rw"), &peers).await;
    reader.until("it has the RW's list", |status| status.members == members).await;
}

/// Stops a cluster with these flags and ROs, and starts copies of its directories under new names and addresses.
async fn move_with_new_names(flags: &[(&'static str, &str)], ros: usize) {
    let mut original = Cluster::start_of_equals(flags, &vec!["tcp"; ros]).await;
    serving(&original).await;
    append_everywhere(&original).await;
    for node in original.nodes_mut().collect::<Vec<_>>().into_iter().rev() {
        node.shut_down().await;
    }
    let mut moved = copy_cluster(&original, copy_all);
    let peers = moved.addresses();
    for node in moved.nodes_mut() {
        let name = format!("{}-new", node.name());
        node.set_flags(flags).set("name", name).set("peers", &peers).spawn();
    }
    let rw = serving(&moved).await;
    assert_eq!(rw.members.nodes.len(), ros + 1);
    assert!(rw.members.nodes.iter().all(|member| member.name.ends_with("-new")), "{rw:?}");
    append(&moved.rw).await;
    assert_entries(&moved, 10).await;
    for node in moved.nodes() {
        assert_eq!(node.status().await.write_losses, [], "{flags:?} {ros}");
    }
}

/// The tables of `headwater-failover` cover the other sizes and quorums.
#[tokio::test(flavor = "multi_thread")]
async fn f3_a_cluster_moves_to_new_names_and_addresses_without_an_operator() {
    for (commit, ros) in [("local", 0), ("local", 2), ("flushed 1", 2)] {
        let etcd = Etcd::start().await;
        let with_etcd = [("commit", commit), ("etcd", etcd.endpoint())];
        tokio::join!(move_with_new_names(&with_etcd[..1], ros), move_with_new_names(&with_etcd, ros));
    }
}

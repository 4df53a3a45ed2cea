use std::time::Duration;

use futures_util::future::join_all;
use headwater_protocol::replication::Member;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, Epoch};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::Client;
use crate::nodes::readers::READS_PER_RO;
use crate::nodes::{Scope, TOPOLOGY_AGE_MAX};
use crate::operation::message::Message;
use crate::scripted::{LONG, Node, Reply, committed, connect, head, ro_of, rw, seqno, shard};

const ROS: usize = 16;
/// The first ROs are voters.
const VOTERS: usize = 2;

struct Cluster {
    rw: Node,
    ros: Vec<Node>,
}

async fn node() -> Node {
    Node::start(rw(&[]), |_, request| {
        Reply::Respond(if request.is_write() { committed(0, 8) } else { head(0, 8) })
    })
    .await
}

impl Cluster {
    async fn start() -> Cluster {
        let cluster = Cluster { rw: node().await, ros: join_all((0..ROS).map(|_| node())).await };
        cluster.rw.set_status(cluster.rw_status(1, &cluster.ros));
        cluster.follow(1, &cluster.rw, &cluster.ros);
        cluster
    }

    fn in_epoch(&self, epoch: u64, mut status: NodeStatus) -> NodeStatus {
        let member = |node: &Node| Member {
            node: Uuid::nil(),
            name: "node".into(),
            address: node.address(),
            counts: true,
        };
        status.members.nodes = self.ros[..VOTERS].iter().chain([&self.rw]).map(member).collect();
        NodeStatus { cluster_id: Some(Uuid::from_u128(1)), epoch: Epoch::new(epoch), ..status }
    }

    fn rw_status(&self, epoch: u64, attached: &[Node]) -> NodeStatus {
        self.in_epoch(epoch, rw(&Vec::from_iter(attached)))
    }

    fn follow(&self, epoch: u64, rw: &Node, ros: &[Node]) {
        let mut status = self.in_epoch(epoch, ro_of(&rw.address()));
        status.upstream.as_mut().unwrap().connected = true;
        ros.iter().for_each(|ro| ro.set_status(status.clone()));
    }

    fn connections(&self) -> usize {
        self.ros.iter().chain([&self.rw]).map(Node::accepted).sum()
    }

    fn serving_ros(&self) -> usize {
        self.ros.iter().filter(|ro| !ro.seen().is_empty()).count()
    }
}

async fn read(client: &Client) {
    client.head(&shard(), Consistency::Strong).await.unwrap();
}

async fn write(client: &Client) {
    client.begin(&shard(), seqno(0), "entry".into()).await.unwrap();
}

#[tokio::test]
async fn a_first_read_needs_three_connections_and_clients_spread_over_all_ros() {
    let cluster = Cluster::start().await;
    for seed in [&cluster.rw, &cluster.ros[0], &cluster.ros[ROS - 1]] {
        for _ in 0..150 {
            let before = cluster.connections();
            read(&connect(&[seed], LONG).await).await;
            // A fourth and a fifth are the voters, if the seed is an RO and a busy machine delays the RW.
            assert!(cluster.connections() - before <= 3 + VOTERS);
        }
    }
    assert!(cluster.connections() <= 3 * 450 + 20, "{}", cluster.connections());
    // Each RO expects 28 reads. The chance that one has none, or more than 70, is below 1 in 10^9.
    let reads = Vec::from_iter(cluster.ros.iter().map(|ro| ro.seen().len()));
    assert!(reads.iter().all(|reads| (1..=70).contains(reads)) && cluster.rw.seen().is_empty(), "{reads:?}");
}

#[tokio::test]
async fn seeds_that_the_rw_lists_are_not_asked() {
    let cluster = Cluster::start().await;
    let seeds = Vec::from_iter(cluster.ros.iter().chain([&cluster.rw]));
    let mut counts = Vec::new();
    for _ in 0..9 {
        let before = cluster.connections();
        read(&connect(&seeds, LONG).await).await;
        counts.push(cluster.connections() - before);
    }
    // A client also asks the other seeds if a busy machine delays the first.
    counts.sort();
    assert_eq!(counts[counts.len() / 2], 3, "{counts:?}");
}

#[tokio::test]
async fn a_client_uses_all_ros_only_while_it_is_busy() {
    let cluster = Cluster::start().await;
    let client = connect(&[&cluster.rw], LONG).await;
    for _ in 0..READS_PER_RO {
        read(&client).await;
    }
    assert_eq!((cluster.serving_ros(), cluster.connections()), (2, 3));
    for _ in 0..ROS * READS_PER_RO {
        read(&client).await;
    }
    assert_eq!((cluster.serving_ros(), cluster.connections()), (ROS, ROS + 1));

    // Two periods pass without a read.
    let nodes = client.nodes();
    for period in 1..=2 {
        nodes.topology.lock().ros.choose(Instant::now() + period * TOPOLOGY_AGE_MAX);
    }
    nodes.survey(Scope::Routing, client.expiry()).await;
    nodes.topology.lock().ros.retire_unused_links(Duration::ZERO);
    let closed = async {
        while cluster.ros.iter().map(Node::open).sum::<usize>() != 2 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(LONG, closed).await.expect("the client closes the connections that it no longer needs");
}

#[tokio::test]
async fn a_failover_costs_no_connection_to_further_non_voters() {
    let cluster = Cluster::start().await;
    let client = connect(&[&cluster.rw], LONG).await;
    // No RO has attached to the new RW yet, and the only seed is gone.
    cluster.ros[0].set_status(cluster.rw_status(2, &[]));
    cluster.rw.stop().await;
    // Otherwise the write could be sent before the client notices the closed connection, with an unknown outcome.
    client.nodes().survey_since(Instant::now(), client.expiry()).await;
    write(&client).await;
    assert!(cluster.ros[0].seen()[0].is_write());
    let connected = cluster.ros[VOTERS..].iter().filter(|ro| ro.accepted() > 0).count();
    assert!(connected <= 2, "{connected}");
}

/// The stale RW still has all non-voters, so no RO that the client reads from need know of the promotion.
#[tokio::test]
async fn a_stale_rw_is_not_trusted_about_voters_that_it_does_not_hear_from() {
    let cluster = Cluster::start().await;
    cluster.ros[0].set_status(cluster.rw_status(2, &[]));
    let mut silent = cluster.rw_status(1, &cluster.ros);
    silent.replicas[0].silent_ms = 1001;
    for stale in [silent, cluster.rw_status(1, &cluster.ros[1..])] {
        cluster.rw.set_status(stale);
        for _ in 0..10 {
            write(&connect(&[&cluster.rw], LONG).await).await;
        }
    }
    assert_eq!((cluster.rw.seen().len(), cluster.ros[0].seen().len()), (0, 20));
}

/// An RW that has just resumed from a pause may list ROs that have left it.
#[tokio::test]
async fn an_rw_is_not_trusted_if_an_ro_has_left_it() {
    let cluster = Cluster::start().await;
    cluster.ros[0].set_status(cluster.rw_status(2, &[]));
    for ro in &cluster.ros[1..] {
        ro.set_status(cluster.in_epoch(1, ro_of(&cluster.rw.address())));
    }
    for _ in 0..10 {
        write(&connect(&[&cluster.rw], LONG).await).await;
    }
    assert_eq!((cluster.rw.seen().len(), cluster.ros[0].seen().len()), (0, 10));
}

#[tokio::test]
async fn a_client_finds_the_only_ro_that_it_can_reach() {
    let mut cluster = Cluster::start().await;
    for ro in cluster.ros.drain(..ROS - 1) {
        ro.stop().await;
    }
    for _ in 0..10 {
        read(&connect(&[&cluster.rw], LONG).await).await;
    }
    assert_eq!((cluster.rw.seen().len(), cluster.ros[0].seen().len()), (0, 10));
}

#[tokio::test]
async fn a_read_tries_the_other_ros_before_the_rw_and_the_status_lists_all() {
    let mut cluster = Cluster::start().await;
    let client = connect(&[&cluster.rw], LONG).await;
    for ro in cluster.ros.extract_if(.., |ro| ro.accepted() > 0).collect::<Vec<_>>() {
        ro.stop().await;
    }
    read(&client).await;
    assert_eq!((cluster.rw.seen().len(), cluster.serving_ros()), (0, 1));
    let statuses = client.status().await;
    assert_eq!(
        (statuses.len(), statuses.iter().filter(|(_, status)| status.is_ok()).count()),
        (ROS + 1, ROS - 1)
    );
}

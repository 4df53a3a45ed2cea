//! Two copies of one data directory in the replication handshake at the same time (F3).

use std::net::TcpStream;
use std::sync::Arc;

use headwater_protocol::Epoch;
use headwater_protocol::formats::Formats;
use headwater_protocol::frame::REPLICATION;
use headwater_protocol::regions::{log, region};
use headwater_protocol::replication::{
    Attach, Hello, ReplicationPosition, ToRo, ToRw, Transport, receive, send,
};
use headwater_protocol::status::NodeStatus;
use headwater_rdma::{Access, Export, Link, Region, tcp};
use headwater_security::{Wire, negotiate_blocking};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, free_port};

/// A scripted RO, halfway through its handshake. All have the same node id.
struct Handshake<'a> {
    rw: &'a Node,
    address: String,
    wire: Wire,
    ring_bytes: u64,
}

impl Handshake<'_> {
    async fn begin(rw: &Node) -> Handshake<'_> {
        let address = format!("127.0.0.1:{}", free_port());
        let hello = Hello {
            node: "11111111-1111-4111-8111-111111111111".parse().unwrap(),
            name: "copy".into(),
            address: address.clone(),
            cluster: rw.status().await.cluster,
            cluster_id: None,
            keeps_log: true,
            pledged: Epoch::NONE,
            formats: Formats::own("11111111-1111-4111-8111-111111111111".parse().unwrap()),
        };
        let mut wire = dial(rw, &ToRw::Hello(hello));
        let ToRo::Welcome(welcome) = receive(&mut wire).unwrap() else { panic!("no welcome") };
        Handshake { rw, address, wire, ring_bytes: welcome.ring_bytes }
    }

    fn finish(mut self) -> Arc<dyn Link> {
        let attach = Attach {
            stand: ReplicationPosition::default(),
            transport: Transport::Tcp,
            why: String::new(),
            last_write: None,
            link: None,
        };
        send(&mut self.wire, &ToRw::Attach(attach)).unwrap();
        let ToRo::Attached { token, .. } = receive(&mut self.wire).unwrap() else { panic!("not attached") };
        let ring = Region::create("ring", log::RING + (self.ring_bytes / 8) as usize).unwrap();
        let exports = vec![Export { id: region::LOG, region: ring, access: Access::Write }];
        tcp::link(dial(self.rw, &ToRw::Join { token }), self.wire, exports, PATIENCE).unwrap()
    }
}

fn dial(rw: &Node, first: &ToRw) -> Wire {
    let stream = TcpStream::connect(rw.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut wire = negotiate_blocking(stream, rw.address(), REPLICATION, &rw.identity()).unwrap();
    send(&mut wire, first).unwrap();
    wire
}

fn listed_copies(rw: &NodeStatus) -> Vec<&str> {
    rw.members.others(rw.node, &rw.address).map(|member| &*member.address).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn f3_the_copy_that_attaches_first_is_the_member() {
    // The scripted ROs send no heartbeats, which a long lease tolerates.
    let cluster = Cluster::start(&[("lease", "60s")], &[]).await;
    let rw = &cluster.rw;
    let (first, second) = (Handshake::begin(rw).await, Handshake::begin(rw).await);
    assert_eq!(listed_copies(&rw.status().await), [&second.address]);

    let winner = first.address.clone();
    let _link = first.finish();
    rw.until("the list names the attached copy", |rw| listed_copies(rw) == [&winner]).await;

    let _rejected = second.finish();
    rw.logged("is already attached").await;
    let status = rw.status().await;
    assert_eq!(listed_copies(&status), [&winner]);
    assert_eq!(Vec::from_iter(status.replicas.iter().map(|ro| &ro.address)), [&winner]);
}

use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::Consistency;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::NodeStatus;

use super::*;
use crate::nodes::Nodes;
use crate::scripted::{
    LONG, Listener, Node, Reply, committed, connect, entry, head, ro, ro_of, rw, seqno, shard,
};
use crate::timing::expiry;
use crate::{Client, Identity, Options, ReadFrom, operation};

/// `status` with this cluster id, or without one if `cluster` is 0.
fn of(cluster: u128, status: NodeStatus) -> NodeStatus {
    NodeStatus { cluster_id: (cluster != 0).then(|| Uuid::from_u128(cluster)), ..status }
}

/// Each node is its address, its cluster and an address that it lists. The first `seeds` nodes are seeds.
fn chosen(seeds: usize, nodes: &[(&str, u128, &str)]) -> Result<Option<u128>, ClientError> {
    let reports: Vec<NodeStatus> = nodes.iter().map(|node| of(node.1, ro_of(node.2))).collect();
    let responders = reports.iter().enumerate().map(|(at, report)| Responder {
        address: nodes[at].0,
        is_seed: at < seeds,
        report,
    });
    Ok(choose(&responders.collect::<Vec<_>>())?.map(|id| id.as_u128()))
}

#[test]
fn a_cluster_is_pinned_only_if_the_seeds_are_unambiguous() {
    let stray_first = [("a", 9, ""), ("b", 1, "c"), ("c", 1, "a")];
    assert_eq!(chosen(3, &stray_first), Ok(Some(1)));
    assert_eq!(chosen(2, &stray_first), Ok(Some(1)), "discovered nodes count");
    assert_eq!(chosen(3, &[("a", 1, ""), ("b", 9, ""), ("c", 1, "a")]), Ok(Some(1)));
    assert_eq!(chosen(1, &[("a", 1, "b"), ("b", 9, "c"), ("c", 9, "a")]), Ok(Some(1)), "the only named one");
    assert_eq!(chosen(1, &[("a", 0, "b")]), Ok(None));
    assert_eq!(chosen(1, &[("a", 0, "b"), ("b", 1, "")]), Ok(Some(1)));

    let tie = [("a", 9, ""), ("b", 1, "a")];
    let larger_but_unrelated = [("a", 9, ""), ("b", 1, "c"), ("c", 1, "b")];
    let joining_another = [("a", 9, ""), ("c", 0, "b"), ("b", 1, "")];
    for nodes in [&tie[..], &larger_but_unrelated, &joining_another] {
        let error = chosen(2, nodes).unwrap_err().to_string();
        assert!(error.contains("a (cluster id") && error.contains("b (cluster id"), "{error}");
    }
}

#[tokio::test]
async fn a_client_that_has_not_surveyed_does_not_read_from_a_stray_node() {
    let stray = Node::start(of(9, rw(&[])), |_, _| Reply::Respond(head(9, 8))).await;
    let replica = Node::start(of(1, ro()), |_, _| Reply::Respond(head(1, 8))).await;
    let primary = Node::start(of(1, rw(&[&stray, &replica])), |_, _| Reply::Respond(head(1, 8))).await;
    let nodes = vec![stray.address(), primary.address()];
    let client =
        Client::of(Options { nodes, deadline: LONG, read_from: ReadFrom::Named, ..Options::default() });
    for _ in 0..4 {
        assert_eq!(client.head(&shard(), Consistency::Strong).await.unwrap().entry, Some(entry(1)));
    }
    assert_eq!(stray.seen(), []);
    assert!(matches!(client.status().await[0].1, Err(ClientError::OtherCluster { .. })));
}

#[tokio::test]
async fn a_redirect_to_another_cluster_is_not_followed() {
    let foreign = Node::start(of(9, rw(&[])), |_, _| Reply::Respond(committed(0, 72))).await;
    let redirect = Response::Error(Error::NotWritable { rw: foreign.address() });
    let reply =
        move |nth, _: &Request| Reply::Respond(if nth == 0 { redirect.clone() } else { committed(0, 8) });
    let primary = Node::start(of(1, rw(&[])), reply).await;
    let client = connect(&[&primary], LONG).await;
    assert_eq!(client.begin(&shard(), seqno(0), Bytes::new()).await, Ok(Lsn::new(8)));
    assert_eq!(foreign.seen(), []);
}

#[tokio::test]
async fn a_node_without_a_cluster_id_is_checked_again_when_it_has_one() {
    for joins in [1, 9] {
        let cluster = Arc::new(Mutex::new(0));
        let reported = cluster.clone();
        let joining = Listener::with_handshake(move |mut peer| {
            let reported = reported.clone();
            async move {
                while let Some(frame) = peer.next().await {
                    let status = serde_json::to_vec(&of(*reported.lock(), ro())).unwrap();
                    let response = if frame.request == Request::Status {
                        Response::Status(status.into())
                    } else {
                        head(1, 8)
                    };
                    peer.respond(frame.id, &response).await;
                }
            }
        })
        .await;
        let nodes = Arc::new(Nodes::new(
            std::slice::from_ref(&joining.address),
            &Identity::default(),
            Default::default(),
        ));
        let read = async || {
            nodes.seeds[0]
                .perform(&nodes, operation::head(&shard(), Consistency::Eventual), None, expiry(LONG))
                .await
        };
        read().await.expect("no cluster is pinned");
        nodes.pin.id.set(Uuid::from_u128(1)).unwrap();
        assert!(matches!(read().await, Err(ClientError::Refused(Error::ReplicaBehind { .. }))));
        *cluster.lock() = joins;
        let result = read().await;
        assert!(
            matches!((joins, &result), (1, Ok(_)) | (9, Err(ClientError::OtherCluster { .. }))),
            "{result:?}"
        );
    }
}

/// A node at its connection limit refuses the status request of anyone but an admin.
#[tokio::test]
async fn a_node_at_its_connection_limit_is_overloaded_and_has_not_failed() {
    let refusal = || Error::Overloaded("the node has too many connections".into());
    let full = Listener::with_handshake(move |mut peer| async move {
        let id = peer.next().await.unwrap().id;
        peer.respond(id, &Response::Error(refusal())).await;
    })
    .await;
    let nodes =
        Arc::new(Nodes::new(std::slice::from_ref(&full.address), &Identity::default(), Default::default()));
    let result = nodes.seeds[0]
        .perform(&nodes, operation::truncate(&shard(), seqno(1), None), None, expiry(LONG))
        .await;
    assert_eq!(result, Err(refusal().into()));
    assert!(!nodes.seeds[0].has_failed());
}

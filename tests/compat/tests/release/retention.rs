//! The frames and the stored form of retention policies, and data from before their shard was reserved.
//!
//! `retention.tar.gz` has `expected.json` and three killed RWs. In each, release f1d3f16 wrote the entries 0 to 4, of 2 bytes
//! each, to [`SHARDS`]. In `entry`, a client then wrote policies that keep only heads to `@pg/.retention`. In `tombstone`, it
//! also deleted that shard. `policies` was upgraded instead, and has the entries 5 and 6 and policies that were never enforced.

use std::time::Duration;

use headwater_client::{Client, CommitMode, Consistency, Lsn, RetentionPolicy};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_protocol::Served;
use headwater_protocol::request::Request;
use headwater_protocol::response::{Reflects, Response};
use headwater_tests::kit::{NodeExt, seqno, shard};

use crate::client_protocol_2::{assert_request, assert_response};
use crate::stored_data::node;
use crate::support::{read_json, unpack};

const SHARDS: [&str; 4] = ["age", "bytes", "count", "exempt"];
const POLICIES: &str = "@pg/.retention";

#[test]
fn frames() {
    const FILE: &str = "client-frames-3.txt";
    let (keep_all, mode, lsn) = (RetentionPolicy::new(""), Some(CommitMode::Flushed(2)), Lsn::new(64));
    let limits = RetentionPolicy::new("p")
        .with_max_entries(3)
        .with_max_bytes(4)
        .with_max_age(Duration::from_millis(5));
    for (name, request) in [
        ("set-retention", Request::SetRetention { policy: limits.clone().into(), mode }),
        ("keep-all", Request::SetRetention { policy: keep_all.clone().into(), mode: None }),
        ("remove-retention", Request::RemoveRetention { prefix: "p".into(), mode }),
        ("retention", Request::Retention { consistency: Consistency::AtLeast(lsn) }),
    ] {
        assert_request(FILE, name, request);
    }
    let reflects = Reflects { lsn, served: Served::Page };
    assert_response(FILE, "retention", Response::Retention { policies: vec![keep_all, limits], reflects });
}

/// The lowest seqnos of [`SHARDS`], after a complete pass.
async fn enforced(node: &Node, client: &Client) -> Vec<u64> {
    node.until("a pass ends", |report| report.retention.as_ref().is_some_and(|status| status.passes > 0))
        .await;
    let bounds = client.bounds(&SHARDS.map(shard), Consistency::Strong).await.unwrap();
    bounds.shards.into_iter().map(|shard| shard.unwrap().lo.get()).collect()
}

#[tokio::test]
async fn stored_policies_are_enforced_and_keep_their_encoding() {
    let dir = unpack("retention.tar.gz");
    let mut node = node(dir.path(), "policies");
    node.set("retention-every", "10ms").start().await;
    let client = node.client(PATIENCE).await;
    // The node has no other member to check its clock against, and has been down since the data was written.
    node.until("entries expire by running time", |report| {
        report.retention.as_ref().is_some_and(|status| status.removed_entries == 15)
    })
    .await;
    assert_eq!(enforced(&node, &client).await, [6, 5, 4, 0]);
    assert!(client.confirm_clock().await.unwrap().was_waiting);
    let passes = node.status().await.retention.unwrap().passes;
    node.until("two more passes", |report| report.retention.as_ref().unwrap().passes > passes + 2).await;
    assert_eq!(enforced(&node, &client).await, [6, 5, 4, 0]);

    assert!(client.remove_retention("bytes").await.unwrap());
    assert!(client.set_retention(&RetentionPolicy::new("bytes").with_max_bytes(4)).await.unwrap());
    let head = client.head(&shard(POLICIES), Consistency::Strong).await.unwrap().entry.unwrap();
    assert_eq!(head.data, read_json(dir.path().join("expected.json"))["policies"].as_str().unwrap());
}

#[tokio::test]
async fn what_a_client_of_a_release_wrote_to_the_reserved_shard_is_ignored() {
    let (dir, policy) = (unpack("retention.tar.gz"), RetentionPolicy::new("count").with_max_entries(3));
    for name in ["entry", "tombstone"] {
        let mut node = node(dir.path(), name);
        node.set("retention-every", "10ms").start().await;
        let client = node.client(PATIENCE).await;
        let stored =
            client.bounds(&[shard(POLICIES)], Consistency::Strong).await.unwrap().shards.remove(0).unwrap();
        assert_eq!((stored.head, stored.deleted), (seqno(1), name == "tombstone"));
        if !stored.deleted {
            // The shard now has a change in format 3, but its head has no LSN.
            client.truncate(&shard(POLICIES), stored.head).await.unwrap();
        }
        node.restart().await;

        let client = node.client(PATIENCE).await;
        assert_eq!(client.retention(Consistency::Strong).await.unwrap().policies, [], "{name}");
        assert!(client.set_retention(&policy).await.unwrap(), "{name}");
        assert_eq!(enforced(&node, &client).await, [0, 0, 2, 0], "{name}");
    }
}

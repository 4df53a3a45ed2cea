//! The Kubernetes manifest's resources, monitoring and rolling updates.

use std::collections::BTreeSet;

use headwater_protocol::Epoch;
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::{NodeExt, until_new_rw};

use super::shipped::{KUBERNETES, value};
use crate::fixtures::failover::append;

const POD_MONITOR: &str = include_str!("../../../../deploy/kubernetes-monitoring/podmonitor.yaml");

#[test]
fn no_pod_can_exceed_its_memory_request() {
    let [_, nodes, readers, etcd] = Vec::from_iter(KUBERNETES.split("kind: StatefulSet")).try_into().unwrap();
    for set in [nodes, readers, etcd] {
        let memory = |key| value(set, key).split_once("memory: ").unwrap().1;
        assert_eq!(memory("requests"), memory("limits"));
    }
}

/// `scripts/test-deploy kubernetes` checks the first two with an API server.
#[test]
fn the_pods_are_restricted_and_the_readers_keep_their_number() {
    let [_, nodes, readers, etcd] = Vec::from_iter(KUBERNETES.split("kind: StatefulSet")).try_into().unwrap();
    for set in [nodes, readers, etcd] {
        assert_eq!(value(set, "seccompProfile"), "{type: RuntimeDefault}");
    }
    assert!(!readers.contains("  replicas:"));
    // A reader needs the archive too, for offloaded history files.
    for set in [nodes, readers] {
        assert_eq!(value(set, "- secretRef"), "{name: headwater-archive, optional: true}");
    }
}

#[test]
fn the_nodes_are_scraped_only_with_credentials() {
    assert!(!KUBERNETES.contains("prometheus.io/scrape"));
    assert!(POD_MONITOR.contains("basicAuth:"));
    let (_, pod) = KUBERNETES.split_once("template:").unwrap();
    assert_eq!(value(POD_MONITOR, "matchLabels"), value(pod, "labels"));
    assert_eq!(format!("{{{}: headwater}}", value(POD_MONITOR, "jobLabel")), value(pod, "labels"));
    assert!(pod.contains(&format!("{{name: {}, containerPort: 7800}}", value(POD_MONITOR, "- port"))));
}

/// Restarts each node under another name for its address, in a StatefulSet's order. It must remain the same member.
pub(super) async fn roll_out_new_names(cluster: &mut Cluster) {
    let mut expected = BTreeSet::new();
    for pod in (0..3).rev() {
        let node = if pod == 0 { &mut cluster.rw } else { &mut cluster.ros[pod - 1] };
        let address = node.address().replace("127.0.0.1", "localhost");
        expected.insert((node.status().await.node, address.clone(), true));
        node.shut_down().await;
        node.set("advertise", address).start().await;
        until_new_rw(&Vec::from_iter(cluster.nodes()), Epoch::NONE).await;
    }
    for node in cluster.nodes() {
        node.until("the members have their new names", |status| {
            expected == status.members.nodes.iter().map(|m| (m.node, m.address.clone(), m.counts)).collect()
        })
        .await;
    }
    append(&cluster.client().await, "renamed").await;
}

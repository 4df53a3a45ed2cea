//! Steps and checks for the [clusters](crate::stored_cluster) that be823bd and 1cc7b16e wrote.
//!
//! Most entries are in history files, and `ro2` has the stubs of offloaded ones. `expected.json` also has a feed position
//! with the changes after it, and retention policies. No policy limits the age of entries, so none ever expires.

use std::path::Path;

use headwater_harness::cluster::Node;
use serde_json::json;

use crate::feed::{assert_matches, feed};
use crate::stored_cluster::{self, assert_tombstones, expected};
use crate::stored_format_3::json;

pub(crate) fn node(dir: &Path, name: &str) -> Node {
    let mut node = stored_cluster::node(dir, name);
    node.set("evict-above", expected(dir, "settings")["evict_above"].as_str().unwrap());
    if let Some(limit) = expected(dir, "node_settings")[name]["offload_above"].as_str() {
        node.set("offload-above", limit).set("archive", dir.join("archive").display());
    }
    node
}

/// Checks what an export lacks: tombstones, policies, and each entry's LSN, step and time.
pub(crate) fn assert_metadata(dir: &Path, node: &Node) {
    assert_tombstones(dir, node);
    let policies = [json(dir, node, "retention list"), expected(dir, "retention")];
    let [found, stored] = policies.each_ref().map(|list| list["policies"].as_array().unwrap());
    assert_matches(found, stored, "retention");
    for (shard, stored) in expected(dir, "shards").as_object().unwrap() {
        let scan = json(dir, node, &format!("scan {shard} --limit 1000"));
        assert_matches(scan["entries"].as_array().unwrap(), stored.as_array().unwrap(), shard);
    }
}

pub(crate) fn assert_feed_resumes(dir: &Path, node: &Node) {
    let stored = expected(dir, "feed");
    let [prefix, after] = ["prefix", "after"].map(|key| stored[key].as_str().unwrap());
    let (changes, report) = feed(dir, node.address(), &format!("{prefix} --after {after}"));
    assert!(report.is_null(), "{}: {report}", node.name());
    let found = changes.iter().map(|change| json!([change["shard"], change["seqno"], change["lsn"]]));
    assert_eq!(json!(Vec::from_iter(found)), stored["changes"], "{}", node.name());
}

/// The node has read its history files, and only `ro2` has read them from the archive.
pub(crate) async fn assert_history_was_read(node: &Node) {
    let history = node.report().await.history.unwrap();
    assert!(history.read_bytes > 0 && history.corrupt_files == 0, "{}: {history:?}", node.name());
    assert_eq!(history.fetched_bytes > 0, node.name() == "ro2", "{}: {history:?}", node.name());
}

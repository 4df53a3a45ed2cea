//! Checks for the stored clusters of log format 3 and later.
//!
//! Most entries are in history files, and `ro2` has the stubs of offloaded ones. `expected.json` also has a feed position
//! with the changes after it, and retention policies. No policy limits the age of entries, so none ever expires.

use std::path::Path;

use headwater_harness::cluster::Node;
use serde_json::json;

use super::steps::expected;
use crate::feed::{assert_matches, feed};
use crate::support::json;

/// Checks what an export lacks: policies, and each entry's LSN, step and time.
pub(super) fn assert_metadata(dir: &Path, node: &Node) {
    let policies = [json(dir, node, "retention list"), expected(dir, "retention")];
    let [found, stored] = policies.each_ref().map(|list| list["policies"].as_array().unwrap());
    assert_matches(found, stored, "retention");
    for (shard, stored) in expected(dir, "shards").as_object().unwrap() {
        let scan = json(dir, node, &format!("scan {shard} --limit 1000"));
        assert_matches(scan["entries"].as_array().unwrap(), stored.as_array().unwrap(), shard);
    }
}

pub(super) fn assert_feed_resumes(dir: &Path, node: &Node) {
    let stored = expected(dir, "feed");
    let [prefix, after] = ["prefix", "after"].map(|key| stored[key].as_str().unwrap());
    let (changes, report) = feed(dir, node.address(), &format!("{prefix} --after {after}"));
    assert!(report.is_null(), "{}: {report}", node.name());
    let found = changes.iter().map(|change| json!([change["shard"], change["seqno"], change["lsn"]]));
    assert_eq!(json!(Vec::from_iter(found)), stored["changes"], "{}", node.name());
}

/// The node has read its history files, and only `ro2` has read them from the archive.
pub(super) async fn assert_history_was_read(node: &Node) {
    let history = node.status().await.history.unwrap();
    assert!(history.read_bytes > 0 && history.corrupt_files == 0, "{}: {history:?}", node.name());
    assert_eq!(history.fetched_bytes > 0, node.name() == "ro2", "{}: {history:?}", node.name());
}

//! Checks for the stored cluster of log format 4.
//!
//! It also has the non-voter `reader`, an erasure, a write with a request id, and 3,000 shards under `idle/` that exceed
//! the memory quota. The name `tmp/1` was reused after its tombstone had expired. The Python package's
//! `test_released_view.py` opens `view.db`.

use std::path::Path;

use headwater_client::Lsn;
use headwater_harness::cluster::{Node, eventually};
use headwater_tests::kit::Process;
use serde_json::json;

use super::steps::expected;
use crate::support::{cli, json};

/// The LSN of the erasure, which also ends the name of each node's history files.
const ERASURE: Lsn = Lsn::new(244_216);

pub(super) async fn assert_idle_shards_and_removals(node: &Node) {
    let report = node
        .until("shards are idle", |report| {
            report.history.as_ref().is_some_and(|history| history.idle_shards > 0)
        })
        .await;
    assert_eq!(report.erasure.map(|erasure| erasure.lsn), Some(ERASURE), "{}", node.name());
    assert!(report.expired_deletion.is_some_and(|lsn| lsn < ERASURE), "{}", node.name());
}

pub(super) fn assert_request_is_remembered(dir: &Path, rw: &Node) {
    let request = expected(dir, "request");
    let append = format!(
        "append {} --request-id {}",
        request["shard"].as_str().unwrap(),
        request["id"].as_str().unwrap()
    );
    let repeated = json(dir, rw, &format!("{append} {}", request["data"].as_str().unwrap()));
    assert_eq!((&repeated["seqno"], &repeated["lsn"]), (&json!(0), &request["lsn"]), "{repeated}");
    let refused =
        Process::spawn(&mut cli(dir, rw.address(), &format!("{append} other"))).json_line().unwrap();
    assert_eq!(refused["error"]["reason"], "request-id-reused", "{refused}");
}

/// `kept/1` has the entries 280 to 299, and may have no more than those 20.
pub(super) async fn assert_retention_continues(dir: &Path, rw: &Node) {
    json(dir, rw, "cas kept/1 --expected 299 next");
    eventually("retention removes the oldest entry", async || {
        (json(dir, rw, "scan kept/1 --limit 1")["entries"][0]["seqno"] == 281).then_some(())
    })
    .await;
}

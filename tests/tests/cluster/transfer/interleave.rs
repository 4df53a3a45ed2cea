//! Runs an export, directly or through a relay, and checks what it restores.

use std::collections::BTreeMap;

use headwater_client::{Entry, ShardName};
use headwater_protocol::request::Request;
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::{Action, cli_at, files_under, interleave};
use serde_json::Value;
use tempfile::TempDir;

use super::{LARGE_RECORDS, contents, succeed};

/// An export that exited with 0.
pub(super) struct Export {
    dir: TempDir,
    pub(super) report: Value,
    pub(super) stderr: String,
}

impl Export {
    pub(super) async fn run(node: &str, args: &str) -> Export {
        let dir = tempfile::tempdir().unwrap();
        let output = cli_at(node, args).with_json().dir(&dir).run().await.expect_code(0);
        Export { dir, report: output.json(), stderr: output.stderr }
    }

    /// Exports all shards through [`interleave`].
    pub(super) async fn interleaved(node: &str, before: impl AsyncFnMut(Request) -> Action) -> Export {
        interleave(node, async |relay| Export::run(relay, "export .").await, before).await
    }

    /// What an import restores. Checks the report's totals, and that no other files are left.
    pub(super) async fn contents(&self) -> BTreeMap<ShardName, Vec<Entry>> {
        let target = Cluster::start(LARGE_RECORDS, &[]).await;
        let report = succeed(&target, self.dir.path(), &["import", "."]);
        assert!(report["verified"] == true && report["ignored"] == 0, "{report}");
        let contents = contents(&target).await;
        let sizes = Vec::from_iter(contents.values().flatten().map(|entry| entry.data.len()));
        assert_eq!(self.report["entries"], sizes.len());
        assert_eq!(self.report["bytes"], sizes.iter().sum::<usize>());
        assert_eq!(files_under(self.dir.path()).len(), sizes.len() + 1);
        contents
    }
}

/// The shard and the first seqno, if the request is a scan.
pub(super) fn scanned(request: &Request) -> Option<(&str, u64)> {
    match request {
        Request::Scan { shard, from, .. } => Some((shard.as_str(), from.get())),
        _ => None,
    }
}

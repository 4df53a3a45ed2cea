//! Opens, resumes and restores the clusters that release db3af3b2 wrote.
//!
//! Each fixture has a cluster (`rw`, `ro1`, `ro2`) that was killed after a switchover to `ro1`, and its `archive`.
//! `expected.json` lists the settings, every entry with its metadata, the deleted shards, and a write with a request id.
//!
//! | Fixture | Cluster |
//! | --- | --- |
//! | `format-4-defaults.tar.gz` | A new one that never chose a commit mode. It has a `secret` and a `users.toml` |
//! | `format-4-from-1.tar.gz` | That of `format-1.tar.gz` after `upgrade-format`, with elections, a retention policy and a feed position. Its history files have entries with and without an LSN |

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use headwater_client::Promotion;
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_harness::promotion::promote;
use headwater_protocol::status::Role;
use headwater_tests::kit::NodeExt;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::feed::assert_matches;
use crate::stored_cluster::steps::{assert_archive_continues, expected, restore};
use crate::stored_cluster::until_rw;
use crate::stored_data::{self, NODES, file_names, readdress};
use crate::support::{cli, succeed, unpack};

const DEFAULTS: &str = "format-4-defaults.tar.gz";
const FROM_FORMAT_1: &str = "format-4-from-1.tar.gz";

struct Stored {
    dir: TempDir,
}

impl Stored {
    fn unpack(fixture: &str) -> Stored {
        let stored = Stored { dir: unpack(fixture) };
        for (user, secret) in stored.expected("secrets").as_object().into_iter().flatten() {
            fs::write(stored.dir().join(format!("{user}.secret")), secret.as_str().unwrap()).unwrap();
        }
        stored
    }

    fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn expected(&self, key: &str) -> Value {
        expected(self.dir(), key)
    }

    /// A node with the release's sizes and credentials, but without an archive from which it could recover.
    fn node(&self, name: &str) -> Node {
        let mut node = stored_data::node(self.dir(), name);
        let settings = self.expected("settings");
        for flag in ["secret-file", "users"] {
            if let Some(file) = settings[flag.replace('-', "_")].as_str() {
                node.set(flag, self.dir().join(file).display());
            }
        }
        if let Some(bytes) = settings["evict_above"].as_str() {
            node.set("evict-above", bytes);
        }
        node
    }

    /// Runs a command as this user, if the cluster has users. Returns its JSON values.
    fn run_as(&self, user: &str, node: &Node, args: &str) -> Vec<Value> {
        let has_users = !self.expected("secrets").is_null();
        let login =
            if has_users { format!("--user {user} --secret-file {user}.secret") } else { String::new() };
        let output = succeed(&mut cli(self.dir(), node.address(), &format!("{login} {args}")));
        serde_json::Deserializer::from_slice(&output).into_iter().map(Result::unwrap).collect()
    }

    fn run(&self, node: &Node, args: &str) -> Value {
        self.run_as("ops", node, args).remove(0)
    }

    /// The node has every entry, tombstone and policy, and has quarantined no file.
    fn assert_whole(&self, node: &Node) {
        let shards = self.expected("shards");
        let shards = shards.as_object().unwrap();
        for (shard, entries) in shards {
            let scan = self.run(node, &format!("scan {shard} --limit 1000"));
            let context = format!("{shard} on {}", node.name());
            assert_matches(scan["entries"].as_array().unwrap(), entries.as_array().unwrap(), &context);
            // An entry of format 1 must not gain metadata.
            let with_lsn =
                |entries: &Value| entries.as_array().unwrap().iter().filter(|e| e["lsn"].is_u64()).count();
            assert_eq!(with_lsn(&scan["entries"]), with_lsn(entries), "{context}");
        }

        let listing = self.run(node, "shards --deleted");
        let names = |deleted: bool| {
            let listed =
                listing["details"].as_array().unwrap().iter().filter(|shard| shard["deleted"] == deleted);
            let names = listed.map(|shard| shard["shard"].as_str().unwrap());
            Vec::from_iter(names.filter(|name| !name.starts_with("@pg/.")))
        };
        assert_eq!(names(false), Vec::from_iter(shards.keys()), "{}", node.name());
        assert_eq!(json!(names(true)), self.expected("deleted"), "{}", node.name());

        let policies = self.expected("policies");
        let policies = policies.as_array().map_or(&[][..], Vec::as_slice);
        assert_matches(
            self.run(node, "retention list")["policies"].as_array().unwrap(),
            policies,
            "retention",
        );

        let files = file_names(&node.data_dir());
        assert!(!files.iter().any(|name| name.contains("damaged") || name.contains("diverged")), "{files:?}");
    }

    fn assert_request_is_remembered(&self, rw: &Node) {
        let request = self.expected("request");
        let [shard, data, id] = ["shard", "data", "id"].map(|key| request[key].as_str().unwrap());
        let user = request["user"].as_str().unwrap_or_default();
        let repeated = self.run_as(user, rw, &format!("append {shard} {data} --request-id {id}"));
        assert_eq!(repeated[0]["lsn"], request["lsn"], "{repeated:?}");
    }

    /// A restored cluster refuses earlier positions, so this applies only to the original directories.
    fn assert_feed_resumes(&self, node: &Node) {
        let feed = self.expected("feed");
        let Some(position) = feed["after"].as_str() else { return };
        let changes = self.run_as("ops", node, &format!("feed --after {position}"));
        assert_matches(&changes, feed["changes"].as_array().unwrap(), node.name());
    }
}

/// Follows the runbook for a lost quorum. The two replacements are empty, so all data comes from this directory.
async fn open_alone(fixture: &str, name: &str) {
    let stored = Stored::unpack(fixture);
    let mut node = stored.node(name);
    let lost = NODES.into_iter().filter(|member| *member != name);
    let mut replacements =
        BTreeMap::from_iter(lost.map(|member| (member, stored.node(&format!("ro-for-{member}")))));
    readdress(&node, |member| replacements.get(member).unwrap_or(&node).address().into());
    node.start().await;
    // A directory that is not known to be a copy can resume in the commit mode `local`.
    if node.status().await.role == Role::Ro {
        promote(&node.client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
    }
    for replacement in replacements.values_mut() {
        replacement.set("rw", node.address()).start().await;
    }
    stored.assert_whole(&node);
    stored.assert_feed_resumes(&node);
    stored.assert_request_is_remembered(&node);
}

/// No setting names a commit mode. Returns the mode that the cluster reports.
async fn resume(fixture: &str) -> Value {
    let stored = Stored::unpack(fixture);
    let mut nodes = NODES.map(|name| stored.node(name));
    for node in &nodes {
        readdress(node, |member| nodes.iter().find(|node| node.name() == member).unwrap().address().into());
    }
    for node in &mut nodes {
        node.set("archive", stored.dir().join("archive").display()).set("archive-every", "100ms");
        node.start().await;
    }
    let rw = until_rw(&nodes).await;
    for node in &nodes {
        stored.assert_whole(node);
        stored.assert_feed_resumes(node);
    }
    stored.assert_request_is_remembered(rw);
    assert_eq!(stored.run_as("ann", rw, "append orders/new next")[0]["seqno"], 0);
    assert_archive_continues(stored.dir(), rw).await;
    stored.run(rw, "commit-mode")["commit"].take()
}

async fn restore_archive(fixture: &str) {
    let stored = Stored::unpack(fixture);
    for name in restore(stored.dir(), "--commit-mode local") {
        let mut node = stored.node(name);
        node.start().await;
        stored.assert_whole(&node);
        stored.assert_request_is_remembered(&node);
        node.shut_down().await;
    }
}

#[tokio::test]
async fn each_data_directory_opens_alone() {
    for fixture in [DEFAULTS, FROM_FORMAT_1] {
        for name in NODES {
            open_alone(fixture, name).await;
        }
    }
}

#[tokio::test]
async fn the_cluster_with_default_settings_resumes_with_its_users_and_waits_for_an_ro() {
    assert_eq!(resume(DEFAULTS).await, "flushed 1");
}

#[tokio::test]
async fn the_upgraded_cluster_resumes_in_its_commit_mode() {
    assert_eq!(resume(FROM_FORMAT_1).await, "flushed 1");
}

#[tokio::test]
async fn the_archives_restore_with_and_without_their_checkpoints() {
    for fixture in [DEFAULTS, FROM_FORMAT_1] {
        restore_archive(fixture).await;
    }
}

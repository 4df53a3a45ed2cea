//! Opens, resumes, restores and imports the cluster that each release since f1d3f16 wrote.
//!
//! Each fixture has a cluster (`rw`, `ro1`, `ro2`) that was killed after a switchover to `ro1`, its `archive` and an
//! `export`. It holds atomic commits, tombstones, a producer and SQL tables. `expected.json` lists the settings, the
//! entries, the deleted shards, and SQL queries with their rows.

mod format_3;
mod format_4;
pub(crate) mod steps;

use std::path::Path;

use headwater_harness::cluster::{Node, eventually};
use headwater_protocol::status::Role;
use headwater_tests::kit::NodeExt;
use headwater_tests::kit::flags::PG_LISTEN;

use self::steps::{
    assert_archive_continues, assert_contents, assert_producer_continues, assert_tombstones, expected,
    import, restore, start_alone, start_cluster,
};
use crate::stored_data::{self, NODES, assert_shards};
use crate::support::{json, unpack};

struct Release {
    fixture: &'static str,
    format: u32,
    /// The data directories, the voters first.
    nodes: &'static [&'static str],
    /// Whether `expected.json` has the shard.
    is_listed: fn(&str) -> bool,
}

/// Declares a module of tests for each release.
macro_rules! releases {
    ($($name:ident: $release:expr;)*) => {$(
        mod $name {
            use super::*;

            const RELEASE: Release = $release;

            #[tokio::test]
            async fn each_data_directory_opens_alone() {
                for name in RELEASE.nodes {
                    RELEASE.open_alone(name).await;
                }
            }

            #[tokio::test]
            async fn the_cluster_resumes_and_accepts_writes() {
                RELEASE.resume().await;
            }

            #[tokio::test]
            async fn the_archive_verifies_and_restores_with_and_without_its_checkpoints() {
                RELEASE.restore().await;
            }

            #[tokio::test]
            async fn the_export_imports() {
                RELEASE.import().await;
            }
        }
    )*};
}

releases! {
    release_f1d3f16: Release {
        fixture: "format-2-f1d3f16.tar.gz",
        format: 2,
        nodes: &NODES,
        is_listed: |shard| !shard.starts_with("@pg/"),
    };
    release_be823bd: Release {
        fixture: "format-3-be823bd.tar.gz",
        format: 3,
        nodes: &NODES,
        is_listed: |shard| !shard.starts_with("@pg/") && shard != "billing",
    };
    release_1cc7b16e: Release {
        fixture: "format-4-1cc7b16e.tar.gz",
        format: 4,
        nodes: &["rw", "ro1", "ro2", "reader"],
        is_listed: |shard| match shard.strip_prefix("idle/") {
            Some(number) => number.parse::<u32>().unwrap() % 300 == 0,
            None => !shard.starts_with("@pg/") && shard != "billing",
        },
    };
}

impl Release {
    /// A node on the data directory `dir/name`, with the settings that the release ran with.
    fn node(&self, dir: &Path, name: &str) -> Node {
        let mut node = stored_data::node(dir, name);
        node.set_flags(&[PG_LISTEN]);
        let settings = expected(dir, "settings");
        let stored_flags: &[&'static str] = match self.format {
            ..=2 => &[],
            3 => &["evict-above"],
            4.. => &["evict-above", "memory-quota", "retention-every", "transport"],
        };
        for flag in stored_flags {
            node.set(flag, settings[flag.replace('-', "_")].as_str().unwrap());
        }
        if let Some(limit) = expected(dir, "node_settings")[name]["offload_above"].as_str() {
            node.set("offload-above", limit).set("archive", dir.join("archive").display());
        }
        node
    }

    /// Checks all but the unlisted shards and the SQL tables.
    async fn assert_state(&self, dir: &Path, node: &Node) {
        assert_shards(dir, node, self.is_listed).await;
        assert_tombstones(dir, node);
        if self.format >= 3 {
            format_3::assert_metadata(dir, node);
        }
        if self.format >= 4 {
            format_4::assert_idle_shards_and_removals(node).await;
        }
    }

    /// Checks what only the original directories have. A restored cluster refuses earlier feed positions.
    async fn assert_history(&self, dir: &Path, node: &Node) {
        if self.format >= 3 {
            format_3::assert_feed_resumes(dir, node);
            format_3::assert_history_was_read(node).await;
        }
    }

    fn assert_request_is_remembered(&self, dir: &Path, rw: &Node) {
        if self.format >= 4 {
            format_4::assert_request_is_remembered(dir, rw);
        }
    }

    /// A non-voter opens as a voter.
    async fn open_alone(&self, name: &str) {
        let dir = unpack(self.fixture);
        let dir = dir.path();
        let mut node = self.node(dir, name);
        let _reserved = start_alone(&mut node, self.format).await;
        self.assert_state(dir, &node).await;
        assert_contents(dir, &node, self.is_listed).await;
        self.assert_history(dir, &node).await;
        self.assert_request_is_remembered(dir, &node);
    }

    async fn resume(&self) {
        let dir = unpack(self.fixture);
        let dir = dir.path();
        let mut nodes = Vec::from_iter(self.nodes.iter().map(|name| self.node(dir, name)));
        for node in &mut nodes[NODES.len()..] {
            let settings = expected(dir, "node_settings")[node.name()].take();
            node.run("ro-node").set("voter", settings["voter"].as_str().unwrap());
        }
        start_cluster(dir, &mut nodes).await;
        let rw = until_rw(&nodes[..NODES.len()]).await;
        let status =
            rw.until("all ROs are attached", |status| status.replicas.len() == nodes.len() - 1).await;
        if self.format >= 4 {
            assert_eq!(Vec::from_iter(status.members.nodes.iter().map(|member| &member.name)), NODES);
        }
        for node in &nodes {
            self.assert_state(dir, node).await;
            self.assert_history(dir, node).await;
        }
        assert_contents(dir, rw, self.is_listed).await;
        self.assert_request_is_remembered(dir, rw);
        if self.format >= 4 {
            assert_eq!(json(dir, rw, "cas tmp/1 --expected 0 next")["seqno"], 1);
            format_4::assert_retention_continues(dir, rw).await;
        }
        assert_producer_continues(dir, rw).await;
        assert_archive_continues(dir, rw).await;
    }

    async fn restore(&self) {
        let dir = unpack(self.fixture);
        let dir = dir.path();
        for name in restore(dir, "") {
            let mut node = self.node(dir, name);
            node.start().await;
            self.assert_state(dir, &node).await;
            assert_contents(dir, &node, self.is_listed).await;
            self.assert_request_is_remembered(dir, &node);
            assert_producer_continues(dir, &node).await;
        }
    }

    /// An export has no tombstones, policies or entry metadata.
    async fn import(&self) {
        let dir = unpack(self.fixture);
        let node = import(dir.path()).await;
        assert_contents(dir.path(), &node, self.is_listed).await;
        assert_producer_continues(dir.path(), &node).await;
    }
}

pub(crate) async fn until_rw(voters: &[Node]) -> &Node {
    eventually("a voter becomes the RW", async || {
        for node in voters {
            if node.status().await.role == Role::Rw {
                return Some(node);
            }
        }
        None
    })
    .await
}

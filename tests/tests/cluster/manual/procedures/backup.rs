//! Verifying, pruning and salvaging an archive, and restoring one node or a data directory: docs/operations/backup.md.

use serde_json::Value;

use super::data::{Data, OLD};
use super::node::Node;
use super::restore::drill_nodes;
use super::section::Section;
use super::site::{ARCHIVE, Site};

/// The data directory of a node that is restored alone.
const ALONE: &str = "alone";
const ALONE_ADDRESS: &str = "10.0.0.1:7620";

async fn verify_and_prune(site: &mut Site) {
    let section = Section::new("backup.md", "Verify and prune");
    let verify = section.code("headwater archive verify /mnt/backup/headwater");
    let prune = section.code("headwater archive prune /mnt/backup/headwater --keep 30d");
    // A prune deletes only what precedes a checkpoint.
    for _ in 0..2 {
        site.evict_history().await;
    }
    let list = format!("headwater restore {ARCHIVE} --json | grep -E '\"history_end\":[1-9]'");
    site.until_succeeds(&list).await;
    site.run(verify).await;
    assert_eq!(site.json(prune).await["objects"], 0);
    assert_ne!(site.json(&prune.replace("30d", "0s")).await["objects"], 0);
    site.assert_recovered().await;
    site.assert_archive_restores(ARCHIVE).await;
}

async fn restore_a_data_directory(site: &mut Site) {
    let section = Section::new("backup.md", "Restore a data directory");
    let data = site.data_so_far().await;
    let time_ms = site.run("date +%s%3N").await.trim().parse().unwrap();
    site.append().await;
    let later_data = site.data_so_far().await;
    let rw = site.rw().await;
    site.stop(rw).await;
    site.copy_data(rw, "copy").await;
    site.start(&[rw]).await;
    site.run(section.code("headwater restore ./copy --to ./drill")).await;
    let mut nodes = drill_nodes(site, "drill").await;
    nodes[0].set("data_dir", "drill");
    site.beside(nodes, later_data, async |_| {}).await;

    let restore = format!("headwater restore ./copy --to {ALONE} --commit-mode local");
    site.assert_fails(&format!("{restore} {} 2026-12-31T23:59:59Z", section.code("--time")), "wal dump")
        .await;
    let dump = site.run(&format!("{} ./copy", section.code("headwater wal dump --json"))).await;
    let mut records = dump.lines().map(|line| serde_json::from_str::<Value>(line).expect(line));
    let last = records.rfind(|record| record["time_ms"].as_u64().unwrap() <= time_ms).unwrap();
    site.run(&format!("{restore} {} {}", section.code("--lsn"), last["lsn"])).await;
    serve_alone(site, lone_node(), &data, async |_| {}).await;
    site.assert_healthy().await;
}

/// A node without peers, etcd or an archive.
fn lone_node() -> Node {
    let mut node = Node::cluster(ALONE, 7620, &[("archive", "none"), ("etcd", "off")]).remove(0);
    node.set("data_dir", ALONE).set("listen", ALONE_ADDRESS).set("peers", ALONE_ADDRESS);
    // Alone, it would report that the site's election timeout has no effect.
    node.set("election_timeout", "off");
    node
}

/// Starts a restored node. After `remedy`, it must have `data`, accept a write and report no problems.
async fn serve_alone(site: &mut Site, node: Node, data: &Data, remedy: impl AsyncFnOnce(&mut Site)) {
    let index = site.nodes.len();
    site.nodes.push(node);
    site.start(&[index]).await;
    remedy(site).await;
    site.until_ready(index).await;
    site.assert_node_has(index, data).await;
    let headwater = format!("headwater --nodes {ALONE_ADDRESS}");
    site.run(&format!("{headwater} append orders/alone entry")).await;
    site.until_succeeds(&format!("{headwater} status --json | grep -F '\"problems\":[]'")).await;
    site.stop(index).await;
    site.nodes.pop();
    site.run(&format!("rm -r {ALONE}")).await;
}

/// Restores the archive without `--commit-mode`, before and after `headwater commit-mode` has set the cluster's mode.
async fn use_a_restored_node_alone(site: &mut Site) {
    let section = Section::new("backup.md", "Commit mode");
    let restore = format!("headwater restore {ARCHIVE} --to {ALONE}");
    let mode = section.code("flushed 1");
    let (flag, local) = section.code("--commit local").split_once(' ').unwrap();

    let data = site.data_so_far().await;
    site.until_archived().await;
    assert!(site.run(&restore).await.contains("The commit mode is auto"));
    serve_alone(site, lone_node(), &data, async |_| {}).await;

    let mut node = lone_node();
    node.set(flag.trim_start_matches('-'), local);

    site.run(&format!("{} '{mode}'", section.code("headwater commit-mode"))).await;
    site.assert_recovered().await;
    let data = site.data_so_far().await;
    site.until_archived().await;
    assert!(site.run(&restore).await.contains(mode));
    serve_alone(site, node, &data, async |site| {
        // The setting no longer applies.
        site.until_succeeds(&format!(
            "headwater --nodes {ALONE_ADDRESS} status --json | grep too-few-replicas"
        ))
        .await;
        let change = section.code("headwater --nodes ITS_ADDRESS commit-mode local");
        site.run(&change.replace("ITS_ADDRESS", ALONE_ADDRESS)).await;
    })
    .await;
}

/// Salvages a copy of the pruned archive that has lost its oldest entries.
async fn salvage(site: &mut Site) {
    let section = Section::new("backup.md", "Salvage");
    let mut data = site.data_so_far().await;
    site.until_archived().await;
    site.copy_archive(ARCHIVE, "/mnt/backup/damaged").await;
    let first = "'00000000000000000000-*.parquet'";
    assert_ne!(site.run(&format!("find /mnt/backup/damaged -name {first} -print -delete")).await, "");

    let nodes = drill_nodes(site, "salvaged").await;
    let restore = format!("headwater restore /mnt/backup/damaged --to {}", nodes[0].data_dir());
    site.assert_fails(&restore, "--salvage").await;
    let report = site.json(&format!("{restore} {}", section.code("--salvage"))).await;
    assert!(report[section.code("endangered_heads")].is_array(), "{report}");
    let lost = report["lost_entries"].as_array().unwrap().iter();
    let cuts = Vec::from_iter(
        lost.map(|lost| (lost["shard"].as_str().unwrap(), lost["last"].as_u64().unwrap() + 1)),
    );
    assert!(cuts.iter().any(|(shard, _)| *shard == OLD), "{report}");
    for (shard, cut) in &cuts {
        site.omit_from(&mut data, shard, *cut as usize).await;
    }
    site.beside(nodes, data, async |salvaged| {
        salvaged.until_problem(section.code("history-corrupt")).await;
        salvaged.until_ready(0).await;
        for (shard, cut) in &cuts {
            salvaged.run(&format!("headwater truncate {shard} {cut}")).await;
        }
    })
    .await;
}

#[tokio::test]
async fn an_archive_is_pruned_and_salvaged_and_a_data_directory_is_restored() {
    let Some(mut site) = Site::open(&[("checkpoint_bytes", "128KiB")]).await else { return };
    verify_and_prune(&mut site).await;
    salvage(&mut site).await;
    restore_a_data_directory(&mut site).await;
    use_a_restored_node_alone(&mut site).await;
}

//! Verifying, pruning and salvaging an archive, and restoring a data directory: docs/operations/backup.md.

use super::data::OLD;
use super::restore::drill_nodes;
use super::section::Section;
use super::site::{ARCHIVE, Site};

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
    let rw = site.rw().await;
    site.stop(rw).await;
    site.copy_data(rw, "copy").await;
    site.start(&[rw]).await;
    site.run(section.code("headwater restore ./copy --to ./drill")).await;
    let mut nodes = drill_nodes(site, "drill").await;
    nodes[0].set("data_dir", "drill");
    site.beside(nodes, data, async |_| {}).await;
    site.assert_healthy().await;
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
}

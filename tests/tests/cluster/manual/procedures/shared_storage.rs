//! The procedures of docs/operations/shared-storage.md.

use super::restore::drill_nodes;
use super::section::Section;
use super::site::{ALL, ARCHIVE, Site};

const MOVED: &str = "/mnt/backup/moved";

/// Waits until every node has offloaded files, or none has.
async fn until_offloaded(site: &mut Site, is_offloaded: bool) {
    site.until(&format!("offloaded: {is_offloaded}"), |status| {
        let files = status.nodes.iter().filter_map(|node| Some(node.history.as_ref()?.offloaded_files));
        (files.filter(|files| (*files > 0) == is_offloaded).count() == ALL.len()).then_some(())
    })
    .await;
}

async fn restore(site: &mut Site) {
    let section = Section::new("shared-storage.md", "Restore");
    let data = site.data_so_far().await;
    site.until_archived().await;
    let mut nodes = drill_nodes(site, "restored").await;
    nodes.iter_mut().for_each(|node| _ = node.set("offload_above", "20GiB"));
    nodes[0].set("data_dir", "restored");
    site.run(
        section.code(
            "headwater restore /mnt/backup/headwater --to ./restored --offload-to /mnt/backup/restored",
        ),
    )
    .await;
    site.beside(nodes, data, async |_| {}).await;
}

async fn move_the_archive(site: &mut Site) {
    let section = Section::new("shared-storage.md", "Move the archive");
    site.copy_archive(ARCHIVE, MOVED).await;
    site.evict_history().await;
    site.until_archived().await;
    let [rw, first, second] = site.voters().await;
    for node in [rw, first, second, 3] {
        site.nodes[node].set(section.code("archive"), MOVED);
        site.restart(node).await;
    }
    site.copy_archive(ARCHIVE, MOVED).await;
    site.run(&format!("{} {MOVED}", section.code("headwater archive verify"))).await;
    site.until_healthy().await;
    site.run(&format!("rm -r {ARCHIVE}")).await;
    site.assert_recovered().await;
    site.assert_archive_restores(MOVED).await;
}

async fn turn_it_off(site: &mut Site) {
    let section = Section::new("shared-storage.md", "Turn it off");
    site.nodes.iter_mut().for_each(|node| node.set_all(section.code(r#"offload_above = "off""#)));
    site.restart_each().await;
    section.code("headwater status");
    until_offloaded(site, false).await;
    site.nodes.iter_mut().for_each(|node| _ = node.set(section.code("archive"), "none"));
    site.restart_each().await;
    site.run(&format!("rm -r {MOVED}")).await;
    site.assert_recovered().await;
}

#[tokio::test]
async fn it_is_restored_moved_and_turned_off() {
    let Some(mut site) = Site::open(&[("offload_above", "0")]).await else { return };
    until_offloaded(&mut site, true).await;
    restore(&mut site).await;
    move_the_archive(&mut site).await;
    turn_it_off(&mut site).await;
}

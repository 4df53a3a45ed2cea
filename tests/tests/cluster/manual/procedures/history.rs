//! "Repair history files" in docs/operations/runbooks.md.

use super::data::OLD;
use super::section::Section;
use super::site::{ALL, ARCHIVE, Site};

/// Overwrites part of an entry in every history file below `dir`.
async fn corrupt(site: &mut Site, dir: &str) {
    let overwrite = "dd if=/dev/zero of=$file bs=1 seek=10000 count=100 conv=notrunc status=none";
    site.run(&format!("for file in $(find {dir} -name '*.parquet'); do {overwrite}; done")).await;
}

/// Corrupts the files of all nodes and the archive, and keeps a backup of the nodes'.
async fn corrupt_every_copy(site: &mut Site) {
    site.stop_all().await;
    site.run("rm -rf backup && cp -a data backup").await;
    corrupt(site, &format!("data {ARCHIVE}")).await;
    site.start(&ALL).await;
    site.until_written().await;
    site.assert_fails(&format!("headwater scan {OLD} --from rw --deadline 2s"), "").await;
    site.until_problem(Section::new("runbooks.md", "Repair history files").code("history-corrupt")).await;
}

async fn a_node_fetches_a_replacement(site: &mut Site) {
    let [_, ro, _] = site.voters().await;
    site.stop(ro).await;
    let dir = site.nodes[ro].data_dir().to_owned();
    corrupt(site, &dir).await;
    site.start(&[ro]).await;
    site.until_logged("history file repaired").await;
    site.assert_recovered().await;
}

async fn the_files_are_restored_from_a_backup(site: &mut Site) {
    let history = Section::new("runbooks.md", "Repair history files").code("history/");
    corrupt_every_copy(site).await;
    for node in ALL {
        let dir = site.nodes[node].data_dir().to_owned();
        site.stop(node).await;
        site.run(&format!("cp {}/{history}*.parquet {dir}/{history}", dir.replace("data", "backup"))).await;
        site.start(&[node]).await;
        site.until_ready(node).await;
    }
    site.assert_recovered().await;
}

async fn the_entries_are_given_up(site: &mut Site) {
    corrupt_every_copy(site).await;
    site.truncate_all().await;
    site.assert_recovered().await;
}

#[tokio::test]
async fn corrupt_files_are_fetched_restored_or_given_up() {
    let Some(mut site) = Site::open(&[]).await else { return };
    a_node_fetches_a_replacement(&mut site).await;
    the_files_are_restored_from_a_backup(&mut site).await;
    the_entries_are_given_up(&mut site).await;
}

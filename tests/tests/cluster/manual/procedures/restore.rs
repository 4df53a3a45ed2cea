//! Restores and drills: docs/operations/runbooks.md and backup.md.

use std::mem;

use super::node::Node;
use super::section::Section;
use super::site::{ALL, ARCHIVE, Site};

const NEW_ARCHIVE: &str = "/mnt/backup/restored";

/// Returns to a point before a write, in the archive's second epoch.
async fn restore(site: &mut Site) {
    let section = Section::new("runbooks.md", "Restore a cluster");
    site.append().await;
    site.assert_recovered().await;
    let data = site.data_so_far().await;
    let time = site.run("date -u +%FT%T.%3NZ").await;
    site.append().await;
    site.until_archived().await;

    site.stop_all().await;
    site.run("mv data old").await;
    let restore =
        section.code("headwater restore /mnt/backup/headwater --to DATA_DIR --time 2026-12-31T23:59:59Z");
    let restore = restore.replace("DATA_DIR", site.nodes[0].data_dir());
    site.run(&restore.replace("2026-12-31T23:59:59Z", time.trim())).await;
    site.run(&format!("mkdir {NEW_ARCHIVE}")).await;
    site.nodes.iter_mut().for_each(|node| _ = node.set(section.code("archive"), NEW_ARCHIVE));
    site.return_to(data).await;
    site.start(&ALL).await;
    for node in ALL {
        site.until_ready(node).await;
    }
    site.assert_recovered().await;
}

/// The nodes of a drill, with an archive of their own and no etcd.
pub(super) async fn drill_nodes(site: &mut Site, name: &str) -> Vec<Node> {
    let archive = format!("/mnt/backup/{name}");
    site.run(&format!("mkdir {archive}")).await;
    Node::cluster(&format!("{name}-nodes"), 7610, &[("archive", &archive), ("etcd", "off")])
}

/// Runs a drill beside the restored cluster, from its new archive.
async fn rehearse(site: &mut Site) {
    let section = Section::new("runbooks.md", "Rehearse a restore");
    let data = site.data_so_far().await;
    site.until_archived().await;
    let nodes = drill_nodes(site, "drill").await;
    let restore = section.code("headwater restore /mnt/backup/headwater --to DRILL_DIR");
    site.run(&restore.replace(ARCHIVE, NEW_ARCHIVE).replace("DRILL_DIR", nodes[0].data_dir())).await;
    site.beside(nodes, data, async |drill| _ = drill.run(section.code("headwater status")).await).await;
    site.assert_recovered().await;
}

/// The operator forgets to give the copies an etcd of their own. They must stay out of the original's.
async fn start_with_the_originals_etcd(site: &mut Site, copies: &[Node]) {
    let problem = Section::new("cluster.md", "Addresses").code("etcd-unavailable");
    let original = mem::replace(&mut site.nodes, copies.to_vec());
    let voters = [0, 1, 2];
    voters.into_iter().for_each(|node| site.nodes[node].unset("etcd"));
    site.start(&voters).await;
    site.export_addresses().await;
    for node in voters {
        site.until_problem_on(node, problem).await;
    }
    site.until("the copies see only each other, and have no RW", |status| {
        (status.nodes.len() == voters.len() && status.rw().is_none()).then_some(())
    })
    .await;
    for node in voters {
        site.stop(node).await;
    }
    site.nodes = original;
    site.export_addresses().await;
}

/// Copies one voter at a time, so that the original keeps serving. The drill has the original's cluster id.
async fn rehearse_with_copies(site: &mut Site) {
    let data = site.data_so_far().await;
    let nodes = drill_nodes(site, "copies").await;
    let [rw, first, second] = site.voters().await;
    for node in [first, second, rw] {
        site.stop(node).await;
        site.copy_data(node, nodes[node].data_dir()).await;
        site.start(&[node]).await;
        site.until_healthy().await;
    }
    let before = site.until("there is one RW", |status| status.rw().cloned()).await;
    start_with_the_originals_etcd(site, &nodes).await;
    site.beside(nodes, data, async |drill| {
        let rw = drill.until("there is one RW", |status| status.rw().cloned()).await;
        assert_eq!(rw.cluster_id, before.cluster_id);
    })
    .await;
    let after = site.until("there is one RW", |status| status.rw().cloned()).await;
    assert_eq!(after.members.nodes, before.members.nodes);
    site.assert_recovered().await;
    site.assert_archive_restores(NEW_ARCHIVE).await;
}

#[tokio::test]
async fn a_cluster_is_restored_and_then_rehearses_a_restore() {
    let Some(mut site) = Site::open(&[]).await else { return };
    restore(&mut site).await;
    rehearse(&mut site).await;
    rehearse_with_copies(&mut site).await;
}

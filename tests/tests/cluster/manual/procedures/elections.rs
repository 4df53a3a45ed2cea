//! The procedures of docs/operations/elections.md.

use super::section::Section;
use super::site::Site;

/// Stops the RW's process without closing its connections, so that only `election_timeout` can start the failover.
async fn replace_a_silent_rw(site: &mut Site) {
    let rw = site.until_healthy().await;
    site.signal(rw, "SIGSTOP").await;
    site.until_written().await;
    site.signal(rw, "SIGCONT").await;
    site.assert_healthy().await;
}

#[tokio::test]
async fn a_cluster_moves_from_etcd_and_back() {
    let Some(mut site) = Site::open(&[("election_timeout", "off")]).await else { return };
    let section = Section::new("elections.md", "Move a running cluster to or from etcd");
    // Longer than the recommended value, for a loaded machine.
    site.set_everywhere(section.code("election_timeout"), "3s");
    site.restart_each().await;
    site.until_healthy().await;

    site.set_everywhere(section.code("etcd"), "off");
    site.restart_each().await;
    replace_a_silent_rw(&mut site).await;

    site.nodes.iter_mut().for_each(|node| node.unset("etcd"));
    site.restart_each().await;
    site.assert_recovered().await;

    // The RW fails before its own restart.
    let rw = site.rw().await;
    site.set_everywhere("etcd", "off");
    for ro in site.running().into_iter().filter(|node| *node != rw) {
        site.restart(ro).await;
    }
    site.kill(rw).await;
    site.run(section.code("headwater promote")).await;
    site.start(&[rw]).await;
    replace_a_silent_rw(&mut site).await;
}

//! "Recover from a lost quorum" in docs/operations/runbooks.md.

use super::section::Section;
use super::site::{Site, VOTERS_ELECT, WITHOUT_ETCD};

fn section() -> Section {
    Section::new("runbooks.md", "Recover from a lost quorum")
}

/// Kills an RO and then the RW, so that the other RO has every acknowledged write. Returns the three in that order.
async fn lose_an_ro_and_the_rw(site: &mut Site) -> [usize; 3] {
    let [rw, ro, survivor] = site.voters().await;
    site.kill(ro).await;
    site.append().await;
    site.kill(rw).await;
    site.until_problem("no-rw").await;
    [ro, rw, survivor]
}

/// The node that returns lacks the last writes.
async fn one_node_returns(site: &mut Site) {
    let [ro, rw, _] = lose_an_ro_and_the_rw(site).await;
    site.start(&[ro]).await;
    if !site.nodes[ro].has_elections() {
        site.run(section().code("headwater promote")).await;
    }
    site.append().await;
    site.start(&[rw]).await;
    site.assert_recovered().await;
}

async fn an_ro_survives(site: &mut Site) {
    let [ro, rw, survivor] = lose_an_ro_and_the_rw(site).await;
    let promote = section().code("headwater promote --force --to SURVIVOR");
    site.run(&promote.replace("SURVIVOR", site.nodes[survivor].name())).await;
    replace_both(site, [ro, rw], 1).await;
    site.until_problem(section().code("writes-lost")).await;
    site.run(section().code("headwater acknowledge-loss")).await;
    site.assert_recovered().await;
}

async fn the_rw_survives(site: &mut Site) {
    let [_, first, second] = site.voters().await;
    site.kill(first).await;
    site.kill(second).await;
    site.until_problem("too-few-replicas").await;
    replace_both(site, [first, second], 0).await;
    site.assert_recovered().await;
}

/// Steps 3 to 5. The first `reused` replacements get the address of a lost node.
async fn replace_both(site: &mut Site, lost: [usize; 2], reused: usize) {
    let old_addresses = lost.map(|node| site.nodes[node].address().to_owned());
    let mut new_addresses = Vec::new();
    for (i, node) in lost.into_iter().enumerate() {
        new_addresses.push(if i < reused { old_addresses[i].clone() } else { site.new_address() });
        let new = site.add_node(node, &new_addresses[i]);
        site.nodes[new].program = section().code("ro-node");
        site.start(&[new]).await;
    }
    site.until("a replacement is attached", |status| {
        status.rw()?.replicas.iter().any(|ro| new_addresses.contains(&ro.address)).then_some(())
    })
    .await;
    for address in &old_addresses[reused..] {
        site.run(&section().code("headwater forget OLD_ADDRESS").replace("OLD_ADDRESS", address)).await;
    }
    site.update_addresses().await;
    let rw = site.rw().await;
    site.until_ready(rw).await;
}

#[tokio::test]
async fn with_etcd() {
    let Some(mut site) = Site::open(&[]).await else { return };
    one_node_returns(&mut site).await;
    an_ro_survives(&mut site).await;
    the_rw_survives(&mut site).await;
}

#[tokio::test]
async fn without_etcd() {
    let Some(mut site) = Site::open(&WITHOUT_ETCD).await else { return };
    one_node_returns(&mut site).await;
    an_ro_survives(&mut site).await;
}

#[tokio::test]
async fn with_elections_by_the_voters() {
    let Some(mut site) = Site::open(&VOTERS_ELECT).await else { return };
    one_node_returns(&mut site).await;
    an_ro_survives(&mut site).await;
}

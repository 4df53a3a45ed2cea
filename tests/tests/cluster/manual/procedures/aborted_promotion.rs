//! "Recover from an aborted promotion" in docs/operations/runbooks.md.

use std::env;
use std::path::Path;

use headwater_client::Connection;
use headwater_protocol::Epoch;
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::status::Role;
use headwater_security::Identity;
use headwater_tests::cluster::PATIENCE;
use uuid::Uuid;

use super::section::Section;
use super::site::{Site, WITHOUT_ETCD, child};

/// What is left of a `promote` that dies after its first step. It runs on the site's network.
#[tokio::test]
#[ignore = "the child process of another test"]
async fn promise() {
    let Ok(addresses) = env::var("PROMISING_NODES") else { return };
    let identity = Identity::default().node(Path::new("etc/headwater/secret")).unwrap();
    for address in addresses.split(',') {
        let connection = Connection::open_as(&identity, address, PATIENCE).await.unwrap();
        let epoch = Epoch::new(connection.status(PATIENCE).await.unwrap().epoch.get() + Epoch::TERM);
        connection.order(&Order::Pledge(Pledge { epoch, by: Uuid::max() }), PATIENCE).await.unwrap();
    }
}

async fn abort_a_promotion(site: &mut Site, promising: &[usize]) {
    let addresses = Vec::from_iter(promising.iter().map(|&node| site.nodes[node].address())).join(",");
    let child = child("aborted_promotion::promise");
    assert!(site.run(&format!("PROMISING_NODES={addresses} {child}")).await.contains("1 passed"));
}

/// With etcd, the ROs would hold an election by themselves.
#[tokio::test]
async fn one_ro_and_then_both_have_promised() {
    let Some(mut site) = Site::open(&WITHOUT_ETCD).await else { return };
    let section = Section::new("runbooks.md", "Recover from an aborted promotion");
    let [_, ro, _] = site.voters().await;
    abort_a_promotion(&mut site, &[ro]).await;
    site.until_logged(section.code("an RO has promised a later epoch")).await;
    site.append().await;
    site.run(section.code("headwater switchover")).await;
    site.assert_recovered().await;

    let [rw, first, second] = site.voters().await;
    abort_a_promotion(&mut site, &[first, second]).await;
    site.until_problem("too-few-replicas").await;
    site.stop(rw).await;
    site.start(&[rw]).await;
    let address = site.nodes[rw].address().to_owned();
    site.until("it is an RO", |status| (status.node(&address)?.role == Role::Ro).then_some(())).await;
    site.run(&format!("{} {}", section.code("headwater promote --to"), site.nodes[rw].name())).await;
    site.assert_recovered().await;
}

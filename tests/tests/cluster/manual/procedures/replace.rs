//! "Replace a node" in docs/operations/runbooks.md.

use super::section::Section;
use super::site::{Site, VOTERS_ELECT, WITHOUT_ETCD};

#[derive(Clone, Copy)]
enum Old {
    Ro,
    LiveRw,
    FailedRw,
}

#[derive(Clone, Copy, PartialEq)]
enum Address {
    Same,
    New,
}

async fn replace(site: &mut Site, which: Old, address: Address) {
    let section = Section::new("runbooks.md", "Replace a node");
    let [rw, ro, _] = site.voters().await;
    let old = match which {
        Old::Ro => {
            site.stop(ro).await;
            ro
        }
        Old::LiveRw => {
            site.run(section.code("headwater switchover")).await;
            site.stop(rw).await;
            rw
        }
        Old::FailedRw => {
            site.kill(rw).await;
            if !site.nodes[rw].has_elections() {
                site.run(section.code("headwater promote")).await;
            }
            site.rw().await;
            rw
        }
    };

    let old_address = site.nodes[old].address().to_owned();
    let new_address = if address == Address::Same { old_address.clone() } else { site.new_address() };
    let new = site.add_node(old, &new_address);
    site.nodes[new].program = section.code("ro-node");
    site.start(&[new]).await;
    site.until_ready(new).await;
    if address == Address::New {
        site.run(&section.code("headwater forget OLD_ADDRESS").replace("OLD_ADDRESS", &old_address)).await;
        site.update_addresses().await;
    }
    // This includes the last step, which checks the members.
    section.code("headwater status --json");
    site.assert_recovered().await;
}

#[tokio::test]
async fn with_etcd() {
    let Some(mut site) = Site::open(&[]).await else { return };
    replace(&mut site, Old::Ro, Address::Same).await;
    replace(&mut site, Old::LiveRw, Address::New).await;
    replace(&mut site, Old::FailedRw, Address::Same).await;
}

#[tokio::test]
async fn without_etcd() {
    let Some(mut site) = Site::open(&WITHOUT_ETCD).await else { return };
    replace(&mut site, Old::Ro, Address::New).await;
    replace(&mut site, Old::LiveRw, Address::Same).await;
    replace(&mut site, Old::FailedRw, Address::New).await;
}

#[tokio::test]
async fn with_elections_by_the_voters() {
    let Some(mut site) = Site::open(&VOTERS_ELECT).await else { return };
    replace(&mut site, Old::LiveRw, Address::Same).await;
    replace(&mut site, Old::FailedRw, Address::New).await;
}

//! Restarts, promotions, moves and changes of membership: docs/operations/cluster.md.

use super::section::Section;
use super::site::{ALL, Site, VOTERS_ELECT, WITHOUT_ETCD};

async fn restart_one_at_a_time(site: &mut Site) {
    let section = Section::new("cluster.md", "Starting and stopping");
    for (node, signal) in ALL.into_iter().zip(["SIGTERM", "SIGINT"].into_iter().cycle()) {
        site.signal(node, section.code("SIGHUP")).await;
        site.append().await;
        site.stop_with(node, section.code(signal)).await;
        site.start(&[node]).await;
        site.until_ready(node).await;
    }
    site.assert_recovered().await;
}

/// Stops the RW first, and starts it last. Then all nodes crash.
async fn stop_and_start_all(site: &mut Site) {
    let [rw, first, second] = site.voters().await;
    for node in [rw, first, second, 3] {
        site.stop(node).await;
    }
    for node in [3, second, first, rw] {
        site.start(&[node]).await;
    }
    site.assert_healthy().await;
    for node in ALL {
        site.kill(node).await;
    }
    site.start(&ALL).await;
    site.assert_recovered().await;
}

async fn switch_over(site: &mut Site) {
    let section = Section::new("cluster.md", "Promotion");
    let [_, _, ro] = site.voters().await;
    let switchover = section.code("headwater switchover [--to NODE]");
    site.run(&switchover.replace("[--to NODE]", &format!("--to {}", site.nodes[ro].name()))).await;
    assert_eq!(site.rw().await, ro);
    site.assert_recovered().await;
}

/// The promotion needs both ROs.
async fn promote(site: &mut Site) {
    let section = Section::new("cluster.md", "Promotion");
    let [rw, other, ro] = site.voters().await;
    let promote = section.code("headwater promote [--to NODE]");
    let promote = promote.replace("[--to NODE]", &format!("--to {}", site.nodes[ro].name()));
    site.stop(other).await;
    site.append().await;
    site.kill(rw).await;
    site.assert_fails(&promote, section.code("--force")).await;
    site.start(&[other]).await;
    site.run(&promote).await;
    assert_eq!(site.rw().await, ro);
    site.start(&[rw]).await;
    site.assert_recovered().await;
}

/// Adds a non-voter, converts it to a fourth voter, and removes it.
async fn change_the_members(site: &mut Site) {
    let section = Section::new("cluster.md", "Membership");
    let new = site.add_node(1, &site.new_address());
    site.nodes[new].set_all(&section.block("toml"));
    site.start(&[new]).await;
    site.assert_healthy().await;
    site.stop(new).await;
    site.until_healthy().await;

    site.nodes[new].unset("voter");
    site.start(&[new]).await;
    site.assert_healthy().await;
    assert!(site.run(section.code("headwater status")).await.contains(site.nodes[new].name()));
    site.stop(new).await;
    let forget = section.code("headwater forget NODE");
    assert!(forget.starts_with(Section::new("runbooks.md", "Repair replication").code("headwater forget")));
    site.until_problem("member-missing").await;
    site.run(&forget.replace("NODE", site.nodes[new].address())).await;
    site.assert_recovered().await;
}

/// Stops the nodes, and gives them copies of their directories and addresses with that port.
async fn move_to_port(site: &mut Site, port: u16) {
    let section = Section::new("cluster.md", "Addresses");
    site.stop_all().await;
    let peers = [1, 2, 3].map(|host| format!("10.0.0.{host}:{port}")).join(",");
    for node in ALL {
        let host = node + 1;
        let data_dir = format!("port-{port}/{host}");
        site.copy_data(node, &data_dir).await;
        site.nodes[node].set("data_dir", &data_dir);
        site.nodes[node].set(section.code("listen"), &format!("10.0.0.{host}:{port}"));
        site.nodes[node].set(section.code("peers"), &peers);
    }
}

/// Gives every node a new directory, address and name.
async fn move_the_cluster(site: &mut Site) {
    let section = Section::new("cluster.md", "Addresses");
    move_to_port(site, 8600).await;
    for node in ALL {
        site.nodes[node].set("name", &format!("moved-{}", node + 1));
    }
    site.start(&ALL).await;
    site.update_addresses().await;
    site.until_healthy().await;
    assert!(site.run(section.code("headwater status")).await.contains("moved-1"));
    site.assert_recovered().await;
}

/// One voter's disk is lost in a move. The others cannot tell whether their copies are up to date.
async fn move_without_a_voter(site: &mut Site) {
    let section = Section::new("cluster.md", "Addresses");
    let runbook = Section::new("runbooks.md", "Repair replication");
    let [rw, ro, lost] = site.voters().await;
    move_to_port(site, 9600).await;
    site.run(&format!("rm -r {}", site.nodes[lost].data_dir())).await;
    site.start(&[rw, ro, 3]).await;
    site.update_addresses().await;
    site.until_problem(runbook.code("log-in-doubt")).await;
    site.assert_fails("headwater promote", "--force").await;
    site.run(runbook.code("headwater promote --force")).await;
    site.append().await;

    let prefix = section.code("unknown-");
    let unknown = site
        .until("the RW lists a member without an address", |status| {
            let mut addresses = status.rw()?.members.nodes.iter().map(|member| &member.address);
            addresses.find(|address| address.starts_with(prefix)).cloned()
        })
        .await;
    site.run(&format!("{} {unknown}", section.code("headwater forget"))).await;
    site.until_problem("writes-lost").await;
    site.run("headwater acknowledge-loss").await;
    site.nodes[lost].program = "ro-node";
    site.start(&[lost]).await;
    site.update_addresses().await;
    site.assert_recovered().await;
}

/// With the mode `local`, a copy of the RW that has no `peers` cannot ask whether it was superseded.
async fn move_an_rw_without_peers(site: &mut Site) {
    let section = Section::new("cluster.md", "Addresses");
    let local = section.code("local");
    site.run(&format!("headwater commit-mode {local}")).await;
    site.until_written().await;
    let [rw, first, second] = site.voters().await;
    move_to_port(site, 10600).await;
    site.nodes[rw].program = "rw-node";
    site.nodes[rw].set(section.code("peers"), "").set("commit", local);
    site.start(&[rw]).await;
    site.update_addresses().await;
    site.until_logged("this copy of the RW knows no member").await;
    site.until_problem("no-rw").await;
    site.run(section.code("headwater promote")).await;
    site.append().await;

    site.nodes[rw].unset("commit");
    site.start(&[first, second, 3]).await;
    site.update_addresses().await;
    site.until("every RO is attached", |status| (status.rw()?.replicas.len() == 3).then_some(())).await;
    site.until_problem(section.code("writes-lost")).await;
    site.run("headwater acknowledge-loss").await;
    site.run("headwater commit-mode flushed:1").await;
    site.assert_recovered().await;
}

#[tokio::test]
async fn with_etcd() {
    let Some(mut site) = Site::open(&[]).await else { return };
    restart_one_at_a_time(&mut site).await;
    stop_and_start_all(&mut site).await;
    switch_over(&mut site).await;
    change_the_members(&mut site).await;
    move_the_cluster(&mut site).await;
    move_without_a_voter(&mut site).await;
}

#[tokio::test]
async fn without_etcd() {
    let Some(mut site) = Site::open(&WITHOUT_ETCD).await else { return };
    restart_one_at_a_time(&mut site).await;
    stop_and_start_all(&mut site).await;
    promote(&mut site).await;
    move_the_cluster(&mut site).await;
    move_an_rw_without_peers(&mut site).await;
}

#[tokio::test]
async fn with_elections_by_the_voters() {
    let Some(mut site) = Site::open(&VOTERS_ELECT).await else { return };
    stop_and_start_all(&mut site).await;
    move_the_cluster(&mut site).await;
}

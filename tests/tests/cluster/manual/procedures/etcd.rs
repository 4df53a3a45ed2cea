//! The procedures of docs/operations/etcd.md.

use super::data::OLD;
use super::log_tail::LogTail;
use super::section::Section;
use super::site::{ALL, Site, WITHOUT_ETCD};
use crate::manual::examples::released_etcd_settings;

const FILL: &str = "head -c 200000 /dev/zero | etcdctl put key";
const FLAGS: &str = "--quota-backend-bytes 2000000 --bcrypt-cost 4";

/// Starts an empty etcd with a small quota, and a user for the cluster's keys.
async fn start_etcd(site: &mut Site) {
    let prefix = Section::new("etcd.md", "TLS and authentication").code("/headwater/CLUSTER/");
    let prefix = prefix.replace("CLUSTER", "headwater");
    site.run("unset ETCDCTL_USER; export ETCDCTL_COMMAND_TIMEOUT=60s; echo sesame >etcd.password").await;
    site.terminal.start_etcd(FLAGS).await;
    for user in ["root", "headwater"] {
        site.run(&format!("etcdctl user add {user}:sesame && etcdctl role add {user}")).await;
        site.run(&format!("etcdctl user grant-role {user} {user}")).await;
    }
    site.run(&format!("etcdctl role grant-permission headwater --prefix readwrite {prefix}")).await;
    site.run("etcdctl auth enable && export ETCDCTL_USER=root:sesame").await;
}

async fn add_etcd(site: &mut Site) {
    let settings = Section::new("etcd.md", "Automatic failover with etcd").block("toml");
    start_etcd(site).await;
    for node in &mut site.nodes {
        node.set_all(&settings);
        node.unset("election_timeout");
        node.set("etcd_user", "headwater").set("etcd_password_file", "etcd.password");
    }
    site.restart_each().await;
    site.assert_recovered().await;
}

/// Fills the quota with old revisions of one key.
async fn recover_from_a_full_quota(site: &mut Site) {
    let section = Section::new("etcd.md", "Quota");
    site.run(&format!("for i in $(seq 200); do {FILL} || break; done")).await;
    assert!(site.run("etcdctl alarm list").await.contains("NOSPACE"));
    site.until_problem(section.code("etcd-unavailable")).await;
    site.append().await;

    let show = section.code("etcdctl endpoint status --write-out=json");
    let status =
        |output: String| serde_json::from_str::<serde_json::Value>(&output).unwrap()[0]["Status"].take();
    let revision = status(site.run(show).await)["header"]["revision"].to_string();
    site.run(&section.code("etcdctl compact REVISION").replace("REVISION", &revision)).await;
    site.run(section.code("etcdctl defrag --cluster")).await;
    site.run(section.code("etcdctl alarm disarm")).await;
    let after = status(site.run(show).await);
    assert!(after["dbSize"].as_u64().unwrap() < 500_000, "{after}");
    site.run(FILL).await;
    site.assert_recovered().await;
}

/// The nodes restart with the settings of the released page, and keep them for the later steps.
async fn delete_the_keys(site: &mut Site) {
    site.stop_all().await;
    let settings = released_etcd_settings();
    site.nodes.iter_mut().for_each(|node| node.set_all(&settings));
    site.run("etcdctl del --prefix /headwater/").await;
    site.start(&ALL).await;
    site.assert_recovered().await;
}

async fn lose_etcd_and_its_data(site: &mut Site) {
    site.run("kill -KILL $etcd; ! wait $etcd && rm -r default.etcd").await;
    site.until_problem("etcd-unavailable").await;
    site.until_written().await;
    start_etcd(site).await;
    site.assert_recovered().await;
}

/// The user may write every key but the one that records the change.
async fn etcd_rejects_a_change_of_the_commit_mode(site: &mut Site) {
    let section = Section::new("troubleshooting.md", "Log lines");
    let change = section.code("headwater commit-mode local");
    let grant = "etcdctl role grant-permission headwater";
    let keys = "/headwater/headwater";
    site.run(&format!("{grant} readwrite {keys}/. {keys}/floor && {grant} readwrite {keys}/g {keys}0")).await;
    site.run(&format!("{grant} --prefix read {keys}/")).await;
    site.assert_fails(change, "interrupted the change").await;
    site.until_logged(section.code("cannot record the change to the commit mode")).await;
    site.append().await;
    assert_eq!(site.json("headwater commit-mode").await["commit"], "flushed 1");

    site.run(&format!("{grant} --prefix readwrite {keys}/")).await;
    site.until_healthy().await;
    site.run(change).await;
    site.append().await;
    assert_eq!(site.json("headwater commit-mode").await["commit"], "local");
    site.until("every RO is attached", |status| (status.rw()?.replicas.len() == 3).then_some(())).await;
    site.run("headwater commit-mode flushed:1").await;
    site.until_healthy().await;
}

/// Kills etcd, and checks that the RW serves writes and strong reads after its leader lease has ended.
async fn begin_an_outage(site: &mut Site) {
    let log = LogTail::start(site).await;
    site.run("kill -KILL $etcd; ! wait $etcd").await;
    site.until_problem("etcd-unavailable").await;
    log.until(site, "etcd leader lease lost; serving").await;
    site.until_written().await;
    site.run(&format!("headwater head {OLD} --raw >/dev/null")).await;
}

/// A lost member stops the service during an outage, but not once it has been removed.
async fn ride_out_outages(site: &mut Site) {
    let section = Section::new("etcd.md", "Outages");
    let [_, lost, _] = site.voters().await;
    begin_an_outage(site).await;
    site.kill(lost).await;
    site.until_problem("no-rw").await;
    let read = format!("headwater head {OLD} --raw");
    site.assert_fails(&format!("{read} --deadline 1s"), "headwater: ").await;
    site.run(&format!("{read} --consistency {} >/dev/null", section.code("eventual"))).await;
    site.terminal.start_etcd(FLAGS).await;
    site.append().await;
    site.until_problem("member-missing").await;
    site.run(&format!("{} {}", section.code("headwater forget"), site.nodes[lost].address())).await;
    site.update_addresses().await;
    site.until_healthy().await;

    let epoch = site.until("there is one RW", |status| Some(status.rw()?.epoch)).await;
    begin_an_outage(site).await;
    let log = LogTail::start(site).await;
    site.terminal.start_etcd(FLAGS).await;
    log.until(site, "etcd leader lease restored").await;
    site.until_healthy().await;
    assert_eq!(site.until("there is one RW", |status| Some(status.rw()?.epoch)).await, epoch);

    let address = site.nodes[lost].address().to_owned();
    let new = site.add_node(lost, &address);
    site.start(&[new]).await;
    site.update_addresses().await;
    site.assert_recovered().await;
}

#[tokio::test]
async fn it_is_added_filled_emptied_and_lost() {
    let Some(mut site) = Site::open(&WITHOUT_ETCD).await else { return };
    add_etcd(&mut site).await;
    recover_from_a_full_quota(&mut site).await;
    delete_the_keys(&mut site).await;
    lose_etcd_and_its_data(&mut site).await;
    etcd_rejects_a_change_of_the_commit_mode(&mut site).await;
    ride_out_outages(&mut site).await;
}

//! The procedures of docs/operations/etcd.md.

use super::section::Section;
use super::site::{ALL, Site, WITHOUT_ETCD};

const FILL: &str = "head -c 200000 /dev/zero | etcdctl put key";

/// Starts an empty etcd with a small quota, and a user for the cluster's keys.
async fn start_etcd(site: &mut Site) {
    let prefix = Section::new("etcd.md", "TLS and authentication").code("/headwater/CLUSTER/");
    let prefix = prefix.replace("CLUSTER", "headwater");
    site.run("unset ETCDCTL_USER; export ETCDCTL_COMMAND_TIMEOUT=60s; echo sesame >etcd.password").await;
    site.terminal.start_etcd("--quota-backend-bytes 2000000 --bcrypt-cost 4").await;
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

async fn delete_the_keys(site: &mut Site) {
    site.stop_all().await;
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

#[tokio::test]
async fn it_is_added_filled_emptied_and_lost() {
    let Some(mut site) = Site::open(&WITHOUT_ETCD).await else { return };
    add_etcd(&mut site).await;
    recover_from_a_full_quota(&mut site).await;
    delete_the_keys(&mut site).await;
    lose_etcd_and_its_data(&mut site).await;
}

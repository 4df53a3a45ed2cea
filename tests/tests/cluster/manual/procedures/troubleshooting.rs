//! Corrupt data and the wrong transport: docs/operations/troubleshooting.md.

use serde_json::Value;

use super::log_tail::LogTail;
use super::section::Section;
use super::site::{Site, WITHOUT_ETCD};

fn corrupt_data() -> Section {
    Section::new("troubleshooting.md", "Corrupt or diverged data")
}

/// Appends an entry that is easy to find in a log, and further ones. Returns the former.
async fn append_marker(site: &mut Site) -> String {
    site.append().await;
    let marker = site.data.shards["orders/1"].last().unwrap().clone();
    site.evict_history().await;
    marker
}

/// Overwrites the start of that entry in the node's log.
async fn corrupt_log(site: &mut Site, node: usize, entry: &str) {
    let found = site.run(&format!("grep -HaboF {entry} {}/*.wal", site.nodes[node].data_dir())).await;
    let mut fields = found.split(':');
    let file = fields.next().unwrap();
    let offset = fields.next().unwrap();
    site.run(&format!("dd if=/dev/zero of={file} bs=1 seek={offset} count=4 conv=notrunc")).await;
}

/// The names of the checks that `doctor` fails for a detached RO.
async fn failed_checks(site: &mut Site) -> Vec<String> {
    let section = Section::new("runbooks.md", "Repair replication");
    site.until_problem(section.code("detached")).await;
    let doctor = format!("{} --json 2>/dev/null", section.code("headwater doctor"));
    let (code, output) = site.terminal.run(&doctor, "").await;
    assert_eq!(code, 1, "{output}");
    let report: Value = serde_json::from_str(&output).expect(&output);
    let failed = report["checks"].as_array().unwrap().iter().filter(|check| check["verdict"] == "fail");
    failed.map(|check| check["check"].as_str().unwrap().to_owned()).collect()
}

async fn the_rw_quarantines_its_log(site: &mut Site) {
    let section = corrupt_data();
    let rw = site.rw().await;
    let dir = site.nodes[rw].data_dir().to_owned();
    let check = section.code("headwater wal check DIR").replace("DIR", &dir);
    let marker = append_marker(site).await;
    site.kill(rw).await;
    assert!(failed_checks(site).await.contains(&format!("node {}", site.nodes[rw].address())));
    site.run(&check).await;
    corrupt_log(site, rw, &marker).await;
    site.assert_fails(&check, "corrupt: byte").await;

    let log = LogTail::start(site).await;
    site.start(&[rw]).await;
    log.until(site, section.code("log quarantined")).await;
    site.until_problem("no-rw").await;
    site.run(section.code("headwater promote")).await;
    site.until_healthy().await;
    site.run(&format!("rm -r {dir}/{}", section.code("damaged-N").replace('N', "1"))).await;
    site.assert_recovered().await;
}

/// Kills the RW while `ro` has a write that waits for the third voter.
async fn kill_with_an_uncommitted_write(site: &mut Site, rw: usize, ro: usize) {
    let append = "append orders/pending uncommitted-entry --commit flushed:2 --deadline 60s";
    site.run(&format!("$(type -P headwater) --config ~/admin.toml {append} &>/dev/null & pending=$!")).await;
    site.until_succeeds(&format!("grep -qaF uncommitted-entry {}/*.wal", site.nodes[ro].data_dir())).await;
    site.kill(rw).await;
    site.run("kill -s SIGKILL $pending").await;
}

/// The promoted RO's log is corrupt where the only other RO needs it, so it cannot commit. Nor can it write a checkpoint,
/// because it has inherited an uncommitted record.
async fn a_corrupt_log_keeps_the_ros_from_attaching(site: &mut Site) {
    let section = Section::new("troubleshooting.md", "Log lines");
    let promote = section.code("headwater promote");
    let [rw, corrupt, lagging] = site.voters().await;
    site.stop(lagging).await;
    let marker = append_marker(site).await;
    // The marker leaves the ring buffer.
    site.evict_history().await;
    corrupt_log(site, corrupt, &marker).await;
    kill_with_an_uncommitted_write(site, rw, corrupt).await;
    site.start(&[lagging]).await;
    let log = LogTail::start(site).await;
    site.run(promote).await;
    log.until(site, section.code("corrupt log keeps the ROs from attaching")).await;
    log.until(site, "log quarantined").await;
    site.until_problem("no-rw").await;

    // Only the previous RW still has the last writes.
    site.assert_fails(promote, "--force").await;
    site.start(&[rw]).await;
    site.run(promote).await;
    site.assert_recovered().await;
}

async fn the_node_state_is_corrupt(site: &mut Site) {
    let message = corrupt_data().code("FILE is corrupt").replace("FILE", "state-a");
    let [_, old, _] = site.voters().await;
    site.stop(old).await;
    let dir = site.nodes[old].data_dir();
    site.run(&format!("echo corrupt | tee {dir}/state-a {dir}/state-b")).await;
    site.assert_fails(&site.nodes[old].command(), &message).await;
    site.until_problem("member-missing").await;

    let address = site.nodes[old].address().to_owned();
    let new = site.add_node(old, &address);
    site.start(&[new]).await;
    site.until_ready(new).await;
}

/// Waits until the RO is attached over `transport`, and returns why it uses no faster one.
async fn until_attached_over(site: &mut Site, ro: usize, transport: &str) -> String {
    let address = site.nodes[ro].address().to_owned();
    site.until(&format!("node {ro} uses {transport}"), |status| {
        let link = status.node(&address)?.upstream.as_ref()?;
        (link.transport == transport).then(|| link.why.clone())
    })
    .await
}

async fn an_ro_cannot_reach_the_socket(site: &mut Site) {
    let section = Section::new("troubleshooting.md", "An RO uses the wrong transport");
    let [rw, ro, _] = site.voters().await;
    let socket = format!("{}/{}", site.nodes[rw].data_dir(), section.code("rw.sock"));
    site.run(&format!("mv {socket} hidden.sock")).await;
    site.nodes[ro].set("transport", "auto").set("rdma", "off");
    site.restart(ro).await;
    let why = until_attached_over(site, ro, "tcp").await;
    assert!(why.contains("no shm: "), "{why}");
    let status = site.run(section.code("headwater status")).await;
    assert!(status.contains("no shm: "), "{status}");

    site.run(&format!("mv hidden.sock {socket}")).await;
    until_attached_over(site, ro, "shm").await;
    site.assert_recovered().await;
}

#[tokio::test]
async fn corrupt_files_and_the_wrong_transport() {
    let Some(mut site) = Site::open(&[&WITHOUT_ETCD[..], &[("ring_bytes", "256KiB")]].concat()).await else {
        return;
    };
    the_rw_quarantines_its_log(&mut site).await;
    a_corrupt_log_keeps_the_ros_from_attaching(&mut site).await;
    the_node_state_is_corrupt(&mut site).await;
    site.until_healthy().await;
    an_ro_cannot_reach_the_socket(&mut site).await;
}

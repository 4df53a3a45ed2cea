//! "Free memory" and "Reduce overload" in docs/operations/runbooks.md.

use std::env;

use headwater_client::Connection;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, ShardName};
use headwater_tests::cluster::PATIENCE;
use serde_json::json;

use super::section::Section;
use super::site::{Site, child, user_identity};
use super::writer::LOAD;

const QUOTA: &str = "512KiB";
const HIGHER_QUOTA: &str = "1MiB";
const SHARDS_PER_COMMIT: usize = 20;
/// Long names and heads let a few hundred shards fill the quota.
const NAME_BYTES: usize = 1000;
const HEAD_BYTES: usize = 1000;
const CONNECTIONS_MAX: usize = 24;

fn runbook() -> Section {
    Section::new("runbooks.md", "Free memory")
}

/// Repeats `command` with each `input`, until the quota rejects it. Returns the number of accepted writes.
async fn fill(site: &mut Site, command: &str, input: impl Fn(usize) -> String) -> usize {
    site.note(&format!("repeat {command} until the RW rejects it"));
    for accepted in 0..200 {
        let (code, output) = site.terminal.run(&format!("{command} --json"), &input(accepted)).await;
        if code != 0 {
            assert!(code == 1 && output.contains("memory-quota"), "exit code {code}\n{output}");
            site.note(&format!("{accepted} accepted"));
            site.until_problem(runbook().code("memory-full")).await;
            assert!(site.run(runbook().code("headwater status")).await.contains("memory-full"));
            return accepted;
        }
    }
    panic!("the quota does not limit the writes");
}

fn new_shards(prefix: &str, commit: usize) -> String {
    let operations = Vec::from_iter((0..SHARDS_PER_COMMIT).map(|shard| {
        let name = format!("{prefix}{commit}/{shard:0NAME_BYTES$}");
        json!({ "op": "append", "shard": name, "data": "h".repeat(HEAD_BYTES) })
    }));
    json!({ "operations": operations }).to_string()
}

/// Creates shards until the quota is full. Returns their number.
async fn fill_with_shards(site: &mut Site, prefix: &str) -> usize {
    SHARDS_PER_COMMIT * fill(site, "headwater commit -", |commit| new_shards(prefix, commit)).await
}

async fn assert_shards(site: &mut Site, prefix: &str, count: usize) {
    let listed = site.json(&format!("headwater shards {prefix}")).await;
    assert_eq!(listed["shards"].as_array().unwrap().len(), count);
}

async fn rw_report(site: &mut Site) -> NodeStatus {
    site.until("there is one RW", |status| status.rw().cloned()).await
}

async fn names_fill_the_quota(site: &mut Site) {
    let count = fill_with_shards(site, "names/").await;
    let report = rw_report(site).await;
    assert!(report.history.as_ref().unwrap().entries > report.entries / 2);
    site.set_everywhere(runbook().code("memory_quota"), HIGHER_QUOTA);
    site.restart_each().await;
    site.assert_healthy().await;
    assert_shards(site, "names/", count).await;
}

/// The RO has less memory than the names of the shards take.
async fn an_ro_is_too_small(site: &mut Site) {
    let [_, ro, _] = site.voters().await;
    site.stop(ro).await;
    site.nodes[ro].set("memory_quota", "256KiB");
    site.start(&[ro]).await;
    site.until_problem_on(ro, runbook().code("replica-too-small")).await;
    site.append().await;
    site.nodes[ro].set("memory_quota", HIGHER_QUOTA);
    site.restart(ro).await;
    site.assert_recovered().await;
}

async fn eviction_is_off(site: &mut Site) {
    let setting = runbook().code("evict_above");
    let entry = |_| "e".repeat(60_000);
    let count = fill(site, "headwater append bulk -", entry).await;
    site.run(&format!("headwater truncate bulk {}", count - 1)).await;
    site.assert_healthy().await;

    let more = fill(site, "headwater append bulk -", entry).await;
    site.set_everywhere(setting, "64KiB");
    site.restart_each().await;
    site.assert_healthy().await;
    assert_eq!(site.json("headwater scan bulk").await["entries"].as_array().unwrap().len(), 1 + more);
}

/// Opens more connections than [`CONNECTIONS_MAX`] at once, and reads through each.
#[tokio::test]
#[ignore = "the child process of another test"]
async fn open_connections() {
    let Ok(address) = env::var("CONNECT_TO") else { return };
    let identity = user_identity();
    let shard = ShardName::new(LOAD).unwrap();
    let mut connections = Vec::new();
    for _ in 0..=CONNECTIONS_MAX {
        let connection = Connection::open_as(&identity, &address, PATIENCE).await.expect("a rejection");
        connection.head(&shard, Consistency::Strong, PATIENCE).await.expect("a rejection");
        connections.push(connection);
    }
}

async fn connections_are_rejected(site: &mut Site) {
    let section = Section::new("runbooks.md", "Reduce overload");
    let connect = |site: &Site, node: usize| {
        format!("CONNECT_TO={} {}", site.nodes[node].address(), child("memory::open_connections"))
    };
    let rw = site.rw().await;
    site.assert_fails(&connect(site, rw), "a rejection").await;
    site.until_problem_on(rw, section.code("connections-rejected")).await;
    site.set_everywhere(section.code("connections_max"), "1000");
    site.restart_each().await;
    site.run(&connect(site, rw)).await;
    site.assert_healthy().await;
}

#[tokio::test]
async fn memory_is_freed_or_added_and_connections_are_allowed() {
    let connections_max = CONNECTIONS_MAX.to_string();
    let settings = [("memory_quota", QUOTA), ("connections_max", &connections_max)];
    let Some(mut site) = Site::open(&settings).await else { return };
    // From the next restart, the cluster does not evict.
    site.set_everywhere("evict_above", runbook().code("off"));
    connections_are_rejected(&mut site).await;
    eviction_is_off(&mut site).await;
    names_fill_the_quota(&mut site).await;
    an_ro_is_too_small(&mut site).await;
}

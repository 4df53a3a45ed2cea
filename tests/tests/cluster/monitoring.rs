//! The shipped alerts and dashboard in a real Prometheus, which must be in PATH: `scripts/install-deps --prometheus`.

mod dashboard;
mod prometheus;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use headwater_protocol::Epoch;
use headwater_tests::cluster::{Cluster, Node, eventually, free_port};
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{ClusterExt, NodeExt, cli, until_new_rw};
use headwater_tests::promotion::hand_over;
use serde_json::{Value, json};

use self::dashboard::Dashboard;
use self::prometheus::{Prometheus, Series};
use crate::fixtures::security::security_files;

/// The job in the manual's example.
const JOB: &str = "headwater-orders";
/// A job that several clusters share.
///
/// Just after its start, Prometheus can miss the notification of a new file, so it also polls.
const SHARED_JOB: &str =
    "  - { job_name: headwater, file_sd_configs: [{ files: [targets.json], refresh_interval: 1s }] }\n";

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// Three voters with TLS, users and an archive. Also writes the files that the manual's example names to `dir`.
async fn start_production(dir: &Path) -> Cluster {
    let files = security_files(dir);
    let user = cli("user prometheus --role reader --file").arg(dir.join("users")).run().await;
    fs::write(dir.join("prometheus.secret"), user.expect_code(0).stdout).unwrap();
    fs::copy(dir.join("tls-ca"), dir.join("ca.pem")).unwrap();
    let archive = dir.join("archive");
    fs::create_dir(&archive).unwrap();
    let mut cluster = Cluster::stopped(&["tcp", "tcp"]);
    for node in cluster.nodes_mut() {
        node.set_flags(&[("commit", "flushed 1"), ("election-timeout", "3s"), ("transport", "tcp")]);
        node.set("archive-every", "1s");
        node.set("archive", archive.display()).set("http-listen", format!("127.0.0.1:{}", free_port()));
        for (flag, path) in &files {
            node.set(flag, path);
        }
    }
    cluster.start_all().await;
    cluster.until_all_count().await;
    cluster
}

/// The manual's configuration with the nodes of `cluster` as its targets, and [`SHARED_JOB`].
async fn configuration(cluster: &Cluster) -> String {
    let page = read("docs/operations/monitoring.md");
    let mut config = page.split_once("```yaml\n").unwrap().1.split_once("```").unwrap().0.to_owned();
    for (index, node) in cluster.nodes().enumerate() {
        config = config.replace(&format!("db{}.example:7800", index + 1), &node.http_address().await);
    }
    config.replace("rule_files:", &format!("{SHARED_JOB}rule_files:"))
}

/// The node as a pod in `namespace`. All such pods have the same instance name.
async fn pod(node: &Node, namespace: &str) -> Value {
    json!({ "targets": [node.http_address().await], "labels": { "namespace": namespace, "instance": "headwater-0" } })
}

/// Waits until exactly the `expected` alerts match `filter`. Each is given as its name, job and any namespace.
async fn until_alerts(prometheus: &Prometheus, filter: &str, expected: &[&str]) {
    let describe = |alert: &Series| {
        let labels =
            ["alertname", "job", "namespace"].map(|name| alert.labels.get(name).map_or("", String::as_str));
        labels.join(" ").trim_end().to_owned()
    };
    let mut shown = Vec::new();
    eventually(&format!("the alerts are {expected:?}"), async || {
        let mut alerts =
            Vec::from_iter(prometheus.now(&format!("ALERTS{{{filter}}}")).await.iter().map(describe));
        alerts.sort();
        if alerts != shown {
            println!("alerts with {filter}: {alerts:?}");
            shown = alerts;
        }
        (shown == expected).then_some(())
    })
    .await;
}

/// Waits until the panel shows values, and all of them meet `condition`.
async fn until_panel(dashboard: &Dashboard<'_>, title: &str, condition: impl Fn(f64) -> bool) {
    eventually(&format!("the panel {title} has the expected value"), async || {
        let values = dashboard.shows(title).await;
        (!values.is_empty() && values.into_iter().all(&condition)).then_some(())
    })
    .await;
}

/// Waits until the dashboard shows a complete cluster that writes in `epoch`, and no page is pending.
async fn until_well(prometheus: &Prometheus, dashboard: &Dashboard<'_>, epoch: Epoch) {
    until_panel(dashboard, "Epoch", |shown| shown == epoch.get() as f64).await;
    until_panel(dashboard, "RW", |count| count == 1.0).await;
    until_panel(dashboard, "ROs attached", |count| count == 2.0).await;
    until_panel(dashboard, "WAL throughput", |rate| rate > 0.0).await;
    until_alerts(prometheus, r#"severity="page""#, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_and_dashboard_follow_failovers_and_outages() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start_production(dir.path()).await;
    let prometheus = Prometheus::start(dir.path(), &configuration(&cluster).await).await;
    // Two more clusters with the default name. Each is scraped without labels, and also as a pod.
    let mut lost = Cluster::start(&[HTTP], &[]).await;
    let kept = Cluster::start(&[HTTP], &[]).await;
    let unlabelled = json!({ "targets": [lost.rw.http_address().await, kept.rw.http_address().await] });
    let targets = [unlabelled, pod(&kept.rw, "kept").await, pod(&lost.rw, "lost").await];
    prometheus.discover(&targets);
    eventually("all targets are scraped", async || {
        (prometheus.now("headwater_node_info").await.len() == 7).then_some(())
    })
    .await;

    let mut load = cluster.load(1);
    load.pace(Duration::from_millis(50));
    load.writer_of(&Vec::from_iter(cluster.nodes()), 100).await;
    for node in cluster.nodes() {
        load.reader(node).await;
    }
    let dashboard = Dashboard::open(&prometheus, &[("job", JOB)]).await;
    let first = cluster.rw.status().await.epoch;
    until_well(&prometheus, &dashboard, first).await;
    let reader =
        cli("append orders entry --user prometheus --secret-file").arg(dir.path().join("prometheus.secret"));
    assert_ne!(reader.nodes(cluster.rw.address()).run().await.code, 0);
    until_panel(&dashboard, "Errors", |rate| rate > 0.0).await;

    // A failover and a switchover back, so that one node's series span the gaps between epochs.
    cluster.rw.kill();
    let (_, second) = until_new_rw(&Vec::from_iter(&cluster.ros), first).await;
    until_panel(&dashboard, "Problems", |count| count == 1.0).await;
    cluster.rw.start().await;
    until_new_rw(&Vec::from_iter(cluster.nodes()), first).await;
    cluster.until_all_count().await;
    hand_over(&cluster.client().await, cluster.rw.name()).await;
    let (_, third) = until_new_rw(&Vec::from_iter(cluster.nodes()), second).await;
    until_well(&prometheus, &dashboard, third).await;
    load.stop().await.assert_linearizable();

    // Three kinds of outage: a whole job, one of a job's clusters, and pods that vanish.
    cluster.nodes_mut().for_each(Node::kill);
    prometheus.discover(&targets[..2]);
    lost.rw.kill();
    let pages = [
        "HeadwaterNoWrites headwater",
        "HeadwaterNoWrites headwater lost",
        "HeadwaterNoWrites headwater-orders",
    ];
    until_alerts(&prometheus, r#"severity="page", alertstate="firing""#, &pages).await;
    let down = format!("HeadwaterNodeDown {JOB}");
    let tickets = ["HeadwaterNodeDown headwater", &down, &down, &down];
    until_alerts(&prometheus, r#"alertname="HeadwaterNodeDown", alertstate="firing""#, &tickets).await;
    until_alerts(&prometheus, r#"severity="page""#, &pages).await;
    until_panel(&dashboard, "RW", |count| count == 0.0).await;
    for (namespace, count) in [("kept", 1.0), ("lost", 0.0)] {
        let pods = Dashboard::open(&prometheus, &[("job", "headwater"), ("namespace", namespace)]).await;
        until_panel(&pods, "RW", |shown| shown == count).await;
    }

    // Without its ROs, the RW cannot commit its new epoch, so its positions are on both sides of a gap.
    cluster.rw.start().await;
    let pages = [pages[0], pages[1], "HeadwaterTooFewReplicas headwater-orders"];
    until_alerts(&prometheus, r#"severity="page", alertstate="firing""#, &pages).await;
    until_panel(&dashboard, "Ring buffer usage", |share| share < 0.5).await;

    dashboard.assert_plausible().await;
    let alerts = prometheus.so_far(r#"ALERTS{job="headwater"}"#).await;
    let names = BTreeSet::from_iter(alerts.iter().map(|alert| alert.labels["alertname"].as_str()));
    assert!(!names.contains("HeadwaterStaleRw") && !names.contains("HeadwaterArchiveUnset"), "{alerts:#?}");
    let failures = prometheus.rule_errors().await;
    assert!(failures.is_empty(), "{failures:#?}");
}

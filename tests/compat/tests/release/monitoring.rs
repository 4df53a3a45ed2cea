//! `headwater status`, the HTTP routes and the metrics.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use headwater_harness::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::kit::flags::{HTTP, PG_LISTEN};
use headwater_tests::kit::{ClusterExt, NodeExt, Process};
use serde_json::Value;

use crate::pins::{self, Facts, fields};
use crate::support::{LONG_LEASE, cli, closed_address, cluster_with_lease_holder, succeed};

/// Labels whose values are a fixed set.
const ENUMERATED: [&str; 10] =
    ["problem", "error", "le", "position", "request", "role", "served", "stage", "state", "transport"];

/// An RW and an RO in a state in which every optional field and metric is present.
async fn cluster() -> Cluster {
    let mut cluster = Cluster::stopped(&[]);
    let archive = cluster.dir.path().join("archive");
    fs::create_dir(&archive).unwrap();
    cluster.ros.push(cluster.ro("ro", cluster.rw.address(), "tcp"));
    cluster.rw.set_flags(&[LONG_LEASE]).set("archive", archive.display()).set("archive-every", "100ms");
    cluster.set_all(&[HTTP, PG_LISTEN]).start_all().await;
    let Cluster { rw, ros, dir } = &cluster;
    succeed(&mut cli(dir.path(), rw.address(), "cas s --expected none text --commit flushed~1"));
    rw.until("the log is archived", |status| status.positions.archived.is_some()).await;
    ros[0]
        .until("the lag is known", |status| status.upstream.as_ref().is_some_and(|rw| rw.lag_ms.is_some()))
        .await;
    cluster
}

/// Returns the status code with the media type, and the lines of the body.
pub(crate) async fn get(node: &Node, path: &str) -> (String, impl Iterator<Item = String> + use<>) {
    let mut stream = TcpStream::connect(node.http_address().await).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes()).unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let head: Vec<_> =
        lines.by_ref().take_while(|line| !line.is_empty()).map(|line| line.to_lowercase()).collect();
    let media = head.iter().find_map(|line| line.strip_prefix("content-type: ")?.split(';').next());
    (format!("{} {}", head[0].split(' ').nth(1).unwrap(), media.unwrap_or("-")), lines)
}

async fn events(node: &Node) -> impl Iterator<Item = Value> + use<> {
    get(node, "/events").await.1.filter_map(|line| serde_json::from_str(line.strip_prefix("data:")?).ok())
}

/// Waits for a report in which both nodes responded.
async fn complete_report(mut next: impl FnMut() -> Option<Value>) -> Value {
    let is_complete = |report: &Value| (0..2).all(|i| report["nodes"][i]["status"].is_object());
    eventually("both nodes report their status", async || next().filter(is_complete)).await
}

async fn check_report(section: &str, next: impl FnMut() -> Option<Value>) {
    let mut report = complete_report(next).await;
    for node in report["nodes"].as_array_mut().unwrap() {
        let status = Value::Object(std::mem::take(node["status"].as_object_mut().unwrap()));
        for section in ["any node", status["name"].as_str().unwrap()] {
            pins::check("status.txt", section, &fields(&status));
        }
    }
    pins::check("status.txt", section, &fields(&report));
}

#[tokio::test]
async fn status_fields() {
    let cluster = cluster().await;
    let status = |args: &str| Process::spawn(&mut cli(cluster.dir.path(), cluster.rw.address(), args));
    check_report("status", || status("status").json_line()).await;
    check_report("status", || status("status --watch").json_line()).await;
    let mut events = events(&cluster.rw).await;
    check_report("/events", || events.next()).await;

    // Paused and not killed, so that no other process can take over its port.
    cluster.ros[0].pause();
    let failed = |report: Value| {
        let has_error = |node: &&Value| node["error"].as_str().is_some_and(|error| !error.is_empty());
        let node = report["nodes"].as_array()?.iter().find(has_error)?;
        pins::check("status.txt", "problems", &fields(&report));
        Some(fields(node))
    };
    let node =
        eventually("status reports the RO as failed", async || failed(status("status").json_line()?)).await;
    pins::check("status.txt", "status, unresponsive node", &node);
    let node = eventually("/events reports the RO as failed", async || failed(events.next()?)).await;
    pins::check("status.txt", "/events, unresponsive node", &node);
}

#[tokio::test]
async fn read_lease_fields() {
    let cluster = cluster_with_lease_holder().await;
    let status = || Process::spawn(&mut cli(cluster.dir.path(), cluster.rw.address(), "status")).json_line();
    let mut events = events(&cluster.rw).await;
    for report in [complete_report(status).await, complete_report(|| events.next()).await] {
        for node in report["nodes"].as_array().unwrap() {
            let section = format!("{}, read lease", node["status"]["name"].as_str().unwrap());
            pins::check("status.txt", &section, &fields(&node["status"]));
        }
    }
}

#[tokio::test]
async fn routes() {
    let cluster = cluster().await;
    for node in cluster.nodes() {
        let is_ready = async || Some(get(node, "/readyz").await.0).filter(|head| !head.starts_with("503"));
        let mut facts =
            Facts::from([format!("/readyz: {}", eventually("the node is ready", is_ready).await)]);
        for path in ["/", "/events", "/livez", "/metrics"] {
            facts.insert(format!("{path}: {}", get(node, path).await.0));
        }
        pins::check("routes.txt", "ready node", &facts);
    }
    let (_reserved, closed) = closed_address();
    let mut ro = cluster.ro("detached", &closed, "tcp");
    ro.set("http-listen", "127.0.0.1:0").start().await;
    let mut facts = Facts::new();
    for path in ["/livez", "/readyz"] {
        facts.insert(format!("{path}: {}", get(&ro, path).await.0));
    }
    pins::check("routes.txt", "RO without an RW", &facts);
}

/// The facts in one line of the Prometheus text format.
fn metric_facts(line: &str) -> Vec<String> {
    if let Some(declaration) = line.strip_prefix("# TYPE ") {
        return vec![declaration.replace(' ', ": ")];
    }
    let Some((name, rest)) = line.split_once('{').filter(|_| !line.starts_with('#')) else { return vec![] };
    let labels = rest.split_once('}').unwrap().0.split(',').map(|label| label.split_once('=').unwrap());
    labels
        .map(|(label, value)| {
            format!("{name}{{{label}}}: {}", if ENUMERATED.contains(&label) { value } else { "any" })
        })
        .collect()
}

#[tokio::test]
async fn metrics() {
    let cluster = cluster().await;
    for node in cluster.nodes() {
        let lines = eventually("the node is serving", async || {
            let lines: Vec<_> = get(node, "/metrics").await.1.collect();
            lines.iter().all(|line| line != "headwater_serving 0").then_some(lines)
        });
        let facts = lines.await.iter().flat_map(|line| metric_facts(line)).collect();
        for section in ["any node", node.name()] {
            pins::check("metrics.txt", section, &facts);
        }
    }
}

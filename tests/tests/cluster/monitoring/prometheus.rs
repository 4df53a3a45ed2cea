//! A Prometheus server that evaluates the shipped alerts faster than real time.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use headwater_tests::cluster::{eventually, free_port};
use headwater_tests::kit::Process;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use url::form_urlencoded::Serializer;

use super::read;

/// Of scrapes and of rule evaluations.
const INTERVAL: &str = "500ms";
/// How much sooner than shipped the alerts fire.
const SPEED: u32 = 20;

pub(super) type Labels = BTreeMap<String, String>;

/// One series of a query's result.
#[derive(Debug)]
pub(super) struct Series {
    pub(super) labels: Labels,
    pub(super) values: Vec<f64>,
}

pub(super) struct Prometheus {
    _process: Process,
    address: String,
    dir: PathBuf,
    started: SystemTime,
}

impl Prometheus {
    /// Starts a server in `dir`. `config` may name the rule file alerts.yml, and the target file targets.json.
    pub(super) async fn start(dir: &Path, config: &str) -> Prometheus {
        let global = format!("global: {{ scrape_interval: {INTERVAL}, evaluation_interval: {INTERVAL} }}\n");
        fs::write(dir.join("prometheus.yml"), global + config).unwrap();
        fs::write(dir.join("alerts.yml"), accelerated(&read("deploy/prometheus/alerts.yml"))).unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new("prometheus");
        command.current_dir(dir).args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"]);
        let mut process = Process::spawn(command.args(["--web.listen-address", &address]));
        eventually("Prometheus is ready", async || {
            assert!(!process.has_exited(), "Prometheus has exited");
            process.stderr().find("Server is ready")
        })
        .await;
        Prometheus { _process: process, address, dir: dir.into(), started: SystemTime::now() }
    }

    /// Replaces targets.json, as service discovery would.
    pub(super) fn discover(&self, groups: &[Value]) {
        fs::write(self.dir.join("draft"), Value::from(groups).to_string()).unwrap();
        fs::rename(self.dir.join("draft"), self.dir.join("targets.json")).unwrap();
    }

    /// The query's current result.
    pub(super) async fn now(&self, query: &str) -> Vec<Series> {
        self.series("query", &[("query", query)]).await
    }

    /// The query's result at each scrape since the server started.
    pub(super) async fn so_far(&self, query: &str) -> Vec<Series> {
        let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_secs_f64().to_string();
        let start = seconds(self.started);
        let end = seconds(SystemTime::now());
        self.series("query_range", &[("query", query), ("start", &start), ("end", &end), ("step", INTERVAL)])
            .await
    }

    /// Every value that `label` has had in the series that `selector` matches.
    pub(super) async fn label_values(&self, selector: &str, label: &str) -> Vec<String> {
        serde_json::from_value(self.get(&format!("label/{label}/values"), &[("match[]", selector)]).await)
            .unwrap()
    }

    /// The errors of the rules' latest evaluation.
    pub(super) async fn rule_errors(&self) -> Vec<Value> {
        let groups = self.get("rules", &[]).await;
        let rules = groups["groups"][0]["rules"].as_array().unwrap();
        rules.iter().filter_map(|rule| rule.get("lastError").cloned()).collect()
    }

    async fn series(&self, path: &str, parameters: &[(&str, &str)]) -> Vec<Series> {
        let parse = |series: &Value| {
            let points =
                series["values"].as_array().map_or(std::slice::from_ref(&series["value"]), Vec::as_slice);
            Series {
                labels: serde_json::from_value(series["metric"].clone()).unwrap(),
                values: points.iter().map(|point| point[1].as_str().unwrap().parse().unwrap()).collect(),
            }
        };
        self.get(path, parameters).await["result"].as_array().unwrap().iter().map(parse).collect()
    }

    async fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Value {
        let parameters = Serializer::new(String::new()).extend_pairs(parameters).finish();
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        // With HTTP/1.0, the response is not chunked.
        stream
            .write_all(format!("GET /api/v1/{path}?{parameters} HTTP/1.0\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let mut body: Value =
            serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).expect(&response);
        assert_eq!(body["status"], "success", "{parameters}: {body}");
        body["data"].take()
    }
}

/// The rules, with the time for which each condition must hold divided by [`SPEED`].
fn accelerated(rules: &str) -> String {
    let accelerate =
        |line: &str| match line.split_once("for: ").filter(|(indent, _)| indent.trim().is_empty()) {
            Some((indent, time)) => {
                let time: Duration = humantime::parse_duration(time).unwrap() / SPEED;
                format!("{indent}for: {}ms\n", time.as_millis())
            }
            None => format!("{line}\n"),
        };
    rules.lines().map(accelerate).collect()
}

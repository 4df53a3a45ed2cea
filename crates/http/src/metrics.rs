//! The node's status as Prometheus reads it. Only the count of dropped log lines, which belongs to the process, is not in the status.

mod read_leases;

use headwater_protocol::CommitMode;
use headwater_protocol::status::{NodeReport, NodeStatus, ReplicaStatus, Timing, UpstreamStatus};
use metrics::{Key, Label};
use metrics_exporter_prometheus::LabelSet;
use metrics_exporter_prometheus::formatting::{write_help_line, write_metric_line, write_type_line};

/// Of the text's format.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const COMMIT_STAGES: [&str; 5] = ["append", "flush", "ship", "stamp", "answer"];
const READ_STAGES: [&str; 3] = ["fetch", "wait", "serve"];
const REQUESTS: [&str; 2] = ["read", "write"];

/// Everything that the node says of itself; without a role, only the metrics of the process.
pub(crate) fn text(status: Option<&NodeReport>) -> String {
    let mut text = Text::default();
    text.counter(
        "headwater_log_lines_dropped_total",
        "Log lines dropped because standard error did not accept them.",
        headwater_node::log_lines_dropped(),
    );
    text.gauge(
        "headwater_serving",
        "1 while the node answers, 0 while it reads its log or changes its role.",
        status.is_some(),
    );
    if let Some(status) = status {
        text.node(status);
        text.log(status);
        text.requests(status);
        text.replicas(status);
        if let Some(upstream) = &status.upstream {
            text.upstream(upstream);
        }
        if let Some(failover) = &status.failover {
            text.gauge(
                "headwater_rollback_detected",
                "1 while this RO keeps committed records that its RW has lost.",
                failover.rollback_detected,
            );
        }
        if let Some(lease) = &status.read_lease {
            text.read_lease(lease);
        }
        if let Some(grants) = &status.read_lease_grants {
            text.read_lease_grants(grants);
        }
    }
    text.0
}

/// A number with what tells it from others of its name.
type Sample<'a> = (Vec<(&'static str, &'a str)>, f64);

#[derive(Default)]
struct Text(String);

impl Text {
    fn node(&mut self, status: &NodeStatus) {
        let role = if status.upstream.is_some() { "ro" } else { "rw" };
        let (node, version) = (status.node.to_string(), &*status.version);
        let labels = vec![
            ("cluster", &*status.cluster),
            ("name", &status.name),
            ("node", &node),
            ("role", role),
            ("version", version),
        ];
        self.family("headwater_node_info", "gauge", "Who the node is; always 1.", [(labels, 1.0)]);
        self.gauge("headwater_uptime_seconds", "Time since the process started.", status.uptime_s as f64);
        self.gauge("headwater_epoch", "The epoch that the node is in.", status.epoch.get() as f64);
        self.gauge("headwater_shards", "Shards in the state that reads see.", status.shards as f64);
        self.gauge("headwater_entries", "Entries in that state.", status.entries as f64);
        self.gauge("headwater_data_bytes", "Bytes of the entries' data.", status.data_bytes as f64);
        self.gauge("headwater_connections", "Native clients' connections.", status.connections as f64);
        self.gauge(
            "headwater_fsync_off",
            "1 if what the node writes is not flushed, which is unsafe.",
            status.fsync_off,
        );
    }

    fn log(&mut self, status: &NodeStatus) {
        let at = &status.positions;
        let positions = [
            ("appended", at.appended),
            ("flushed", at.flushed),
            ("visible", at.visible),
            ("archived", at.archived),
            ("received", at.received),
            ("applied", at.applied),
        ];
        let known = positions
            .iter()
            .filter_map(|(name, lsn)| Some((vec![("position", *name)], lsn.as_ref()?.get() as f64)));
        self.family("headwater_position_bytes", "gauge", "Places in the log (LSNs).", known);
        // On the RW what is not visible yet, on an RO what is not applied yet: neither is overwritten.
        let (end, done) = (at.appended.or(at.received), at.visible.or(at.applied));
        let used = end.unwrap_or_default().get().saturating_sub(done.unwrap_or_default().get());
        self.gauge("headwater_ring_size_bytes", "Bytes that the ring has.", status.ring_bytes as f64);
        self.gauge(
            "headwater_ring_used_bytes",
            "Bytes of the ring that are still needed: not yet visible on the RW, not yet applied on an RO.",
            used as f64,
        );
    }

    fn requests(&mut self, status: &NodeStatus) {
        self.family(
            "headwater_reads_total",
            "counter",
            "Reads by how they were served.",
            status.served.iter().map(|(way, count)| (vec![("served", &**way)], *count as f64)),
        );
        self.counter(
            "headwater_strong_reads_total",
            "Strong reads that an RO answered.",
            status.strong_reads,
        );
        self.counter(
            "headwater_timestamp_fetches_total",
            "Round trips from an RO to the RW for timestamps; each can carry several.",
            status.fetches,
        );
        self.counter(
            "headwater_reads_timed_out_total",
            "Reads that could not be served as fresh as asked in time.",
            status.timed_out,
        );
        self.family(
            "headwater_errors_total",
            "counter",
            "Clients' requests answered by an error, by its name, and connections turned away.",
            status.errors.iter().map(|(name, count)| (vec![("error", &**name)], *count as f64)),
        );
        self.histogram(
            "headwater_request_duration_seconds",
            "Clients' requests, from their arrival to their answer; without errors.",
            "request",
            &REQUESTS,
            status,
        );
        self.histogram(
            "headwater_commit_stage_duration_seconds",
            "Stages of a commit on the RW: append by write, ship by piece and RO, the others by batch.",
            "stage",
            &COMMIT_STAGES,
            status,
        );
        self.histogram(
            "headwater_read_stage_duration_seconds",
            "Stages of a read on an RO: each fetch, each wait, and of serving one in 16.",
            "stage",
            &READ_STAGES,
            status,
        );
    }

    fn replicas(&mut self, status: &NodeStatus) {
        if status.upstream.is_some() {
            return;
        }
        let needed = status.commit.map_or(0, CommitMode::replicas);
        self.gauge("headwater_disk_full", "1 while writes are refused for want of space.", status.disk_full);
        self.gauge("headwater_commit_replicas", "ROs that a write waits for by default.", f64::from(needed));
        let replicas = &status.replicas;
        let of = |value: fn(&ReplicaStatus) -> f64| replicas.iter().map(move |ro| (who(ro), value(ro)));
        self.family(
            "headwater_replica_info",
            "gauge",
            "An RO that is attached, and how it is reached; always 1.",
            replicas.iter().map(|ro| {
                let how = [("transport", &*ro.transport), ("source", &*ro.source)];
                ([who(ro), how.to_vec()].concat(), 1.0)
            }),
        );
        self.family(
            "headwater_replica_counts",
            "gauge",
            "1 if a commit may rest on that RO.",
            of(|ro| f64::from(u8::from(ro.uncounted.is_empty()))),
        );
        self.family(
            "headwater_replica_lag_bytes",
            "gauge",
            "Log that is visible and that the RO has not applied.",
            of(|ro| ro.lag_bytes as f64),
        );
        self.family(
            "headwater_replica_silent_seconds",
            "gauge",
            "Time since the RO last wrote its progress.",
            of(|ro| ro.silent_ms as f64 / 1e3),
        );
        self.family(
            "headwater_replica_position_bytes",
            "gauge",
            "How far the log has come on the way to the RO (LSNs).",
            replicas.iter().flat_map(|ro| {
                let positions = [
                    ("shipped", ro.shipped),
                    ("received", ro.received),
                    ("applied", ro.applied),
                    ("persisted", ro.persisted),
                ];
                positions.map(|(name, lsn)| ([who(ro), vec![("position", name)]].concat(), lsn.get() as f64))
            }),
        );
    }

    fn upstream(&mut self, upstream: &UpstreamStatus) {
        let UpstreamStatus { address, connected, transport, lease_ms, lag_bytes, lag_ms, .. } = upstream;
        self.gauge("headwater_upstream_connected", "1 while the RO is attached to its RW.", *connected);
        self.family(
            "headwater_upstream_info",
            "gauge",
            "The RW, and by which transport the RO is attached; always 1.",
            [(vec![("address", &**address), ("transport", transport)], 1.0)],
        );
        self.gauge(
            "headwater_lease_seconds",
            "Time for which the RO may still read strongly without hearing from its RW.",
            *lease_ms as f64 / 1e3,
        );
        self.gauge(
            "headwater_lag_bytes",
            "Log that the RO knows to be visible on its RW and has not applied.",
            *lag_bytes as f64,
        );
        self.family(
            "headwater_lag_seconds",
            "gauge",
            "How long ago the RO's state was the RW's, at most.",
            lag_ms.map(|ms| (Vec::new(), ms as f64 / 1e3)),
        );
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Into<Number>) {
        self.family(name, "gauge", help, [(Vec::new(), value.into().0)]);
    }

    fn counter(&mut self, name: &str, help: &str, count: u64) {
        self.family(name, "counter", help, [(Vec::new(), count as f64)]);
    }

    /// Nothing where there are no samples.
    fn family<'a>(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        samples: impl IntoIterator<Item = Sample<'a>>,
    ) {
        let mut samples = samples.into_iter().peekable();
        if samples.peek().is_some() {
            self.head(name, kind, help);
        }
        for (labels, value) in samples {
            write_metric_line::<&str, _>(&mut self.0, name, None, &label_set(&labels), None, value, None);
        }
    }

    fn histogram(
        &mut self,
        name: &str,
        help: &str,
        label: &'static str,
        values: &[&str],
        status: &NodeStatus,
    ) {
        let timings: Vec<_> =
            values.iter().filter_map(|value| Some((value, status.timings.get(*value)?))).collect();
        if timings.is_empty() {
            return;
        }
        self.head(name, "histogram", help);
        for (value, Timing { counts, sum_s }) in timings {
            let labels = label_set(&[(label, value)]);
            let mut count = 0;
            for (at, more) in counts.iter().enumerate() {
                count += more;
                // The last has no bound.
                let bound = if at + 1 == counts.len() { f64::INFINITY } else { 2_f64.powi(at as i32) / 1e6 };
                let bound = if bound.is_finite() { bound.to_string() } else { "+Inf".into() };
                write_metric_line(
                    &mut self.0,
                    name,
                    Some("bucket"),
                    &labels,
                    Some(("le", bound)),
                    count,
                    None,
                );
            }
            write_metric_line::<&str, _>(&mut self.0, name, Some("sum"), &labels, None, sum_s, None);
            write_metric_line::<&str, _>(&mut self.0, name, Some("count"), &labels, None, count, None);
        }
    }

    fn head(&mut self, name: &str, kind: &str, help: &str) {
        write_help_line(&mut self.0, name, None, None, help);
        write_type_line(&mut self.0, name, None, None, kind);
    }
}

/// Which RO it is: there may be several of one name.
fn who(ro: &ReplicaStatus) -> Vec<(&'static str, &str)> {
    vec![("replica", &ro.name), ("address", &ro.address)]
}

/// What a gauge shows.
struct Number(f64);

impl From<f64> for Number {
    fn from(value: f64) -> Number {
        Number(value)
    }
}

impl From<bool> for Number {
    fn from(value: bool) -> Number {
        Number(f64::from(u8::from(value)))
    }
}

fn label_set(labels: &[(&'static str, &str)]) -> LabelSet {
    let labels: Vec<Label> =
        labels.iter().map(|(name, value)| Label::new(*name, (*value).to_owned())).collect();
    LabelSet::from_key_and_global(&Key::from_parts("", labels), &Default::default())
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;

    use headwater_protocol::status::Role;
    use serde_json::json;

    use super::*;

    pub(crate) fn status(role: Role) -> NodeStatus {
        report(role).status
    }

    /// Of a node that has everything that one of its role can have.
    fn report(role: Role) -> NodeReport {
        let timing = json!({ "counts": [2, 0, 1], "sum_s": 0.5 });
        let mut status = json!({
            "role": role, "name": "a \"node\"", "address": "a:1", "cluster": "c", "cluster_id": null, "version": "0.1.0",
            "uptime_s": 5, "epoch": 1, "shards": 1, "entries": 2, "data_bytes": 3, "connections": 4, "timed_out": 0,
            "strong_reads": 9, "fetches": 3, "served": { "page": 1200 }, "errors": { "overloaded": 7 },
            "timings": { "read": timing }, "ring_bytes": 65536, "commit": "local",
        });
        let more = match role {
            Role::Rw => json!({
                "positions": { "appended": 4096, "flushed": 2048, "visible": 1024, "archived": 0 },
                "timings": { "write": timing, "flush": timing },
                "read_lease_grants": {
                    "duration_ms": 100, "suspensions": 2, "expirations": 3,
                    "holders": [{ "name": "ro", "address": "b:2", "remaining_ms": 90 }],
                },
                "replicas": [{
                    "name": "ro", "address": "b:2", "transport": "shm", "why": "", "shipped": 8, "source": "ring",
                    "received": 8, "applied": 8, "persisted": 8, "uncounted": "", "lag_bytes": 1016, "silent_ms": 20,
                }],
            }),
            Role::Ro => json!({
                "positions": { "flushed": 2048, "received": 2048, "applied": 1024 },
                "timings": { "read": timing, "fetch": timing },
                "read_lease": { "state": "held", "remaining_ms": 80 },
                "failover": { "candidate": false, "rollback_detected": true, "epochs": [] },
                "upstream": {
                    "address": "a:1", "connected": true, "transport": "tcp", "why": "", "lease_ms": 400,
                    "lag_bytes": 1024, "lag_ms": 30,
                },
            }),
        };
        let (all, more) = (status.as_object_mut().unwrap(), more.as_object().unwrap());
        all.extend(more.clone());
        serde_json::from_value(status).unwrap()
    }

    fn exported() -> BTreeSet<String> {
        let text = text(Some(&report(Role::Rw))) + &text(Some(&report(Role::Ro)));
        let names = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
        names.map(String::from).collect()
    }

    #[test]
    fn dashboard_and_alerts_ask_for_what_there_is() {
        let exported = exported();
        for file in [
            include_str!("../../../deploy/grafana/headwater.json"),
            include_str!("../../../deploy/prometheus/alerts.yml"),
        ] {
            let words = file.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            let names: BTreeSet<&str> = words.filter(|word| word.starts_with("headwater_")).collect();
            assert!(!names.is_empty());
            for name in names {
                let family = ["_bucket", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
                assert!(exported.contains(name) || exported.contains(family.unwrap_or(name)), "{name}");
            }
        }
    }

    #[test]
    fn each_metric_is_in_the_documentation_and_each_there_is_one() {
        let page = include_str!("../../../docs/monitoring.md");
        let rows = page.lines().filter_map(|line| line.strip_prefix("| `headwater_")?.split_once('`'));
        let documented: BTreeSet<String> = rows.map(|(name, _)| format!("headwater_{name}")).collect();
        assert_eq!(documented, exported());
    }

    #[test]
    fn a_histogram_counts_upwards_and_labels_are_escaped() {
        let text = text(Some(&report(Role::Rw)));
        for line in [
            r#"headwater_commit_stage_duration_seconds_bucket{stage="flush",le="0.000001"} 2"#,
            r#"headwater_commit_stage_duration_seconds_bucket{stage="flush",le="0.000002"} 2"#,
            r#"headwater_commit_stage_duration_seconds_bucket{stage="flush",le="+Inf"} 3"#,
            r#"headwater_commit_stage_duration_seconds_sum{stage="flush"} 0.5"#,
            r#"headwater_commit_stage_duration_seconds_count{stage="flush"} 3"#,
            r#"headwater_ring_used_bytes 3072"#,
            r#"headwater_errors_total{error="overloaded"} 7"#,
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in\n{text}");
        }
        assert!(text.contains(r#"name="a \"node\"""#), "{text}");
    }

    #[test]
    fn read_leases_are_exported() {
        let text = text(Some(&report(Role::Rw))) + &text(Some(&report(Role::Ro)));
        let samples = text.lines().filter_map(|line| line.strip_prefix("headwater_read_lease_"));
        let nonzero: Vec<_> = samples.filter(|line| !line.ends_with(" 0")).collect();
        assert_eq!(
            nonzero,
            [
                "duration_seconds 0.1",
                "holders 1",
                "suspensions_total 2",
                "expirations_total 3",
                r#"state{state="held"} 1"#
            ]
        );
    }

    #[test]
    fn a_detected_rollback_is_exported() {
        let mut report = report(Role::Ro);
        assert!(text(Some(&report)).contains("\nheadwater_rollback_detected 1\n"));
        report.failover.as_mut().unwrap().rollback_detected = false;
        assert!(text(Some(&report)).contains("\nheadwater_rollback_detected 0\n"));
    }

    #[test]
    fn two_ros_of_one_name_are_told_apart() {
        let mut status = status(Role::Rw);
        let other = ReplicaStatus { address: "c:3".into(), ..status.replicas[0].clone() };
        status.replicas.push(other);
        let text = text(Some(&status.into()));
        let series: Vec<_> = text.lines().filter_map(|line| line.rsplit_once(' ')).collect();
        let names: BTreeSet<_> = series.iter().map(|(name, _)| name).collect();
        assert!(text.contains(r#"headwater_replica_counts{replica="ro",address="c:3"} 1"#), "{text}");
        assert_eq!(names.len(), series.len(), "{text}");
    }

    #[test]
    fn a_node_without_a_role_says_only_that() {
        assert_eq!(text(None).lines().last(), Some("headwater_serving 0"));
    }
}

//! Renders the node's status in the Prometheus text format. Only the count of dropped log lines, which
//! belongs to the process, is not in the status.
//!
//! `headwater status`, the status page and Prometheus therefore agree, a departed RO disappears from all
//! three, and simulated nodes in one process stay separate. Of the `metrics` crates, only the exporter's
//! formatting is used: their recorder is process-wide, and keeps every sample until it is collected.

mod embedded;
mod health;
mod history;
mod read_leases;
mod retention;

use headwater_protocol::CommitMode;
use headwater_protocol::status::{NodeStatus, Positions, ReplicaStatus, Timing, UpstreamStatus};
use metrics::{Key, Label};
use metrics_exporter_prometheus::LabelSet;
use metrics_exporter_prometheus::formatting::{write_help_line, write_metric_line, write_type_line};

/// Of the text's format.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const COMMIT_STAGES: [&str; 5] = ["append", "flush", "ship", "stamp", "answer"];
const READ_STAGES: [&str; 3] = ["fetch", "wait", "serve"];
const REQUESTS: [&str; 2] = ["read", "write"];

/// Everything that the node says of itself; without a role, only the metrics of the process.
pub(crate) fn text(status: Option<&NodeStatus>) -> String {
    let mut text = Text::default();
    text.counter(
        "headwater_log_lines_dropped_total",
        "Log lines dropped because standard error did not accept them.",
        headwater_node::log_lines_dropped(),
    );
    text.gauge("headwater_serving", "1 while serving; 0 during recovery or a role change.", status.is_some());
    if let Some(status) = status {
        text.node(status);
        text.health(status);
        text.log(status);
        text.gauge("headwater_log_format", "Format of the applied log.", f64::from(status.log_format));
        if let Some(history) = &status.history {
            text.history(history);
        }
        if let Some(tolerance) = &status.tolerance {
            let help = "Further members that can fail while enough remain to commit.";
            text.gauge("headwater_write_tolerance", help, tolerance.writes as f64);
            let help =
                "Further members that can fail while enough remain for a promotion that loses no write.";
            text.gauge("headwater_failover_tolerance", help, tolerance.failover as f64);
        }
        if let Some(retention) = &status.retention {
            text.retention(retention);
        }
        text.requests(status);
        text.replicas(status);
        if let Some(upstream) = &status.upstream {
            text.upstream(upstream);
        }
        text.gauge(
            "headwater_rollback_detected",
            "1 while this RO keeps committed records that its RW has lost.",
            status.failover.rollback_detected,
        );
        if let Some(lease) = &status.read_lease {
            text.read_lease(lease);
        }
        if let Some(grants) = &status.read_lease_grants {
            text.read_lease_grants(grants);
        }
        if let Some(embedded) = &status.embedded {
            text.embedded(embedded);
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
        let cluster_id = status.cluster_id.map(|id| id.to_string()).unwrap_or_default();
        let labels = vec![
            ("cluster", &*status.cluster),
            ("cluster_id", &cluster_id),
            ("name", &status.name),
            ("node", &node),
            ("role", role),
            ("version", version),
        ];
        self.family("headwater_node_info", "gauge", "The node's identity; always 1.", [(labels, 1.0)]);
        self.gauge("headwater_uptime_seconds", "Time since the process started.", status.uptime_s as f64);
        self.gauge("headwater_epoch", "Current epoch.", status.epoch.get() as f64);
        self.gauge("headwater_shards", "Visible shards.", status.shards as f64);
        self.gauge("headwater_entries", "Visible entries.", status.entries as f64);
        self.gauge("headwater_data_bytes", "Data size of the visible entries.", status.data_bytes as f64);
        self.gauge("headwater_connections", "Native client connections.", status.connections as f64);
        self.gauge("headwater_fsync_off", "1 if fsync is off, which is unsafe.", status.fsync_off);
    }

    fn log(&mut self, status: &NodeStatus) {
        self.family(
            "headwater_position_bytes",
            "gauge",
            "Log positions (LSNs).",
            by_position(&status.positions),
        );
        let Some(at) = &status.offsets else { return };
        let help = "Bytes of log before each position. Unlike an LSN, it does not jump between epochs.";
        self.family("headwater_offset_bytes", "gauge", help, by_position(at));
        // On the RW what is not visible yet, on an RO what is not applied yet: neither is overwritten.
        let (end, done) = (at.appended.or(at.received), at.visible.or(at.applied));
        let pending = end.unwrap_or_default().get().saturating_sub(done.unwrap_or_default().get());
        // Log from a checkpoint or from recovery can be pending too, and is not in the ring buffer.
        let used = pending.min(status.ring_bytes);
        self.gauge("headwater_ring_size_bytes", "Ring buffer size.", status.ring_bytes as f64);
        self.gauge(
            "headwater_ring_used_bytes",
            "Ring buffer in use: log not yet visible on the RW, not yet applied on an RO.",
            used as f64,
        );
    }

    fn requests(&mut self, status: &NodeStatus) {
        self.family(
            "headwater_reads_total",
            "counter",
            "Reads by the path that served them.",
            status.served.iter().map(|(way, count)| (vec![("served", &**way)], *count as f64)),
        );
        self.counter("headwater_strong_reads_total", "Strong reads that an RO served.", status.strong_reads);
        self.counter(
            "headwater_timestamp_fetches_total",
            "Round trips from an RO to the RW for timestamps; each can carry several.",
            status.fetches,
        );
        self.counter(
            "headwater_reads_timed_out_total",
            "Reads that did not reach the requested freshness in time.",
            status.timed_out,
        );
        self.family(
            "headwater_errors_total",
            "counter",
            "Failed requests by error name, and rejected connections.",
            status.errors.iter().map(|(name, count)| (vec![("error", &**name)], *count as f64)),
        );
        self.histogram(
            "headwater_request_duration_seconds",
            "Request latency, excluding failed requests.",
            "request",
            &REQUESTS,
            status,
        );
        self.histogram(
            "headwater_commit_stage_duration_seconds",
            "Commit latency by stage: append per write, ship per chunk and RO, the others per batch.",
            "stage",
            &COMMIT_STAGES,
            status,
        );
        self.histogram(
            "headwater_read_stage_duration_seconds",
            "Read latency on an RO by stage; serve is sampled for one read in 16.",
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
        self.gauge("headwater_commit_replicas", "ROs that a write waits for by default.", f64::from(needed));
        let replicas = &status.replicas;
        let of = |value: fn(&ReplicaStatus) -> f64| replicas.iter().map(move |ro| (who(ro), value(ro)));
        self.family(
            "headwater_replica_info",
            "gauge",
            "An attached RO and its transport; always 1.",
            replicas.iter().map(|ro| {
                let how = [("transport", &*ro.transport), ("source", &*ro.source)];
                ([who(ro), how.to_vec()].concat(), 1.0)
            }),
        );
        self.family(
            "headwater_replica_counts",
            "gauge",
            "1 if the RO counts toward the commit quorum.",
            of(|ro| f64::from(u8::from(ro.uncounted.is_empty()))),
        );
        self.family(
            "headwater_replica_lag_bytes",
            "gauge",
            "Committed log that the RO has not applied.",
            of(|ro| ro.lag_bytes as f64),
        );
        self.family(
            "headwater_replica_silent_seconds",
            "gauge",
            "Time since the RO last reported progress.",
            of(|ro| ro.silent_ms as f64 / 1e3),
        );
        self.family(
            "headwater_replica_position_bytes",
            "gauge",
            "The RO's replication positions (LSNs).",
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
            "The RW's address and the link's transport; always 1.",
            [(vec![("address", &**address), ("transport", transport)], 1.0)],
        );
        self.gauge(
            "headwater_lease_seconds",
            "Time left on the epoch lease, which strong reads require.",
            *lease_ms as f64 / 1e3,
        );
        self.gauge(
            "headwater_lag_bytes",
            "Log that the RO knows to be committed and has not applied.",
            *lag_bytes as f64,
        );
        self.family(
            "headwater_lag_seconds",
            "gauge",
            "Replication lag: 0 if the RO is caught up, otherwise an upper bound on staleness.",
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

/// A sample for each position that the node has.
fn by_position(at: &Positions) -> impl Iterator<Item = Sample<'static>> + use<> {
    let positions = [
        ("appended", at.appended),
        ("flushed", at.flushed),
        ("visible", at.visible),
        ("archived", at.archived),
        ("received", at.received),
        ("applied", at.applied),
    ];
    positions.into_iter().filter_map(|(name, lsn)| Some((vec![("position", name)], lsn?.get() as f64)))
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
    // The exporter takes a backslash for the start of an escape sequence.
    let labels: Vec<Label> =
        labels.iter().map(|(name, value)| Label::new(*name, value.replace('\\', r"\\"))).collect();
    LabelSet::from_key_and_global(&Key::from_parts("", labels), &Default::default())
}

#[cfg(test)]
pub(crate) mod tests;

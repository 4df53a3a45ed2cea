use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use comfy_table::Cell;
use headwater_client::{ClientError, ReadFrom};
use headwater_protocol::status::{
    MemoryStatus, NodeStatus, Problem, Role, SERVED_BY_LEASE, Tolerance, UpstreamStatus, cluster_problems,
};
use headwater_protocol::text::Name;
use headwater_protocol::{CommitMode, Lsn, Served};
use serde::Serialize;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Output, Verdict};
use crate::units;

mod embedded;
mod history;
mod problems;
mod read_leases;
mod retention;
mod wait;

/// Arguments of `status`.
#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    /// Refresh every second until interrupted
    #[arg(long)]
    watch: bool,
    /// Wait up to this long for a status without problems, and fail if there is none
    #[arg(long, value_name = "TIME", value_parser = headwater_settings::duration, conflicts_with = "watch")]
    wait: Option<Duration>,
}

/// What is known of one node.
#[derive(Serialize, Debug)]
#[serde(untagged)]
enum Node {
    Known { address: String, status: Box<NodeStatus> },
    Silent { address: String, error: String },
}

#[derive(Serialize, Debug)]
struct Report {
    nodes: Vec<Node>,
    problems: Vec<Problem>,
}

/// Shows every node of the cluster: those that were named, and those that they know.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: StatusArgs) -> Result<Exit, Failure> {
    if let Some(limit) = args.wait {
        // An invalid setting does not improve with time.
        cluster.nodes().and(cluster.identity()).and(cluster.deadline())?;
        return wait::until_healthy(out, cluster, limit).await;
    }
    let client = cluster.client(ReadFrom::Replicas).await?;
    let mut second = tokio::time::interval(Duration::from_secs(1));
    loop {
        second.tick().await;
        let report = Report::of(client.status().await);
        if args.watch {
            out.clear_screen()?;
        }
        out.emit(&report, || report.people(out))?;
        if !args.watch {
            return Ok(if report.any_known() { Exit::Done } else { Exit::Failed });
        }
    }
}

impl Report {
    fn of(answers: Vec<(String, Result<NodeStatus, ClientError>)>) -> Report {
        let problems = cluster_problems(&answers);
        let mut nodes: Vec<Node> = answers
            .into_iter()
            .map(|(address, answer)| match answer {
                Ok(status) => Node::Known { address, status: Box::new(status) },
                Err(error) => Node::Silent { address, error: error.to_string() },
            })
            .collect();
        nodes.sort_by_key(|node| match node {
            Node::Known { address, status } => (status.role != Role::Rw, address.clone()),
            Node::Silent { address, .. } => (true, address.clone()),
        });
        Report { nodes, problems }
    }

    fn any_known(&self) -> bool {
        self.nodes.iter().any(|node| matches!(node, Node::Known { .. }))
    }

    fn known(&self) -> impl Iterator<Item = &NodeStatus> {
        self.nodes.iter().filter_map(|node| match node {
            Node::Known { status, .. } => Some(&**status),
            Node::Silent { .. } => None,
        })
    }

    fn people(&self, out: Output) -> String {
        let mut tables = vec![problems::verdict(self), self.nodes(out), self.positions(out), self.reads(out)];
        let known = Vec::from_iter(self.known());
        tables.extend(history::table(out, &known));
        tables.extend(self.known().filter_map(retention::line));
        tables.extend(read_leases::table(out, &known));
        tables.extend(self.known().filter_map(|node| embedded::table(out, node)));
        tables.extend(self.known().filter_map(tolerance));
        tables.extend(problems::list(self));
        tables.join("\n\n")
    }

    fn nodes(&self, out: Output) -> String {
        let numbers = ["epoch", "format", "shards", "entries", "data", "memory", "quota", "clients"];
        let header = [
            "node", "address", "role", "epoch", "uptime", "format", "shards", "entries", "data", "memory",
            "quota", "clients", "state",
        ];
        let optional =
            ["format", "uptime", "clients", "memory", "entries", "quota", "data", "shards", "epoch"];
        let mut table = out.table(header, &numbers).optional(&optional);
        for node in &self.nodes {
            match node {
                Node::Known { address, status } => {
                    let (verdict, state) =
                        problems::of_node(self, address).unwrap_or_else(|| activity(status));
                    let memory = status.health.memory_bytes;
                    table.add_row([
                        Cell::new(Name(&status.name)),
                        Cell::new(address),
                        Cell::new(role(status.role)),
                        Cell::new(status.epoch),
                        Cell::new(humantime::format_duration(Duration::from_secs(status.uptime_s))),
                        Cell::new(status.log_format),
                        Cell::new(units::count(status.shards)),
                        Cell::new(units::count(status.entries)),
                        Cell::new(units::bytes(status.data_bytes)),
                        Cell::new(memory.map_or_else(|| "-".into(), units::bytes)),
                        Cell::new(status.memory.as_ref().map_or_else(|| "-".into(), quota)),
                        Cell::new(units::count(status.connections)),
                        out.verdict(verdict, state),
                    ]);
                }
                Node::Silent { address, .. } => {
                    let mut row = vec![Cell::new("?"), Cell::new(address)];
                    row.resize(header.len() - 1, Cell::new(""));
                    row.push(out.verdict(Verdict::Fail, "unreachable"));
                    table.add_row(row);
                }
            }
        }
        table.to_string()
    }

    fn positions(&self, out: Output) -> String {
        let header = [
            "node",
            "appended",
            "flushed",
            "visible",
            "received",
            "applied",
            "persisted",
            "archived",
            "unapplied",
            "lag",
            "transport",
        ];
        let optional = ["archived", "persisted", "appended", "received", "flushed", "unapplied"];
        let mut table = out.table(header, &header[1..10]).optional(&optional);
        for status in self.known() {
            let positions = &status.positions;
            let lsn = |lsn: Option<Lsn>| lsn.map_or_else(|| "-".into(), |lsn| units::count(lsn.get()));
            let upstream = status.upstream.as_ref();
            table.add_row([
                Name(&status.name).to_string(),
                lsn(positions.appended),
                lsn(positions.flushed),
                lsn(positions.visible),
                lsn(positions.received),
                lsn(positions.applied),
                lsn(self.persisted(&status.address)),
                lsn(positions.archived),
                upstream.map_or_else(|| "-".into(), |up| units::bytes(up.lag_bytes)),
                match upstream {
                    None => "-".into(),
                    Some(up) if up.is_caught_up() => "none".into(),
                    Some(up) => up
                        .lag_ms
                        .map_or_else(|| "unknown".into(), |ms| units::time(Duration::from_millis(ms))),
                },
                upstream.map_or_else(String::new, transport),
            ]);
        }
        table.to_string()
    }

    /// What the RO with that address has on its own disk, as its RW says.
    fn persisted(&self, address: &str) -> Option<Lsn> {
        let ro = self.known().flat_map(|status| &status.replicas).find(|ro| ro.address == address)?;
        Some(ro.persisted)
    }

    fn reads(&self, out: Output) -> String {
        let header = ["node", "strong reads", "fetches", "timed out", "reads by path"];
        let mut table = out.table(header, &header[1..4]).optional(&["fetches", "timed out"]);
        for status in self.known() {
            table.add_row([
                Name(&status.name).to_string(),
                units::count(status.strong_reads),
                units::count(status.fetches),
                units::count(status.timed_out),
                served(&status.served),
            ]);
        }
        table.to_string()
    }
}

/// `None` unless the node is an RW with other members.
fn tolerance(rw: &NodeStatus) -> Option<String> {
    let Tolerance { writes, failover, .. } = rw.tolerance.as_ref().filter(|_| rw.members.nodes.len() > 1)?;
    let mut line = format!("further failures tolerated: {writes} for writes, {failover} for a failover");
    if rw.commit == Some(CommitMode::Local) && rw.failover.annotations.commit_auto != Some(true) {
        line += "; with `local`, losing the RW can lose writes";
    }
    if let Some(etcd) = rw.health.etcd_members.as_ref() {
        line += &format!("; etcd members up: {} of {}", etcd.total.saturating_sub(etcd.down), etcd.total);
    }
    Some(line)
}

/// The share of the memory quota that is in use.
fn quota(memory: &MemoryStatus) -> String {
    let percent = memory.used_bytes.saturating_mul(100) / memory.quota_bytes.max(1);
    format!("{percent}% of {}", units::bytes(memory.quota_bytes))
}

/// What a node without problems is doing.
fn activity(status: &NodeStatus) -> (Verdict, String) {
    if status.failover.candidate {
        return (Verdict::Warn, "promoted: waiting for the previous epoch's leases to expire".into());
    }
    if status.role == Role::Ro {
        return (Verdict::Ok, "replicating".into());
    }
    let replicas = status.replicas.iter().map(|ro| {
        let source = if ro.source == "ring" { String::new() } else { format!(", from {}", ro.source) };
        let counted = if ro.uncounted.is_empty() { "" } else { ", not a member" };
        format!("{} ({}{source}{counted})", Name(&ro.name), ro.transport)
    });
    let replicas = replicas.collect::<Vec<_>>().join(", ");
    let mut text =
        if replicas.is_empty() { "no ROs attached".into() } else { format!("ships to {replicas}") };
    if let Some(mode) = status.commit.filter(|mode| *mode != CommitMode::Local) {
        text = format!("{text}; commit mode {mode}");
    }
    (Verdict::Ok, text)
}

pub(crate) fn role(role: Role) -> &'static str {
    match role {
        Role::Rw => "RW",
        Role::Ro => "RO",
    }
}

/// Which one, and why not a better one.
fn transport(upstream: &UpstreamStatus) -> String {
    match (upstream.connected, upstream.why.as_str()) {
        (false, _) => "none: not attached".into(),
        (true, "") => upstream.transport.clone(),
        (true, why) => format!("{} ({why})", upstream.transport),
    }
}

/// The ways that were used: the read lease, then in the order of [`Served::ALL`].
fn served(reads: &BTreeMap<String, u64>) -> String {
    let ways = [SERVED_BY_LEASE].into_iter().chain(Served::ALL.map(Served::name));
    let used = ways.filter_map(|way| {
        let reads = reads.get(way).copied().filter(|reads| *reads > 0)?;
        Some(format!("{way} {}", units::count(reads)))
    });
    used.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(role: &str, upstream: Value) -> NodeStatus {
        let status = json!({
            "role": role, "name": role, "address": "b:2", "cluster": "c", "cluster_id": null, "version": "0.1.0",
            "uptime_s": 5, "epoch": 1, "positions": { "applied": 4096 }, "shards": 1, "entries": 2, "data_bytes": 3,
            "connections": 0, "served": { "page": 1200, "rw": 0, "local": 7 }, "timed_out": 0, "strong_reads": 9,
            "fetches": 3, "upstream": upstream,
        });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn with_the_rw_down_its_ros_are_still_shown() {
        let away = json!({
            "address": "a:1", "connected": false, "transport": "", "why": "connection refused", "lease_ms": 0,
            "lag_bytes": 0, "lag_ms": 1500,
        });
        let refused = ClientError::Unreachable { address: "a:1".into(), why: "refused".into() };
        let report = Report::of(vec![("a:1".into(), Err(refused)), ("b:2".into(), Ok(node("ro", away)))]);
        assert!(report.any_known());
        let text = report.people(Output::plain(u16::MAX));
        for expected in [
            "a:1 cannot be reached",
            "Not attached to the RW: connection refused",
            "No RW",
            "4,096",
            "1.50 s",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        let json = serde_json::to_value(&report).unwrap();
        assert!(json["nodes"][0]["error"].as_str().unwrap().contains("refused"));
        assert_eq!(json["nodes"][1]["status"]["positions"]["applied"], 4096);
    }

    #[test]
    fn the_first_line_is_the_verdict() {
        let verdict =
            |answers| Report::of(answers).people(Output::plain(80)).lines().next().unwrap().to_owned();
        let up = |node: NodeStatus| (node.address.clone(), Ok(node));
        let down = |address: &str| {
            (
                address.to_owned(),
                Err(ClientError::Unreachable { address: address.into(), why: "refused".into() }),
            )
        };
        let rw = node("rw", Value::Null);
        let mut unflushed = rw.clone();
        unflushed.fsync_off = true;
        assert_eq!(verdict(vec![up(rw.clone())]), "healthy: no problems");
        assert_eq!(verdict(vec![up(rw), down("a:1")]), "degraded: 1 warning (unreachable)");
        assert_eq!(verdict(vec![up(unflushed.clone())]), "critical: 1 critical problem (fsync-off)");
        assert_eq!(
            verdict(vec![up(unflushed), down("a:1"), down("c:3")]),
            "critical: 1 critical problem (fsync-off), 2 warnings (unreachable)"
        );
        assert_eq!(verdict(vec![down("a:1")]), "unknown: no node responds");
    }

    #[test]
    fn history_files_have_a_table_once_there_are_any() {
        let mut rw = node("rw", Value::Null);
        (rw.history, rw.archive) = (Some(Default::default()), Some(Default::default()));
        assert!(!text_of([rw.clone()]).contains("history files"));
        let history = json!({
            "files": 1, "disk_bytes": 2, "entries": 3, "data_bytes": 4, "read_bytes": 5, "written_bytes": 6,
            "offloaded_files": 9, "offloaded_bytes": 10, "fetched_bytes": 11,
        });
        rw.history = serde_json::from_value(history).unwrap();
        let archive = rw.archive.as_mut().unwrap();
        (archive.history_files, archive.history_bytes) = (7, 8);
        let text = Vec::from_iter(text_of([rw]).split_whitespace()).join(" ");
        assert!(
            text.contains("rw 1 2 B 3 4 B 5 B 6 B rw (offloaded) 9 10 B - - 11 B - (archive) 7 8 B - - - -"),
            "{text}"
        );
    }

    #[test]
    fn retention_is_shown_once_there_are_policies() {
        let text = |retention| {
            let mut rw = node("rw", Value::Null);
            rw.retention = serde_json::from_value(retention).unwrap();
            text_of([rw])
        };
        assert!(!text(json!({ "paused": true })).contains("retention"));
        let text = text(json!({ "policies": 2, "passes": 3, "removed_entries": 4 }));
        assert!(text.ends_with("retention on rw: 2 policies; 4 entries removed in 3 passes"), "{text}");
    }

    fn ro_with_lease(state: &str) -> NodeStatus {
        let mut ro = node("ro", Value::Null);
        ro.read_lease = serde_json::from_value(json!({ "state": state, "remaining_ms": 0 })).unwrap();
        ro
    }

    fn text_of<const N: usize>(nodes: [NodeStatus; N]) -> String {
        Report::of(nodes.map(|node| (node.address.clone(), Ok(node))).into()).people(Output::plain(u16::MAX))
    }

    #[test]
    fn read_leases_are_shown_in_every_state() {
        let mut rw = node("rw", Value::Null);
        let holder = json!({ "name": "far", "address": "b:2", "remaining_ms": 90 });
        let grants = json!({ "duration_ms": 100, "holders": [holder], "suspensions": 1, "expirations": 2 });
        rw.read_lease_grants = serde_json::from_value(grants).unwrap();
        let mut holder = ro_with_lease("held");
        holder.served.insert(SERVED_BY_LEASE.into(), 5);
        let text = text_of([rw, holder, ro_with_lease("a-later-state")]);
        for expected in [
            "commits wait for far",
            "100ms, 1 suspension, 2 expirations",
            "lease 5, local 7",
            "held: ",
            "unknown: ",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    fn rw_with_embedded(replicas: &[(&str, &str)]) -> NodeStatus {
        let replicas = Vec::from_iter(replicas.iter().map(|(name, peer)| {
            json!({
                "name": name, "peer": peer, "transport": "verbs", "applied": 8, "lag_bytes": 1_000_000,
                "silent_ms": 120, "read_lease": true,
            })
        }));
        let embedded = json!({ "max": 64, "read_leases": true, "replicas": replicas });
        let mut rw = node("rw", Value::Null);
        rw.embedded = serde_json::from_value(embedded).unwrap();
        rw
    }

    #[test]
    fn embedded_replicas_are_shown_only_if_attached() {
        assert!(!text_of([rw_with_embedded(&[]), node("rw", Value::Null)]).contains("embedded"));
        let text = text_of([rw_with_embedded(&[("embedded-4194304", "192.168.100.200:54321")])]);
        let words = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(
            words.contains("embedded-4194304 192.168.100.200:54321 verbs 976.6 KiB 120 ms held"),
            "{text}"
        );
        assert!(words.ends_with("1 attached to rw; embedded_max is 64"), "{text}");
    }

    #[test]
    fn long_embedded_names_wrap_at_80_columns() {
        let rw = rw_with_embedded(&[(&"Z".repeat(128), "[2001:db8:1111:2222:3333:4444:5555:6666]:54321")]);
        let text = embedded::table(Output::plain(80), &rw).unwrap();
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert_eq!(text.matches('Z').count(), 128, "{text}");
    }

    #[test]
    fn the_share_of_the_memory_quota_is_shown() {
        let mut rw = node("rw", Value::Null);
        rw.memory = serde_json::from_value(json!({ "used_bytes": 1 << 20, "quota_bytes": 4 << 20 })).unwrap();
        let text = text_of([rw]);
        assert!(text.contains("25% of 4"), "{text}");
    }

    #[test]
    fn unused_read_leases_are_not_shown() {
        let text = text_of([node("rw", Value::Null), ro_with_lease("off")]);
        assert!(!text.contains("read lease"), "{text}");
    }

    #[test]
    fn only_used_read_paths_are_shown() {
        assert_eq!(served(&node("rw", Value::Null).served), "local 7, page 1,200");
    }
}

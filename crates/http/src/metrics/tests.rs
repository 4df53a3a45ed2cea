use std::collections::BTreeSet;

use headwater_protocol::status::{ProblemKind, Role};
use serde_json::json;

use super::*;

pub(crate) fn status(role: Role) -> NodeStatus {
    report(role)
}

/// Of a node that has everything that one of its role can have.
fn report(role: Role) -> NodeStatus {
    let timing = json!({ "counts": [2, 0, 1], "sum_s": 0.5 });
    let mut status = json!({
        "role": role, "name": "a \"node\"", "address": "a:1", "cluster": "c", "cluster_id": null, "version": "0.1.0",
        "uptime_s": 5, "epoch": 1, "shards": 1, "entries": 2, "data_bytes": 3, "connections": 4, "timed_out": 0,
        "strong_reads": 9, "fetches": 3, "served": { "page": 1200 }, "errors": { "overloaded": 7 },
        "timings": { "read": timing }, "ring_bytes": 65536, "commit": "local", "log_format": 3,
        "memory": { "used_bytes": 512, "quota_bytes": 2048, "client_bytes": 64, "client_budget_bytes": 128 },
        "history": {
            "files": 1, "disk_bytes": 2, "corrupt_files": 3, "entries": 4, "data_bytes": 5, "read_bytes": 6,
            "written_bytes": 7, "offloaded_files": 8, "offloaded_bytes": 9, "fetched_bytes": 10, "idle_shards": 11,
        },
    });
    let embedded = |lag_bytes: u64, read_lease: bool| {
        json!({
            "name": "app", "peer": "c:3", "transport": "tcp", "applied": 8, "lag_bytes": lag_bytes, "silent_ms": 20,
            "read_lease": read_lease,
        })
    };
    let more = match role {
        Role::Rw => json!({
            "tolerance": { "writes": 1, "failover": 1 },
            "positions": { "appended": 4096, "flushed": 2048, "visible": 1024, "archived": 0 },
            "offsets": { "appended": 4096, "flushed": 2048, "visible": 1024, "archived": 0 },
            "timings": { "write": timing, "flush": timing },
            "archive": {
                "interval_ms": 1000, "lag_ms": 90_000, "has_gap": false, "history_files": 8, "history_bytes": 9,
            },
            "read_lease_grants": {
                "duration_ms": 100, "suspensions": 2, "expirations": 3,
                "holders": [{ "name": "ro", "address": "b:2", "remaining_ms": 90 }],
            },
            "retention": { "policies": 1, "passes": 2, "removed_entries": 3, "clock_lag_ms": 4500 },
            "embedded": { "max": 64, "read_leases": true, "replicas": [embedded(16, true), embedded(40, false)] },
            "replicas": [{
                "name": "ro", "address": "b:2", "transport": "shm", "why": "", "shipped": 8, "source": "ring",
                "received": 8, "applied": 8, "persisted": 8, "uncounted": "", "lag_bytes": 1016, "silent_ms": 20,
            }],
        }),
        Role::Ro => json!({
            "positions": { "flushed": 2048, "received": 2048, "applied": 1024 },
            "offsets": { "flushed": 2048, "received": 2048, "applied": 1024 },
            "timings": { "read": timing, "fetch": timing },
            "keeps_log": true,
            "health": {
                "memory_bytes": 4096, "staleness_ms": 30, "has_archive": true, "scrubbed_ms_ago": 500,
                "scrub_corruptions": 2, "disk": { "available_bytes": 3 }, "users_digest": "0f",
            },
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
fn the_dashboard_and_alerts_use_only_existing_metrics() {
    let exported = exported();
    for file in [
        include_str!("../../../../deploy/grafana/headwater.json"),
        include_str!("../../../../deploy/prometheus/alerts.yml"),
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
fn exported_and_documented_metrics_match() {
    let page = include_str!("../../../../docs/operations/monitoring.md");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `headwater_")?.split_once('`'));
    let documented: BTreeSet<String> = rows.map(|(name, _)| format!("headwater_{name}")).collect();
    assert_eq!(documented, exported());
}

#[test]
fn each_problem_has_an_alert_a_definition_and_a_runbook() {
    for name in ProblemKind::ALL.iter().map(|kind| kind.name()) {
        for (file, expected) in [
            (include_str!("../../../../deploy/prometheus/alerts.yml"), format!(" problem: {name}\n")),
            (include_str!("../../../../docs/operations/monitoring.md"), format!("| `{name}` |")),
            (include_str!("../../../../docs/operations/runbooks.md"), format!("`{name}`")),
        ] {
            // Only a client can have this problem, so no node's metrics can show it.
            let needs_no_alert = name == ProblemKind::NoRoute.name() && expected.starts_with(" problem:");
            assert!(needs_no_alert || file.contains(&expected), "{expected}");
        }
    }
}

#[test]
fn ring_usage_excludes_the_gap_between_epochs_and_never_exceeds_the_ring() {
    const START: u64 = 1 << 40;
    let epoch = |epoch: u64, start: u64, previous_end: u64| {
        json!({
            "epoch": epoch, "start": start, "previous_end": previous_end, "previous_chain": 0, "lease_ms": 1,
            "node": "00000000-0000-0000-0000-000000000000",
        })
    };
    let history = serde_json::from_value(json!([epoch(1, 0, 0), epoch(2, START, 100_000)])).unwrap();
    for (role, positions, used) in [
        (Role::Rw, json!({ "appended": START + 80, "visible": 100_000 }), 80),
        (Role::Ro, json!({ "received": START + 80, "applied": 99_000 }), 1080),
        (Role::Ro, json!({ "received": START + 80, "applied": 0 }), 65536),
    ] {
        let mut report = report(role);
        report.positions = serde_json::from_value(positions).unwrap();
        report.set_offsets(&history);
        let text = text(Some(&report));
        assert!(text.contains(&format!("\nheadwater_ring_used_bytes {used}\n")), "{used}: {text}");
    }
}

#[test]
fn histograms_are_cumulative_and_labels_are_escaped() {
    let text = text(Some(&report(Role::Rw)));
    for line in [
        r#"headwater_commit_stage_duration_seconds_bucket{stage="flush",le="0.000001"} 2"#,
        r#"headwater_commit_stage_duration_seconds_bucket{stage="flush",le="0.000002"} 2"#,
        r#"headwater_commit_stage_duration_seconds_bucket{stage="flush",le="+Inf"} 3"#,
        r#"headwater_commit_stage_duration_seconds_sum{stage="flush"} 0.5"#,
        r#"headwater_commit_stage_duration_seconds_count{stage="flush"} 3"#,
        r#"headwater_archive_lag_seconds 90"#,
        r#"headwater_problem{problem="archive-late"} 1"#,
        r#"headwater_problem{problem="archive-gap"} 0"#,
        r#"headwater_memory_used_bytes 512"#,
        r#"headwater_memory_quota_bytes 2048"#,
        r#"headwater_memory_client_bytes 64"#,
        r#"headwater_memory_client_budget_bytes 128"#,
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
fn embedded_replicas_are_exported_without_their_names() {
    let mut rw = report(Role::Rw);
    rw.embedded
        .as_mut()
        .unwrap()
        .replicas
        .iter_mut()
        .for_each(|replica| replica.rdma_fallback = Some("mtu".into()));
    let text = text(Some(&rw)) + &text(Some(&report(Role::Ro)));
    let samples = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("headwater_embedded_")));
    let (totals, fallbacks) = samples.split_at(4);
    assert_eq!(totals, ["replicas 2", "replicas_max 64", "read_lease_holders 1", "lag_bytes 40"]);
    let counts = [
        ("mtu", 2),
        ("unreachable", 0),
        ("locked_memory", 0),
        ("address", 0),
        ("link_failed", 0),
        ("other", 0),
    ];
    assert_eq!(
        fallbacks,
        counts.map(|(cause, count)| format!("rdma_fallbacks{{cause=\"{cause}\"}} {count}"))
    );
}

#[test]
fn history_files_are_exported() {
    let text = text(Some(&report(Role::Rw)));
    let samples =
        |prefix| Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix(prefix))).join(", ");
    assert_eq!(
        samples("headwater_history_"),
        "files 1, disk_bytes 2, corrupt_files 3, entries 4, data_bytes 5, offloaded_files 8, offloaded_bytes 9, \
         idle_shards 11, read_bytes_total 6, written_bytes_total 7, fetched_bytes_total 10"
    );
    assert_eq!(samples("headwater_archive_history_"), "files 8, bytes 9");
}

#[test]
fn retention_is_exported() {
    let text = text(Some(&report(Role::Rw))) + &text(Some(&report(Role::Ro)));
    let samples = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("headwater_retention_")));
    assert_eq!(samples, ["policies 1", "passes_total 2", "removed_entries_total 3", "clock_lag_seconds 4.5"]);
}

#[test]
fn a_detected_rollback_is_exported() {
    let mut report = report(Role::Ro);
    assert!(text(Some(&report)).contains("\nheadwater_rollback_detected 1\n"));
    report.failover.rollback_detected = false;
    assert!(text(Some(&report)).contains("\nheadwater_rollback_detected 0\n"));
}

#[test]
fn two_ros_with_one_name_have_distinct_series() {
    let mut status = status(Role::Rw);
    let other = ReplicaStatus { address: "c:3".into(), ..status.replicas[0].clone() };
    status.replicas.push(other);
    let text = text(Some(&status));
    let series: Vec<_> = text.lines().filter_map(|line| line.rsplit_once(' ')).collect();
    let names: BTreeSet<_> = series.iter().map(|(name, _)| name).collect();
    assert!(text.contains(r#"headwater_replica_counts{replica="ro",address="c:3"} 1"#), "{text}");
    assert_eq!(names.len(), series.len(), "{text}");
}

#[test]
fn a_node_without_a_role_exports_only_that_state() {
    assert_eq!(text(None).lines().last(), Some("headwater_serving 0"));
}

#[test]
fn a_label_keeps_every_backslash() {
    let mut report = report(Role::Rw);
    report.name = r#"a\\b\"c"#.into();
    let text = text(Some(&report));
    assert!(text.contains(r#"name="a\\\\b\\\"c""#), "{text}");
}

use serde_json::{Value, json};
use uuid::Uuid;

use super::*;

fn member(id: u128, address: &str) -> Value {
    json!({ "node": Uuid::from_u128(id), "name": "n", "address": address, "counts": true })
}

/// A healthy node, with the values at some JSON pointers replaced.
fn node(role: &str, changes: &Value) -> NodeStatus {
    let mut node = json!({
        "role": role, "name": role, "address": role, "cluster": "c", "version": "1", "uptime_s": 5, "epoch": 1,
        "positions": {}, "shards": 0, "entries": 0, "data_bytes": 0, "connections": 0, "served": {}, "timed_out": 0,
        "strong_reads": 0, "fetches": 0, "commit": "flushed 1", "health": {}, "failover": {},
        "memory": { "used_bytes": 90, "quota_bytes": 100 }, "history": { "files": 3 },
        "members": { "epoch": 1, "revision": 1, "nodes": [member(0, "rw"), member(1, "ro")] },
    });
    if role == "rw" {
        node["archive"] = json!({ "interval_ms": 60_000, "lag_ms": 0, "has_gap": false });
        node["replicas"] = json!([{
            "name": "ro", "address": "ro", "transport": "tcp", "why": "", "shipped": 8, "source": "ring",
            "received": 8, "applied": 8, "lag_bytes": 0, "silent_ms": 0,
        }]);
    } else {
        node["read_lease"] = json!({ "state": "held", "remaining_ms": 1 });
        node["upstream"] = json!({
            "address": "rw", "connected": true, "transport": "tcp", "why": "", "lease_ms": 1, "lag_bytes": 0, "lag_ms": 0,
        });
    }
    for (pointer, value) in changes.as_object().unwrap() {
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        node.pointer_mut(parent).unwrap()[field] = value.clone();
    }
    serde_json::from_value(node).unwrap()
}

fn kinds(problems: &[Problem]) -> Vec<ProblemKind> {
    problems.iter().map(|problem| problem.kind).collect()
}

#[test]
fn each_degraded_state_is_found_and_nothing_else() {
    let cases: &[(&str, Value, &[ProblemKind])] = &[
        ("rw", json!({}), &[]),
        ("ro", json!({ "/health": {}, "/failover": {}, "/read_lease": null }), &[]),
        ("rw", json!({ "/disk_full": true, "/fsync_off": true }), &[DiskFull, FsyncOff]),
        ("ro", json!({ "/disk_full": true, "/health/disk_wait_ms": 9000 }), &[DiskFull]),
        ("ro", json!({ "/health/disk_wait_ms": 5001 }), &[DiskStalled]),
        ("rw", json!({ "/memory": null }), &[]),
        ("ro", json!({ "/memory/used_bytes": 91 }), &[MemoryLow]),
        ("ro", json!({ "/memory/used_bytes": 99, "/history/evictable_head_bytes": 9 }), &[]),
        ("rw", json!({ "/memory/used_bytes": 99, "/memory/exhausted": true }), &[MemoryFull]),
        ("ro", json!({ "/memory/exhausted": true, "/upstream/connected": false }), &[ReplicaTooSmall]),
        ("ro", json!({ "/history": null }), &[]),
        ("ro", json!({ "/history/corrupt_files": 1 }), &[HistoryCorrupt]),
        ("ro", json!({ "/history/offload_error": "e" }), &[OffloadFailing]),
        ("rw", json!({ "/history/error": "e", "/memory/used_bytes": 91 }), &[HistoryFailing, MemoryLow]),
        ("rw", json!({ "/retention": { "paused": true } }), &[]),
        ("rw", json!({ "/retention": { "policies": 1, "paused": true } }), &[RetentionUnenforced]),
        ("rw", json!({ "/retention": { "clock_doubt": "it is behind" } }), &[RetentionClock]),
        ("rw", json!({ "/retention": { "error": "e" } }), &[RetentionUnenforced]),
        ("rw", json!({ "/retention": { "policies": 1, "running_ms": 1_800_000, "clock_lag_ms": 9 } }), &[]),
        ("rw", json!({ "/retention": { "policies": 1, "running_ms": 1_800_001 } }), &[RetentionUnenforced]),
        ("rw", json!({ "/replicas": [] }), &[TooFewReplicas, MemberMissing]),
        ("rw", json!({ "/replicas": [], "/commit": "local" }), &[MemberMissing]),
        ("rw", json!({ "/members/nodes": [member(1, "ro"), member(2, "ro")] }), &[MemberMissing]),
        ("rw", json!({ "/replicas/0/uncounted": "new" }), &[TooFewReplicas, ReplicaUncounted]),
        ("rw", json!({ "/replicas/0/uncounted": "no log", "/members/nodes": [], "/commit": "local" }), &[]),
        ("rw", json!({ "/health/quorum_lease_expired": true }), &[TooFewReplicas]),
        ("rw", json!({ "/archive/lag_ms": 150_000 }), &[]),
        ("rw", json!({ "/archive/lag_ms": 150_001 }), &[ArchiveLate]),
        ("rw", json!({ "/archive/error": "e", "/archive/has_gap": true }), &[ArchiveGap, ArchiveFailing]),
        ("rw", json!({ "/health/checkpoint_error": "e" }), &[CheckpointFailing]),
        ("ro", json!({ "/health/etcd_error": "e" }), &[EtcdUnavailable]),
        ("ro", json!({ "/health/election": { "error": "e" } }), &[FailoverImpossible]),
        ("ro", json!({ "/health/reload_errors": ["e"] }), &[ReloadFailing]),
        ("ro", json!({ "/health/certificate_errors": ["e"] }), &[CertificateInvalid]),
        ("rw", json!({ "/health/expiring_certificates": ["e"] }), &[CertificateExpiring]),
        ("ro", json!({ "/health/reserve_error": "e" }), &[ReserveMissing]),
        ("ro", json!({ "/health/disk_slow_ms": 1600 }), &[DiskSlow]),
        ("ro", json!({ "/health/disk_low_bytes": 0 }), &[DiskLow]),
        ("rw", json!({ "/health/disk": { "low": true } }), &[DiskLow]),
        ("ro", json!({ "/health/disk_low_bytes": 0, "/disk_full": true }), &[DiskFull]),
        ("rw", json!({ "/health/overloaded_ms_ago": 0 }), &[Overloaded]),
        ("rw", json!({ "/health/overloaded_ms_ago": 60_000 }), &[]),
        ("ro", json!({ "/health/connection_rejected_ms_ago": 9 }), &[ConnectionsRejected]),
        ("ro", json!({ "/health/log_dropped_ms_ago": 9 }), &[LogLinesDropped]),
        ("rw", json!({ "/health/clock_jump": { "by_ms": -9000, "ms_ago": 899_999 } }), &[ClockJumped]),
        ("rw", json!({ "/health/clock_jump": { "by_ms": -9000, "ms_ago": 900_000 } }), &[]),
        ("ro", json!({ "/upstream/connected": false, "/read_lease/state": "waiting" }), &[Detached]),
        ("ro", json!({ "/upstream/connected": false, "/failover/candidate": true }), &[]),
        ("ro", json!({ "/failover/rollback_detected": true }), &[RollbackDetected]),
        ("rw", json!({ "/write_losses": [{ "epoch": 2, "after": 8, "proven": false }] }), &[WritesLost]),
        ("rw", json!({ "/tolerance": { "failover": 0, "absent": ["a"] } }), &[FailoverImpossible]),
        ("rw", json!({ "/tolerance": { "failover": 1, "absent": ["a"] } }), &[]),
        ("rw", json!({ "/tolerance": { "failover": 0 } }), &[]),
        ("ro", json!({ "/failover/doubt": 1 }), &[LogInDoubt]),
        ("ro", json!({ "/upstream/lag_ms": 2000 }), &[]),
        ("ro", json!({ "/upstream/lag_ms": 2000, "/upstream/lag_bytes": 8 }), &[Lagging]),
        ("ro", json!({ "/upstream/lag_ms": 2000, "/upstream/lease_ms": 0 }), &[Lagging]),
        ("ro", json!({ "/upstream/lag_ms": null }), &[Lagging]),
        ("ro", json!({ "/read_lease/state": "suspended" }), &[ReadLeaseMissing]),
        ("ro", json!({ "/health/rdma_fallback": "mtu" }), &[RdmaUnused]),
    ];
    for (role, changes, expected) in cases {
        assert_eq!(kinds(&node(role, changes).problems()), *expected, "{role} {changes}");
    }
    for kind in ProblemKind::ALL {
        assert_eq!(cases.iter().any(|case| case.2.contains(kind)), kind.is_local(), "{kind:?}");
    }
}

#[test]
fn a_cluster_needs_exactly_one_rw() {
    let up =
        |role, epoch: u64| (format!("{role}{epoch}"), Ok::<_, &str>(node(role, &json!({ "/epoch": epoch }))));
    let down = || ("down".to_owned(), Err("refused"));
    assert_eq!(kinds(&cluster_problems(&[up("rw", 2), up("ro", 1)])), []);
    let detached = ("ro".to_owned(), Ok(node("ro", &json!({ "/upstream/connected": false }))));
    assert_eq!(kinds(&cluster_problems(&[down(), detached])), [NoRw, Unreachable, Detached]);
    assert_eq!(kinds(&cluster_problems(&[down()])), [Unreachable]);
    let split = cluster_problems(&[up("rw", 2), up("rw", 1)]);
    assert_eq!((kinds(&split), split[0].address.as_deref()), (vec![StaleRw], Some("rw1")));
}

#[test]
fn every_node_that_can_be_the_rw_needs_the_archive() {
    let lacking = |rw: bool, ro: Option<bool>, keeps_log: bool| {
        let nodes = [("rw", Some(rw)), ("ro", ro)].map(|(role, has_archive)| {
            let mut report = node(role, &json!({}));
            report.health.has_archive = has_archive;
            report.keeps_log = keeps_log;
            (role.to_owned(), Ok::<_, String>(report))
        });
        let problems = cluster_problems(&nodes);
        assert!(problems.iter().all(|problem| problem.kind == ArchiveUnset));
        String::from_iter(problems.into_iter().filter_map(|problem| problem.address))
    };
    assert_eq!([lacking(true, Some(false), true), lacking(false, Some(true), true)], ["ro", "rw"]);
    assert_eq!([lacking(true, Some(true), true), lacking(false, Some(false), true)], ["", ""]);
    assert_eq!([lacking(true, None, true), lacking(true, Some(false), false)], ["", ""]);
}

#[test]
fn a_node_that_the_members_reach_is_not_reported_as_down() {
    let found = |role: &str, changes: Value, silent: &str| {
        kinds(&cluster_problems(&[
            ("tunnel".to_owned(), Ok(node(role, &changes))),
            (silent.into(), Err("refused")),
        ]))
    };
    assert_eq!(found("ro", json!({ "/failover/promotion_quorum": 2 }), "rw"), [NoRoute]);
    assert_eq!(found("ro", json!({ "/upstream/lease_ms": 0 }), "rw"), [NoRw, Unreachable]);
    assert_eq!(found("ro", json!({}), "mistyped"), [Unreachable]);
    assert_eq!(found("rw", json!({}), "ro"), [NoRoute]);
    assert_eq!(found("rw", json!({ "/replicas/0/silent_ms": 1001 }), "ro"), [Unreachable]);
    let idle = json!({ "/replicas/0/silent_ms": 5000, "/health/voter_settings": { "lease": "10s" } });
    assert_eq!(found("rw", idle, "ro"), [NoRoute]);
    assert_eq!(
        found("rw", json!({ "/tolerance": { "failover": 1, "absent": ["ro"] } }), "ro"),
        [Unreachable]
    );
}

#[test]
fn drift_names_the_node_and_the_setting_and_spares_earlier_releases_and_non_voters() {
    let health =
        |users: &str, lease: &str| json!({ "users_digest": users, "voter_settings": { "lease": lease } });
    let found = |rw: Value, ro: Value, is_voter: bool| {
        let ro = node("ro", &json!({ "/health": ro, "/keeps_log": is_voter }));
        let nodes = [ro, node("rw", &json!({ "/health": rw }))];
        let problems = cluster_problems(&nodes.map(|node| (node.address.clone(), Ok::<_, String>(node))));
        assert!(problems.iter().all(|it| it.kind == SettingsDiffer && it.address.as_deref() == Some("ro")));
        String::from_iter(problems.into_iter().map(|problem| problem.detail))
    };
    let users = "its users differ from those of rw";
    assert_eq!(found(health("a", "1s"), health("a", "1s"), true), "");
    assert_eq!(
        found(health("a", "1s"), health("b", "2s"), true),
        format!("{users}; `lease` is 2s, but 1s on rw")
    );
    assert_eq!(found(health("a", "1s"), health("b", "2s"), false), users);
    assert_eq!(found(json!({}), health("b", "2s"), true), "");
    assert_eq!(found(health("a", "1s"), json!({}), true), "");
}

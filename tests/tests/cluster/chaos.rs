//! `headwater chaos`: the clients' history stays linearizable under faults, and writes resume.

use std::fs::File;

use headwater_harness::accidents::Accident;
use headwater_tests::cluster::report_skipped;
use headwater_tests::kit::cli;
use serde_json::Value;

/// Waits until no other test process runs chaos. Each run keeps a core busy, and its leases last 200 ms, so concurrent
/// runs would make each other's expire.
fn exclusive() -> File {
    let lock = File::create(concat!(env!("CARGO_TARGET_TMPDIR"), "/chaos.lock")).unwrap();
    lock.lock().unwrap();
    lock
}

/// Like [`run_briefly`], for a run that is long enough for every kind of atomic operation.
fn run_chaos(args: &[&str]) -> Value {
    let report = run_briefly(args);
    for kind in [
        "committed",
        "deletions",
        "multi_shard_reads",
        "watched_entries",
        "entries_with_meta",
        "idempotent_appends",
        "feed_changes",
        "feed_resumptions",
    ] {
        assert!(report["atomic"][kind].as_u64() > Some(0), "{kind}: {report:#}");
    }
    report
}

/// Runs it, asserts that it did some work and found no violation, and returns its report.
fn run_briefly(args: &[&str]) -> Value {
    let _exclusive = exclusive();
    let output = cli("chaos --seed 8 --json").args(args).run_blocking();
    let report = output.json();
    assert_eq!(output.code, 0, "{report:#}");
    for wrong in ["lost_writes", "stale_strong_reads", "diverged", "other_violations"] {
        assert_eq!(report[wrong], 0, "{wrong}: {report:#}");
    }
    assert_eq!((&report["seed"], &report["stuck"]), (&8.into(), &Value::Null));
    // With `--only`, an unavailable fault fails the run.
    if !args.contains(&"--only") {
        for (fault, why) in report["skipped"].as_object().unwrap() {
            report_skipped(format_args!("the fault {fault}: {why}"));
        }
    }
    let operations = &report["operations"];
    // How much gets done in that time is the machine's business.
    for kind in ["committed", "mismatched", "strong_reads"] {
        let [http, sql] = ["http", "sql"].map(|name| report["endpoints"][name][kind].as_u64().unwrap());
        assert!(operations[kind].as_u64() > Some(http + sql), "native {kind}: {report:#}");
        // A run waits for a write and a read on both endpoints of its four nodes.
        assert!(kind == "mismatched" || http.min(sql) >= 4, "{kind}: {report:#}");
    }
    assert!(!report["faults"].as_object().unwrap().is_empty(), "{report:#}");
    assert!(report["without_writes_ms_max"].as_u64() > Some(0), "no fault interrupted writes: {report:#}");
    report
}

/// Asserts that writes resumed during each of `faults`, after at least this number of elections and without an operator.
#[track_caller]
fn assert_elected(report: &Value, faults: &[&str], elections: u64) {
    for fault in faults {
        assert!(report["writes_resumed_ms_max"][fault].is_u64(), "{fault}: {report:#}");
    }
    assert!(report["elections"].as_u64() >= Some(elections), "{report:#}");
    assert_eq!(report["promotions"], 0, "{report:#}");
}

#[test]
fn chaos_loses_nothing_and_shows_nothing_stale() {
    let report = run_chaos(&["--seconds", "20"]);
    assert_eq!(
        (&report["etcd"], &report["tls"], &report["elections"]),
        (&false.into(), &false.into(), &0.into())
    );
    assert_eq!((&report["read_lease"], &report["lease_reads"]), (&false.into(), &0.into()));
    assert!(report["archive_read_bytes"].as_u64() > Some(0), "{report:#}");
}

#[test]
fn chaos_with_read_leases_shows_nothing_stale() {
    let report = run_chaos(&["--seconds", "15", "--read-lease", "on"]);
    assert_eq!(report["read_lease"], true);
    assert!(report["lease_reads"].as_u64() > Some(0), "{report:#}");
}

/// The ROs hold read leases while they are on tcp, and lose them with that link.
#[test]
fn chaos_shows_nothing_stale_across_transport_switches() {
    let only = "transport-switch,interrupted-transport-switch";
    let report = run_briefly(&["--rounds", "1", "--read-lease", "on", "--only", only]);
    assert!(report["transport_switches"].as_u64() > Some(0), "{report:#}");
    assert_eq!(report["faults"]["interrupted-transport-switch"], 1, "{report:#}");
}

/// During each fault, one application is dead, one is frozen and one runs.
#[test]
fn chaos_with_embedded_replicas_shows_nothing_stale() {
    let only = "kill-rw,cut-rw,promotion";
    let report =
        run_briefly(&["--embedded", "--rounds", "1", "--pace-ms", "10", "--tls", "on", "--only", only]);
    for application in ["app-shm", "app-tcp", "app-lease"] {
        assert!(report["embedded_reads"][application].as_u64() >= Some(50), "{application}: {report:#}");
    }
}

#[test]
fn chaos_survives_every_operator_accident() {
    let accidents: Vec<_> = Accident::ALL.iter().map(|(_, name)| *name).collect();
    let only = accidents.join(",");
    let report = run_chaos(&["--rounds", "1", "--pace-ms", "30", "--commit", "flushed 1", "--only", &only]);
    for accident in accidents {
        assert_eq!(report["faults"][accident], 1, "{accident}: {report:#}");
    }
    assert!(report["pruned_objects"].as_u64() > Some(0), "{report:#}");
}

/// Needs `etcd` in PATH: `scripts/install-deps --etcd`.
#[test]
fn chaos_with_etcd_and_tls_resumes_writes_while_the_faults_last() {
    let faults = ["dead-rw", "isolated-rw"];
    let flags = ["--rounds", "1", "--pace-ms", "30", "--etcd", "on", "--tls", "on"];
    let report = run_briefly(&[&flags[..], &["--only", &faults.join(",")]].concat());
    assert!(report["atomic"]["committed"].as_u64() > Some(0), "{report:#}");
    assert_eq!(report["tls"], true);
    assert_elected(&report, &faults, 2);
}

#[test]
fn chaos_without_etcd_elects_an_rw_after_the_election_timeout() {
    let faults = ["dead-rw", "frozen-rw", "one-way-data"];
    let flags = ["--rounds", "1", "--pace-ms", "30", "--commit", "flushed 1", "--election-timeout", "1s"];
    let report = run_briefly(&[&flags[..], &["--only", &faults.join(",")]].concat());
    assert_eq!((&report["etcd"], &report["election_timeout_ms"]), (&false.into(), &1000.into()));
    assert_elected(&report, &faults, 2);
}

/// Needs `etcd` in PATH.
#[test]
fn chaos_with_etcd_replaces_a_silent_rw_after_the_election_timeout() {
    let flags = ["--rounds", "1", "--pace-ms", "30", "--etcd", "on", "--election-timeout", "1s"];
    let report = run_briefly(&[&flags[..], &["--only", "frozen-rw"]].concat());
    assert_elected(&report, &["frozen-rw"], 1);
}

#[test]
fn chaos_names_missing_prerequisites() {
    for (args, exit, cause) in [
        (&["--etcd", "on"][..], 1, "etcd is not in PATH"),
        (&["--etcd", "on", "--commit", "local"], 2, "needs a commit mode that waits for an RO"),
        (&["--election-timeout", "1s", "--commit", "local"], 2, "--election-timeout needs a commit mode"),
        (&["--only", "dead-rw"], 2, "--only dead-rw: needs --etcd on or --election-timeout"),
        (&["--election-timeout", "1s", "--only", "etcd-down"], 2, "--only etcd-down: needs --etcd on"),
        (&["--only", "slow-ro-disk"], 2, "strace is not in PATH"),
    ] {
        let chaos = cli("chaos").args(args).variables(&[("PATH", "/nonexistent")]);
        let error = chaos.run_blocking().expect_code(exit).stderr;
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn chaos_rejects_invalid_rounds_and_paces() {
    for args in [&["--rounds", "0"][..], &["--rounds", "1", "--seconds", "1"], &["--pace-ms", "0"]] {
        let error = cli("chaos").args(args).run_blocking().expect_code(2).stderr;
        assert!(error.contains(args[0]), "{error}");
    }
}

#[test]
fn chaos_rejects_an_election_timeout_that_does_not_suit_its_leases_and_time_limits() {
    for timeout in ["399ms", "4s"] {
        let error = cli("chaos --election-timeout").args(timeout).run_blocking().expect_code(2).stderr;
        assert!(error.contains("from 400ms to 3s"), "{error}");
    }
}

#[test]
fn chaos_rejects_an_invalid_read_lease_value() {
    let error = cli("chaos --read-lease maybe").run_blocking().expect_code(2).stderr;
    assert!(error.contains("--read-lease") && error.contains("on or off"), "{error}");
}

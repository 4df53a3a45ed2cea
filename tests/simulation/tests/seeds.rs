//! Simulated clusters, from fixed seeds. `scripts/soak` runs fresh ones.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(clippy::unwrap_used, reason = "the helpers belong to tests too")]

use std::process::{Command, Output};

use headwater_harness::accidents::Accident;
use headwater_harness::cluster::report_skipped;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

/// Runs `simulate` with these space-separated arguments.
fn simulate(args: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_simulate")).args(args.split(' ')).output().unwrap()
}

/// Asserts that every seed passes. Returns the report of a campaign, or the outcome of a single seed.
fn passes(args: &str) -> Value {
    let output = simulate(args);
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "simulate {args}: {stdout}{}", String::from_utf8_lossy(&output.stderr));
    println!("{stdout}");
    serde_json::from_str(stdout.lines().last().unwrap()).unwrap()
}

#[track_caller]
fn assert_injected(report: &Value, faults: &[&str]) {
    for fault in faults {
        assert!(report["faults"][fault].as_u64() > Some(0), "no seed injected {fault}");
    }
}

#[track_caller]
fn assert_rw_changed(report: &Value) {
    assert!(["promotions", "failovers"].iter().any(|count| report[count] != 0), "no RW changed");
}

/// Runs 40 seeds, or the number in the environment variable `SEEDS`. Each draws its features.
#[test]
fn clusters_stay_linearizable_and_recover_from_faults() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "40".into());
    let report = passes(&format!("--first 1 --seeds {seeds} --turns 3 --accidents 1"));
    let count = |field: &str| report[field].as_u64().unwrap();
    assert_eq!(report["never_drawn"], json!([]));
    assert!(count("seeds_with_lease_reads") * 3 >= count("seeds"), "too few seeds used read leases");
    assert!(count("seeds_with_cold_reads") * 4 >= count("seeds"), "too few seeds read history files");
    assert!(count("liveness_checks") >= count("seeds") / 2, "too few turns checked liveness");
    assert!(count("failovers") >= count("seeds") / 10, "too few failovers");
    assert!(!report["outage_ms_max"].as_object().unwrap().is_empty(), "no seed timed an outage");
    assert_injected(&report, &Vec::from_iter(Accident::ALL.iter().map(|(_, name)| *name)));
    assert_injected(&report, &["one-way-cut", "slow-disk", "full-disk", "killed-between-file-operations"]);
    assert_injected(&report, &["etcd-frozen", "format-upgrade", "move-with-new-names"]);
    assert_injected(&report, &["rolled-back-file", "restored-directory"]);
    for (name, count) in report["atomic"].as_object().unwrap() {
        assert_eq!(count.as_u64() > Some(0), name != "unsettled", "atomic workload, {name}");
    }
    for fault in ["frozen", "killed"] {
        assert!(report["write_pause_ms_max"][fault].is_u64(), "no seed timed a {fault} holder");
    }
}

/// Three seeds cover the links, and four turns cover the application's faults.
#[test]
fn embedded_replicas_are_never_stale() {
    let report = passes("--first 102 --seeds 3 --turns 4 --accidents 0 --features embedded,views");
    assert_rw_changed(&report);
    for link in ["shm", "tcp", "lease"] {
        assert!(report["embedded_reads"][link].as_u64() >= Some(30), "too few {link} reads");
        for fault in ["killed", "frozen", "cut"] {
            assert_injected(&report, &[&format!("embedded-{link}-{fault}")]);
        }
    }
}

/// The accident of this seed replaces the RW.
#[test]
fn retention_keeps_exactly_the_entries_within_its_limits() {
    for features in ["eviction,retention", "eviction,retention,etcd,format-upgrade"] {
        let outcome =
            passes(&format!("--seed 7 --turns 3 --accidents 1 --commit flushed:1 --features {features}"));
        assert_rw_changed(&outcome);
        for count in ["retention_removed", "cold_bytes"] {
            assert!(outcome[count].as_u64() > Some(0), "{count}");
        }
    }
}

/// No node of this seed keeps a full copy, and its accident wipes the RW's disk. Every third turn prunes.
#[test]
fn offloaded_entries_survive_faults_and_a_prune() {
    let outcome = passes("--seed 4 --turns 3 --accidents 1 --features eviction,archive,offload");
    assert_injected(&outcome, &["prune", "wiped-rw"]);
    assert_rw_changed(&outcome);
    assert!(outcome["archive_read_bytes"].as_u64() > Some(0));
}

/// The first two turns run while the archive has the abandoned branch.
#[test]
fn a_cluster_that_was_rolled_back_never_reads_the_abandoned_branch() {
    let outcome =
        passes("--seed 1 --turns 3 --accidents 0 --features eviction,archive,offload,cluster-rollback");
    assert_injected(&outcome, &["cluster-rollback"]);
    assert!(outcome["archive_read_bytes"].as_u64() > Some(0));
}

#[test]
fn non_voters_and_mode_changes_cost_no_write() {
    for features in ["peers", "etcd", "election-timeout"] {
        let report = passes(&format!("--first 9 --seeds 2 --turns 1 --accidents 1 --features {features}"));
        assert_injected(&report, &["non-voter", "commit-mode-change"]);
    }
}

#[test]
fn a_cluster_shrinks_to_one_voter_and_grows_again() {
    let report = passes("--first 1 --seeds 4 --turns 0 --accidents 1 --features election-timeout,auto-mode");
    assert_injected(&report, &["resize", "crash-while-shrinking", "crash-while-growing"]);
}

/// No operator promotes a node, so every failover is an election.
#[test]
fn a_silent_rw_is_replaced_after_the_election_timeout() {
    for features in ["election-timeout", "etcd,election-timeout"] {
        let plan = "--turns 4 --accidents 0 --commit flushed:1 --faults pause,one-way-cut,isolation";
        let outcome = passes(&format!("--seed 4 {plan} --features {features}"));
        assert_injected(&outcome, &["pause", "one-way-cut", "isolation"]);
        assert_eq!(outcome["promotions"], 0);
        assert!(outcome["failovers"].as_u64() >= Some(2), "too few elections");
        assert!(outcome["outage_ms"]["pause"].is_u64(), "no turn timed the replacement of a paused RW");
    }
}

#[test]
fn an_ro_that_has_lost_its_memory_does_not_help_to_replace_a_silent_rw() {
    let outcome = passes("--seed 1 --turns 0 --accidents 0 --commit received:1 --features election-timeout");
    assert_injected(&outcome, &["restart-behind-silent-rw"]);
}

#[test]
fn e7_an_rw_that_resumes_with_its_clocks_serves_nothing_stale() {
    let plan =
        "--turns 0 --accidents 0 --commit flushed:1 --features election-timeout,embedded,stopped-clock";
    assert_injected(&passes(&format!("--seed 1 {plan}")), &["stopped-clock"]);
}

#[test]
fn idle_shards_keep_their_heads_and_names_are_reused_and_erased() {
    let outcome =
        passes("--seed 1 --turns 3 --accidents 0 --features eviction,retention,idle-shards,name-reuse");
    assert!(outcome["idle_shards"].as_u64() > Some(100));
    assert!(outcome["reused_names"].as_u64() > Some(3));
}

#[test]
fn a_restored_cluster_serves_in_its_commit_mode() {
    let report =
        passes("--first 8 --seeds 3 --turns 0 --accidents 0 --commit flushed:1 --features archive,restore");
    assert_injected(
        &report,
        &["restore-from-archive", "restore-from-archive-at-lsn", "restore-from-directory"],
    );
}

#[test]
fn a_drill_never_contacts_its_original() {
    let report = passes("--first 1 --seeds 3 --turns 0 --accidents 0 --commit flushed:1 --features drill");
    assert_injected(&report, &["drill-from-all-disks", "drill-from-directory"]);
}

#[test]
fn a_moved_cluster_reports_no_loss_although_its_ros_confirm_from_memory() {
    let report = passes("--first 1 --seeds 2 --turns 0 --accidents 0 --commit received:1 --features move");
    assert_injected(&report, &["move-from-all-disks"]);
}

#[test]
fn two_nodes_rarely_have_to_wait_for_the_third_after_a_power_loss() {
    let faults = "--faults blackout-then-one-is-down,blackout-while-one-is-down";
    let report = passes(&format!(
        "--first 1 --seeds 2 --turns 4 --accidents 0 --commit flushed:1 {faults} --features"
    ));
    let count = |field: &str| report[field].as_u64().unwrap();
    assert!(count("justified_waits") * 3 < count("liveness_checks"));
}

/// H6. Every commit needs that RO, and its quota is far smaller than the log that could wait for its disk.
#[test]
fn an_ro_with_a_slow_disk_and_a_small_quota_only_slows_the_writes() {
    let features = "--commit received:2 --features etcd,eviction,idle-shards";
    let outcome = passes(&format!("--seed 2 --turns 4 --accidents 0 --faults slow-disk {features}"));
    assert_eq!(outcome["liveness_checks"], 4);
}

#[test]
fn damaged_nodes_and_archives_cost_no_write() {
    let outcome = passes(
        "--seed 3 --turns 2 --accidents 0 --commit flushed:2 --features eviction,archive,offload,damage",
    );
    assert_injected(&outcome, &["damaged-nodes-2", "damaged-archive"]);
}

#[test]
fn features_that_are_not_possible_together_are_refused() {
    for (args, cause) in [
        ("--features offload,archive", "`offload` needs `eviction`"),
        ("--features quota,eviction", "`eviction` cannot run with `quota`"),
        ("--features damage --commit local", "`damage` needs a commit mode that waits for an RO"),
        ("--features election-timeout --commit local", "`election-timeout` needs a commit mode"),
        ("--commit flushed:3", "needs more than the two simulated ROs"),
    ] {
        let output = simulate(&format!("--seed 1 {args}"));
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
    }
}

/// A seed repeats every system call, also with `--log`.
#[test]
fn a_seed_replays_exactly() {
    // The first seed's embedded replica uses shm, and the second's has a read lease.
    for seed in
        ["1000 --features etcd,eviction,embedded,views", "1029 --features read-leases,quota,embedded,views"]
    {
        let args = format!("--turns 2 --accidents 1 --seed {seed}");
        let log = NamedTempFile::new().unwrap();
        let first = passes(&args);
        assert!(first["digest"].is_string());
        assert_eq!(first, passes(&format!("{args} --log {}", log.path().display())));
        assert!(std::fs::read_to_string(log).unwrap().contains("cluster recovered"));
    }
}

/// The command that a failed seed prints names its features.
#[test]
fn a_seed_runs_the_same_with_its_drawn_features_named() {
    let args = "--seed 4 --turns 0 --accidents 0";
    let drawn = passes(args);
    let features: Vec<String> = serde_json::from_value(drawn["features"].clone()).unwrap();
    let commit = drawn["commit"].as_str().unwrap().replace(' ', ":");
    assert_eq!(drawn, passes(&format!("{args} --commit {commit} --features {}", features.join(","))));
}

/// In a new PID namespace, thread ids are small enough to equal a doorbell's count.
#[test]
fn a_seed_does_not_depend_on_thread_ids() {
    let unshare = |program| {
        let mut command = Command::new("unshare");
        command.args(["--user", "--pid", "--net", "--fork", program]);
        command
    };
    if !unshare("true").status().is_ok_and(|status| status.success()) {
        return report_skipped("this user cannot create namespaces");
    }
    let args = "--seed 2 --turns 2 --accidents 1 --features";
    let inside = unshare(env!("CARGO_BIN_EXE_simulate")).args(args.split(' ')).output().unwrap();
    assert_eq!(passes(args), serde_json::from_slice::<Value>(&inside.stdout).unwrap());
}

//! Simulated clusters, from fixed seeds. `scripts/soak` runs fresh ones.

#![cfg(all(target_os = "linux", target_arch = "x86_64"))]
#![allow(clippy::unwrap_used, reason = "the helpers belong to tests too")]

use std::process::Command;

use headwater_harness::accidents::Accident;
use headwater_harness::cluster::report_skipped;
use tempfile::NamedTempFile;

/// The accidents that only seeds from 6000 on inject.
const RECONFIGURATIONS: [&str; 2] = ["non-voter", "commit-mode-change"];

/// Runs `simulate`. Returns whether it succeeded, and its output.
fn simulate(args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_simulate")).args(args).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

/// Runs 40 seeds, or the number in the environment variable `SEEDS`.
#[test]
fn clusters_stay_linearizable_and_recover_from_faults() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "40".into());
    let (is_right, said) = simulate(&["--first", "1", "--seeds", &seeds, "--turns", "3", "--accidents", "1"]);
    println!("{said}");
    assert!(is_right, "{said}");
    let report: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    let count = |field: &str| report[field].as_u64().unwrap();
    assert!(count("seeds_with_lease_reads") * 3 >= count("seeds"), "too few seeds used read leases: {said}");
    assert!(count("seeds_with_cold_reads") * 4 >= count("seeds"), "too few seeds read history files: {said}");
    for (_, accident) in Accident::ALL.iter().filter(|(_, name)| !RECONFIGURATIONS.contains(name)) {
        assert!(report["faults"][accident].as_u64() > Some(0), "no seed injected {accident}: {said}");
    }
    assert!(count("liveness_checks") >= count("seeds") / 2, "too few turns checked liveness: {said}");
    assert!(count("failovers") >= count("seeds") / 10, "too few failovers: {said}");
    assert!(!report["outage_ms_max"].as_object().unwrap().is_empty(), "no seed timed an outage: {said}");
    for fault in ["one-way-cut", "slow-disk", "full-disk", "killed-between-file-operations", "etcd-frozen"] {
        assert!(report["faults"][fault].as_u64() > Some(0), "no seed injected {fault}: {said}");
    }
    assert!(report["faults"]["format-upgrade"].as_u64() > Some(0), "no seed upgraded its format: {said}");
    for (name, count) in report["atomic"].as_object().unwrap() {
        assert_eq!(count.as_u64() > Some(0), name != "unsettled", "atomic workload, {name}: {said}");
    }
    for fault in ["frozen", "killed"] {
        assert!(report["write_pause_ms_max"][fault].is_u64(), "no seed timed a {fault} holder: {said}");
    }
}

/// Three seeds cover the links, and four turns cover the application's faults.
#[test]
fn embedded_replicas_are_never_stale() {
    let (is_right, said) = simulate(&["--first", "102", "--seeds", "3", "--turns", "4", "--accidents", "0"]);
    println!("{said}");
    assert!(is_right, "{said}");
    let report: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    assert!(["promotions", "failovers"].iter().any(|count| report[count] != 0), "no RW changed: {said}");
    for link in ["shm", "tcp", "lease"] {
        assert!(report["embedded_reads"][link].as_u64() >= Some(30), "too few {link} reads: {said}");
        for fault in ["killed", "frozen", "cut"].map(|fault| format!("embedded-{link}-{fault}")) {
            assert!(report["faults"][&fault].as_u64() > Some(0), "no seed injected {fault}: {said}");
        }
    }
}

/// The second seed uses etcd, and starts in an older log format.
#[test]
fn retention_keeps_exactly_the_entries_within_its_limits() {
    let (is_right, said) = simulate(&["--first", "2012", "--seeds", "2", "--turns", "3", "--accidents", "1"]);
    println!("{said}");
    assert!(is_right, "{said}");
    let report: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    assert!(["promotions", "failovers"].iter().any(|count| report[count] != 0), "no RW changed: {said}");
    for count in ["seeds_with_retention", "seeds_with_cold_reads"] {
        assert_eq!(report[count], report["seeds"], "{count}: {said}");
    }
}

/// No node of this seed keeps a full copy, and its accident wipes the RW's disk. Every third turn prunes.
#[test]
fn offloaded_entries_survive_faults_and_a_prune() {
    let args = ["--seed", "3001", "--turns", "3", "--accidents", "1"];
    let (is_right, said) = simulate(&args);
    assert!(is_right, "{said}");
    let outcome: serde_json::Value = serde_json::from_str(&said).unwrap();
    for count in [&outcome["archive_read_bytes"], &outcome["faults"]["prune"], &outcome["promotions"]] {
        assert!(count.as_u64() > Some(0), "{said}");
    }
}

/// The first two turns run while the archive has the abandoned branch.
#[test]
fn a_cluster_that_was_rolled_back_never_reads_the_abandoned_branch() {
    let (is_right, said) = simulate(&["--seed", "4040", "--turns", "3", "--accidents", "0"]);
    assert!(is_right, "{said}");
    let outcome: serde_json::Value = serde_json::from_str(&said).unwrap();
    for count in [&outcome["archive_read_bytes"], &outcome["faults"]["cluster-rollback"]] {
        assert!(count.as_u64() > Some(0), "{said}");
    }
}

#[test]
fn damaged_nodes_and_archives_cost_no_write() {
    let (is_right, said) = simulate(&["--first", "5000", "--seeds", "4", "--turns", "2", "--accidents", "0"]);
    assert!(is_right, "{said}");
    let report: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    for fault in ["damaged-nodes-2", "damaged-archive", "rolled-back-file", "restored-directory"] {
        assert!(report["faults"][fault].as_u64() > Some(0), "no seed injected {fault}: {said}");
    }
}

/// One seed of each pair uses etcd.
#[test]
fn non_voters_and_mode_changes_cost_no_write() {
    for first in ["6004", "6015"] {
        let (is_right, said) =
            simulate(&["--first", first, "--seeds", "2", "--turns", "1", "--accidents", "1"]);
        assert!(is_right, "{said}");
        let report: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
        for accident in RECONFIGURATIONS {
            assert_eq!(report["faults"][accident], 1, "{accident}: {said}");
        }
    }
}

#[test]
fn idle_shards_keep_their_heads_through_faults() {
    let (is_right, said) = simulate(&["--seed", "7004", "--turns", "3", "--accidents", "0"]);
    assert!(is_right, "{said}");
    let outcome: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert!(outcome["idle_shards"].as_u64() > Some(100), "{said}");
}

#[test]
fn names_are_reused_and_entries_erased_through_faults() {
    let (is_right, said) = simulate(&["--seed", "8005", "--turns", "3", "--accidents", "0"]);
    assert!(is_right, "{said}");
    let outcome: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert!(outcome["reused_names"].as_u64() > Some(3), "{said}");
}

/// A seed repeats every system call, also with `--log`.
#[test]
fn a_seed_replays_exactly() {
    // The first seed uses etcd. Odd seeds use read leases, and multiples of 7 a memory quota.
    // Both have an embedded replica: the first over shm, the second with a read lease.
    for seed in ["1000", "1029"] {
        let (args, log) =
            (["--seed", seed, "--turns", "2", "--accidents", "1"], NamedTempFile::new().unwrap());
        let first = simulate(&args).1;
        assert!(first.contains("digest"), "{first}");
        assert_eq!(first, simulate(&[&args[..], &["--log", log.path().to_str().unwrap()]].concat()).1);
        assert!(std::fs::read_to_string(log).unwrap().contains("cluster recovered"));
    }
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
    let args = ["--seed", "2", "--turns", "2", "--accidents", "1"];
    let inside = unshare(env!("CARGO_BIN_EXE_simulate")).args(args).output().unwrap();
    assert_eq!(simulate(&args), (true, String::from_utf8(inside.stdout).unwrap()));
}

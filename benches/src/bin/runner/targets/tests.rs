use serde_json::json;

use super::*;
use crate::results::Sample;
use crate::suites::*;

/// The worst case of each measured target: its median, and whether it is met. A case has one number per round, which
/// serves as all its figures.
fn verdicts(targets: &[Target], cases: &[(&str, &str, &[f64])]) -> Vec<(f64, bool)> {
    let mut results = Results::default();
    for (scenario, contender, rounds) in cases {
        for (round, x) in rounds.iter().enumerate() {
            let load = json!({ "p50_us": x, "p99_us": x, "per_s": x });
            let figures =
                json!({ "reads": load, "writes": load, "figure_us": x, "outage": { "stale_reads": x } });
            results.0.push(Sample::new(scenario, contender, round, figures));
        }
    }
    worst(targets, &results)
}

fn worst(targets: &[Target], results: &Results) -> Vec<(f64, bool)> {
    let worst = targets.iter().filter_map(|target| target.evaluate(results).into_iter().next());
    worst.map(|found| (found.spread.median, found.margin >= 0.0)).collect()
}

#[test]
fn ratios_are_paired_by_round_and_need_a_divisor() {
    let fetching = ("head, tcp, 64 clients", "fetching", &[90.0, 100.0, 360.0, 1.0, 1.0, 1.0][..]);
    assert_eq!(verdicts(read_latency::TARGETS, &[fetching]), []);
    let eventual = (fetching.0, "eventual", &[100.0, 200.0, 300.0, 0.0, 0.0][..]);
    assert_eq!(verdicts(read_latency::TARGETS, &[fetching, eventual]), [(0.9, true)]);
}

#[test]
fn the_worst_case_decides() {
    let pair = |cell, lease| [(cell, "lease", lease), (cell, "lease-eventual", &[100.0][..])];
    let cases = [pair("head, tcp, 1 client", &[120.0][..]), pair("head, 5ms, 1 client", &[90.0])].concat();
    assert_eq!(verdicts(read_latency::TARGETS, &cases), [(1.2, false), (1.2, true), (0.9, false)]);
}

#[test]
fn verbs_may_add_one_and_a_half_rdma_reads() {
    let cases = [("fetching", &[550.0]), ("eventual", &[400.0]), ("ib-read-lat", &[100.0])];
    let cases = cases.map(|(contender, p50)| ("head, verbs, 1 client", contender, &p50[..]));
    assert_eq!(verdicts(read_latency::TARGETS, &cases), [(1.0, true)]);
}

#[test]
fn one_stale_read_misses_the_target() {
    let case = ("frozen, tcp, 1 client", "lease", &[0.0, 1.0, 0.0][..]);
    assert_eq!(verdicts(read_latency::TARGETS, &[case]), [(0.0, false)]);
}

#[test]
fn write_rates_are_compared_at_equal_durability() {
    let rates = [
        ("Headwater, lone RW", &[60.0]),
        ("Headwater", &[1000.0]),
        ("Headwater, flushed 1 on tcp", &[36.0]),
        ("PostgreSQL", &[10.0]),
        ("PostgreSQL, flushed on 1 of 2", &[8.0]),
        ("etcd", &[6.0]),
        ("etcd, 3 nodes", &[4.0]),
    ];
    let cases = rates.map(|(system, rate)| ("cas, 64 streams", system, &rate[..]));
    assert_eq!(verdicts(peers::TARGETS, &cases), [(6.0, true), (10.0, true), (4.5, false), (9.0, true)]);
}

#[test]
fn write_latencies_are_over_their_baselines() {
    let cases = [
        ("commit local", "Headwater, ROs by tcp", &[200.0][..]),
        ("commit flushed 1", "Headwater, ROs by tcp", &[300.0]),
        ("single", "Headwater, lone RW", &[150.0]),
        ("single", "fdatasync", &[100.0]),
        ("single", "round trip", &[20.0]),
    ];
    assert_eq!(verdicts(peers::TARGETS, &cases), [(1.5, false), (1.25, true)]);
}

#[test]
fn memory_is_the_growth_over_the_empty_node_and_the_larger_ro_counts() {
    let node = |bytes| json!({ "empty_bytes": 500, "anonymous_bytes": bytes, "live_bytes": 1000 });
    let mix = Sample::new("mix", "Headwater", 0, json!({ "memory": [node(1600), node(1550), node(2000)] }));
    assert_eq!(worst(peers::TARGETS, &Results(vec![mix])), [(1.1, true), (1.5, false)]);
}

#[test]
fn a_read_limit_must_hold_with_and_without_writes() {
    let rates = [("fetching", &[90.0]), ("eventual", &[100.0]), ("lease", &[96.0]), ("Redis", &[64.0])];
    let mut cases = Vec::from(rates.map(|(contender, rate)| ("pipelined, no writes", contender, &rate[..])));
    assert_eq!(verdicts(read_limits::TARGETS, &cases), [(0.9, true), (1.5, true)]);
    cases.push(("pipelined, 200 writes/s", "fetching", &[40.0]));
    cases.push(("pipelined, 200 writes/s", "eventual", &[50.0]));
    assert_eq!(verdicts(read_limits::TARGETS, &cases), [(0.8, false), (1.5, true)]);
}

#[test]
fn embedded_latency_is_compared_with_a_map_and_with_redis() {
    // Reads per second within the process, and Redis's p50 in microseconds.
    let figures = [("shm", &[8e6]), ("lease", &[2e6]), ("DashMap", &[16e6]), ("Redis", &[25.0])];
    let cases = figures.map(|(contender, figure)| ("embedded latency, no writes", contender, &figure[..]));
    let expected = [(2.0, true), (8.0, false), (200.0, true), (50.0, false)];
    assert_eq!(verdicts(read_limits::TARGETS, &cases), expected);
}

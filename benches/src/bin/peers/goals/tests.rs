use headwater_harness::bench::load::Summary;
use serde_json::json;

use super::*;

fn run(workload: &str, system: &str, run: Run) -> Run {
    Run { workload: workload.into(), system: system.into(), ..run }
}

fn writes(workload: &str, system: &str, per_s: f64, p50_us: f64) -> Run {
    run(workload, system, Run { writes: Summary { per_s, p50_us, ..Summary::default() }, ..Run::default() })
}

/// The median of the one goal whose name contains `word`, and whether it is met.
fn judge(word: &str, runs: &[Run]) -> Option<(f64, bool)> {
    let goals: Vec<_> = GOALS.iter().filter(|goal| goal.what.contains(word)).collect();
    assert_eq!(goals.len(), 1, "{word}");
    let judged = json!(goals[0].judge(&Results { runs: runs.to_vec() })?);
    Some((judged["found"]["median"].as_f64().unwrap(), judged["met"] == true))
}

#[test]
fn write_rates_are_compared_at_equal_durability() {
    let rates = [
        (HeadwaterLone, 60.0),
        (HeadwaterShm, 1000.0),
        (HeadwaterFlushed, 28.0),
        (PgReadCommitted, 12.0),
        (PgQuorum, 8.0),
        (Etcd, 6.0),
        (Etcd3, 4.0),
    ];
    let runs = rates.map(|(system, per_s)| writes(CAS, system.name(), per_s, 0.0));
    assert_eq!(judge("lone RW / lone PostgreSQL", &runs), Some((5.0, true)));
    assert_eq!(judge("lone RW / one etcd", &runs), Some((10.0, true)));
    assert_eq!(judge("synchronous standby", &runs), Some((3.5, false)));
    assert_eq!(judge("three etcd", &runs), Some((7.0, true)));
}

#[test]
fn ratios_are_taken_within_a_round() {
    let mix = |round, system: Contender, per_s| Run { round, ..writes(MIX, system.name(), per_s, 0.0) };
    let rounds = [(10.0, 5.0), (20.0, 40.0), (90.0, 30.0), (7.0, 0.0), (8.0, 0.0)].into_iter().enumerate();
    let runs: Vec<_> = rounds
        .flat_map(|(round, (ours, theirs))| [mix(round, HeadwaterShm, ours), mix(round, BaselineShm, theirs)])
        .collect();
    // The ratio of the medians differs, and a baseline that completed nothing proves nothing.
    assert_eq!(judge("CaS/s / baseline", &runs), Some((2.0, true)));
    assert_eq!(judge("CaS/s / baseline", &[mix(0, HeadwaterShm, 9.0), mix(1, BaselineShm, 1.0)]), None);
}

#[test]
fn latencies_are_over_their_baselines() {
    let head = |system: Contender, p50_us| {
        run(
            ONE_READER,
            system.name(),
            Run { reads: Summary { p50_us, ..Summary::default() }, ..Run::default() },
        )
    };
    let runs = [
        writes(SINGLE, HeadwaterLone.name(), 1.0, 150.0),
        writes(SINGLE, HeadwaterShm.name(), 1.0, 999.0),
        run(SINGLE, "fdatasync", Run::figure(100.0)),
        run(SINGLE, "round trip", Run::figure(20.0)),
        writes(COMMIT_LOCAL, HeadwaterTcp.name(), 1.0, 200.0),
        writes(COMMIT_FLUSHED, HeadwaterTcp.name(), 1.0, 300.0),
        head(HeadwaterShm, 30.0),
        head(BaselineShm, 40.0),
        head(HeadwaterTcp, 90.0),
        head(BaselineTcp, 80.0),
    ];
    assert_eq!(judge("(fdatasync + round trip)", &runs), Some((1.25, true)));
    assert_eq!(judge("local, ROs on tcp", &runs), Some((1.5, false)));
    assert_eq!(judge("local, ROs on shm", &runs), None);
    assert_eq!(judge("shm / baseline", &runs), Some((0.75, true)));
    assert_eq!(judge("tcp / baseline", &runs), Some((1.125, false)));
}

#[test]
fn large_entries_are_compared_in_bytes() {
    let runs = [
        writes(LARGE, HeadwaterLone.name(), 300.0, 0.0).with_write_bytes(1000),
        writes(LARGE, SEQUENTIAL, 100.0, 0.0).with_write_bytes(4000),
    ];
    assert_eq!(judge("64 KiB entries", &runs), Some((0.75, true)));
}

#[test]
fn memory_is_the_growth_over_the_empty_node_and_the_larger_ro_counts() {
    let node = |anonymous_bytes| Memory {
        empty_bytes: 500,
        anonymous_bytes,
        resident_bytes: 9999,
        live_bytes: 1000,
    };
    let mix = |memory: [u64; 3]| [run(MIX, OURS, Run { memory: memory.map(node).into(), ..Run::default() })];
    assert_eq!(judge("RW's anonymous", &mix([1600, 1550, 2000])), Some((1.1, true)));
    assert_eq!(judge("RO's anonymous", &mix([2500, 1550, 2000])), Some((1.5, false)));
}

use super::*;
use crate::matrix::Workload;
use crate::results::{Latency, Outage};

/// Adds one slice per figure, which serves as its p50, p99 and rate.
fn add(results: &mut Results, link: Link, clients: u16, contender: Contender, figures: &[f64]) {
    let sample = |&x| Sample { reads: Some(Latency { p50_us: x, p99_us: x, per_s: x }), ..Sample::default() };
    let rounds = (0..).zip(figures.iter().map(sample)).collect();
    results.samples.insert((Cell { workload: Head, link, clients }, contender), rounds);
}

/// The worst cell of each measured condition of a target.
fn verdicts(results: &Results, number: u8) -> Vec<(f64, bool)> {
    let conditions = TARGETS.iter().filter(|target| target.number == number);
    conditions
        .filter_map(|target| target.worst(&target.evaluate(results)).map(|worst| (worst.value, worst.met)))
        .collect()
}

#[test]
fn ratios_are_paired_by_round_and_need_both_sides() {
    let mut results = Results::default();
    add(&mut results, Link::Tcp, 64, Fetching, &[90.0, 100.0, 360.0, 1.0, 1.0]);
    assert_eq!(verdicts(&results, 1), []);
    add(&mut results, Link::Tcp, 64, Eventual, &[100.0, 200.0, 300.0]);
    assert_eq!(verdicts(&results, 1), [(0.9, true)]);
}

#[test]
fn the_worst_link_decides() {
    let mut results = Results::default();
    for (link, lease) in [(Link::Tcp, 120.0), (Link::Tcp5ms, 90.0)] {
        add(&mut results, link, 1, Lease, &[lease]);
        add(&mut results, link, 1, LeaseEventual, &[100.0]);
    }
    assert_eq!(verdicts(&results, 4), [(1.2, false), (1.2, true), (0.9, false)]);
}

#[test]
fn verbs_may_add_one_and_a_half_rdma_reads() {
    let mut results = Results::default();
    for (contender, p50) in [(Fetching, 550.0), (Eventual, 400.0), (IbReadLat, 100.0)] {
        add(&mut results, Link::Verbs, 1, contender, &[p50]);
    }
    assert_eq!(verdicts(&results, 3), [(1.0, true)]);
}

#[test]
fn one_bad_outage_misses_the_target() {
    let good = Outage { pauses: 1, slow_flushes: 0, longest_ms: 120.0, checked_reads: 9, stale_reads: 0 };
    let outages = [good, Outage { stale_reads: 1, longest_ms: 201.0, ..good }, good];
    let samples = outages.map(|outage| Sample { outage: Some(outage), ..Sample::default() });
    let cell = Cell { workload: Workload::Frozen, link: Link::Tcp, clients: 1 };
    let mut results = Results::default();
    results.samples.insert((cell, Lease), (0..).zip(samples).collect());
    assert_eq!(verdicts(&results, 8), [(1.0, true), (201.0, false), (1.0, false)]);
}

//! The scenarios of the leader lease model. Each must hold, and each mutant must violate its property.

use clap::{Parser, ValueEnum};
use headwater_model::leader_lease::{LeaderLease, Mutant};
use headwater_model::{Outcome, check};

const OUTAGE: &str = "--lease 2 --data-loss";
/// With `--data-loss` as well, this has 3.8 million states: check that with the program.
const EVICTION: &str = "--evictions --crashes 1";

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    model: LeaderLease,
}

fn outcome(options: &str, mutant: Option<Mutant>) -> Outcome {
    let model = Options::parse_from([""].into_iter().chain(options.split_whitespace())).model;
    check(LeaderLease { mutant, ..model }, 1)
}

#[test]
fn outages_and_evictions_leave_one_rw() {
    for options in [OUTAGE, EVICTION] {
        let Outcome { states, broken, .. } = outcome(options, None);
        println!("{options}: {states} states");
        assert!(broken.is_empty(), "{options}: {broken:#?}");
    }
}

#[test]
fn every_leader_lease_rule_is_needed() {
    const ONE_RW: &str = "at most one RW serves at a time";
    const NO_RETURN: &str = "a superseded RW never serves again";
    const NO_STALE_RO: &str = "no RO serves strong reads under a superseded RW";
    for &mutant in Mutant::value_variants() {
        let (expected, options) = match mutant {
            Mutant::QuorumSuffices => (ONE_RW, OUTAGE),
            Mutant::EpochLeaseNotShortened | Mutant::LostLeaseIgnored => (NO_STALE_RO, OUTAGE),
            Mutant::ReacquiredUnconfirmed => (NO_RETURN, OUTAGE),
            Mutant::WaitFromPromise => (NO_STALE_RO, EVICTION),
            Mutant::LiveHolderNotAwaited | Mutant::EvictsByAddress | Mutant::WaitNotInherited => {
                (ONE_RW, EVICTION)
            }
        };
        let broken = outcome(options, Some(mutant)).broken;
        let caught = broken.iter().find(|(property, _)| *property == expected);
        let (_, steps) = caught.unwrap_or_else(|| panic!("{mutant:?} is not caught: {broken:#?}"));
        println!("{mutant:?}: {}", steps.join(", "));
    }
}

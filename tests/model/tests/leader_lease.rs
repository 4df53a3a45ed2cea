//! The scenarios of the leader lease model. Each must hold, and each mutant must violate its property.

use clap::{Parser, ValueEnum};
use headwater_model::leader_lease::preemption::{self, Preemption};
use headwater_model::leader_lease::{LeaderLease, Mutant};
use headwater_model::{Outcome, check};

const OUTAGE: &str = "--lease 2 --data-loss";
/// With `--data-loss` as well, this has 3.8 million states: check that with the program.
const EVICTION: &str = "--evictions --crashes 1";
const MISSED_LOCAL: &str = "--evictions --missed-local --data-loss";

const ONE_RW: &str = "at most one RW serves at a time";
const NO_RETURN: &str = "a superseded RW never serves again";
const NO_STALE_RO: &str = "no RO serves strong reads under a superseded RW";

#[derive(Parser)]
struct Options<M: clap::Args> {
    #[command(flatten)]
    model: M,
}

fn configured<M: clap::Args>(options: &str) -> M {
    Options::parse_from([""].into_iter().chain(options.split_whitespace())).model
}

fn outcome(options: &str, mutant: Option<Mutant>) -> Outcome {
    check(LeaderLease { mutant, ..configured(options) }, 1)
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

#[test]
fn evictions_that_a_quorum_fences_leave_one_rw() {
    for options in [EVICTION, MISSED_LOCAL] {
        let Outcome { states, broken, .. } = check(configured::<Preemption>(options), 1);
        println!("{options}: {states} states");
        assert!(broken.is_empty(), "{options}: {broken:#?}");
    }
}

#[test]
fn every_rule_of_those_evictions_is_needed() {
    use preemption::Mutant::*;
    for &mutant in preemption::Mutant::value_variants() {
        let (expected, options) = match mutant {
            KeySuffices | UsedAfterFailure | ReleasedAfterFailure | FencedBeforeElection => {
                (ONE_RW, EVICTION)
            }
            EpochRecordedWithoutKey => (ONE_RW, EVICTION),
            FloorIgnored | LostLeaseSkipped | LostKeyRestored => (ONE_RW, MISSED_LOCAL),
        };
        let mut model = configured::<Preemption>(options);
        model.preemption_mutant = Some(mutant);
        let broken = check(model, 1).broken;
        let caught = broken.iter().find(|(property, _)| *property == expected);
        let (_, steps) = caught.unwrap_or_else(|| panic!("{mutant:?} is not caught: {broken:#?}"));
        println!("{mutant:?}: {}", steps.join(", "));
    }
}

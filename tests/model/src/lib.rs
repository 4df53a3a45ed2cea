//! Exhaustive model checking of Headwater's protocol, in small configurations.
//!
//! | Model | Covers | Rules |
//! | --- | --- | --- |
//! | [`reads`] | one epoch: replication, and strong reads that share timestamps | W1, W3, W4, S3, R1 to R5 |
//! | [`failover`] | restarts, promotions, joins, disk accidents | W4, W8, S3, E1, E2, E4, F1 to F10, F12 |
//! | [`epochs`] | a subset of the steps of `failover` | a subset of those |
//! | [`leases`] | clocks and promises: which nodes may serve strong reads | E3 |
//! | [`leases::silence`] | the shorter lease wait of an election without etcd | E3 |
//! | [`leader_lease`] | the etcd leader key: outages, lost data and evictions | E3 |
//! | [`leader_lease::preemption`] | evictions that a quorum fences, without a wait for the evicted lease | E3, F22 |
//! | [`read_leases`] | strong reads without a fetch | L1 to L12 |
//!
//! The F rules are in `docs/internals/failover.md`, the L rules in `docs/internals/rules.md`, and the others in
//! `docs/internals/architecture.md`. The modules state what they do not cover.
//!
//! The models compare the nodes with one abstract log, in which every operation is atomic. Each model has a
//! `Mutant` enum of rules that can be broken one at a time. The tests expect a violation from each mutant,
//! which shows that the model can detect it.
//!
//! `cargo test -p headwater-model` checks the scenarios in `tests/states.rs`. The example `check` checks any other,
//! and `--help` lists each model's options:
//!
//! ```sh
//! cargo run -p headwater-model --example check -- failover --batched --nodes 4 --promotions failover,failover
//! ```
//!
//! The checker is [`stateright`], whose linearizability tester also validates the history checker. A model in
//! Rust can call the product's code, and changes in the same commit. TLA+ would need separate tools.

pub mod epochs;
pub mod failover;
pub mod leader_lease;
pub mod leases;
pub mod log;
pub mod read_leases;
pub mod reads;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

/// The result of a check.
#[derive(Debug)]
pub struct Outcome {
    /// The number of states visited: all reachable ones, unless a property is violated.
    pub states: usize,
    /// The number of steps to the deepest state.
    pub depth: usize,
    /// The violated properties, each with the steps of a counterexample. With one thread, the first
    /// counterexample is a shortest one.
    pub broken: Vec<(&'static str, Vec<String>)>,
}

/// Visits every state, or stops when it has found a violation.
pub fn check<M>(model: M, threads: usize) -> Outcome
where
    M: Model + Clone + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq + Send + Sync + 'static,
{
    let mut outcome = look(model.clone(), threads, None);
    // The checker stops some states after the first that is wrong, and gives the last. So it is asked again for one that is nearer.
    while let Some((_, steps)) = outcome.broken.first().filter(|(_, steps)| !steps.is_empty()) {
        let nearer = look(model.clone(), threads, Some(steps.len()));
        if nearer.broken.iter().all(|(_, steps)| steps.is_empty()) {
            break;
        }
        outcome = nearer;
    }
    outcome
}

/// The same, of states that fewer steps lead to.
fn look<M>(model: M, threads: usize, steps_below: Option<usize>) -> Outcome
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq + Send + Sync + 'static,
{
    let properties = model.properties();
    let mut checker = model.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures);
    if let Some(steps) = steps_below {
        // It counts the states on the way, of which there is one more than steps.
        checker = checker.target_max_depth(steps + 1);
    }
    let checker = checker.spawn_bfs().join();
    let mut found = checker.discoveries();
    let mut broken = Vec::new();
    for property in properties {
        let path = found.remove(property.name);
        let steps = path.map(|path| path.into_actions().iter().map(|step| format!("{step:?}")).collect());
        match (property.expectation, steps) {
            // It should be found somewhere.
            (Expectation::Sometimes, None) => broken.push((property.name, Vec::new())),
            (Expectation::Sometimes, Some(_)) | (_, None) => {}
            (_, Some(steps)) => broken.push((property.name, steps)),
        }
    }
    broken.sort_by_key(|(_, steps): &(_, Vec<String>)| (steps.is_empty(), steps.len()));
    Outcome { states: checker.unique_state_count(), depth: checker.max_depth(), broken }
}

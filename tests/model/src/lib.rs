//! Headwater's protocol, small enough that every state of it can be looked at.
//!
//! Four models, each of what the others leave out. Rules have the numbers of `docs/architecture.md`, beside the steps that keep them.
//!
//! | model | what goes on | rules |
//! | --- | --- | --- |
//! | [`reads`] | one reign: writes on their way to an RO, strong reads that share timestamps | W1, W3, W4, S3, R1 to R4 |
//! | [`failover`], and its subset [`epochs`] | restarts, promotions, joins, disk accidents | W4, W8, S3, E1, E2, E4; F1 to F10 of `docs/failover.md` |
//! | [`leases`] | clocks and pledges: who may answer strongly | E3 |
//! | [`read_leases`] | strong reads without a fetch | L1 to L12 of `docs/read-leases.md` |
//!
//! Each is held against one abstract log, to which every operation happens at one moment. Each has *mutants*, rules that can be broken one at a time: that
//! a model finds nothing wrong says something only if it finds what is.

pub mod epochs;
pub mod failover;
pub mod leases;
pub mod log;
pub mod read_leases;
pub mod reads;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

/// What came of a check.
#[derive(Debug)]
pub struct Outcome {
    /// States that were looked at: all there are, if nothing is broken.
    pub states: usize,
    /// Steps to the furthest of them.
    pub depth: usize,
    /// Properties that do not hold, each with steps that lead to where it does not. With one thread, the first has as few as there can be.
    pub broken: Vec<(&'static str, Vec<String>)>,
}

/// Looks at every state, or at as many as it takes to find that something is broken.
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

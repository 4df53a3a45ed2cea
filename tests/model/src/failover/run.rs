//! The state of a promotion command between two requests.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use headwater_failover::PromotionAttempt;
use headwater_failover::promotion::{Mode, Promise};
use headwater_protocol::order::Pledge;

use super::membership::List;
use super::view::host_at;
use super::{Event, Set};

/// The progress of one command.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Run {
    Waiting,
    /// It sends this request to these hosts, in any order.
    Sending(Step, Pledge, Set),
    Finished,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Step {
    StandDown(Driver),
    Promise(Driver),
    Promote { list: List, event: Event, fallback: Option<Driver>, voters: Set },
    Release,
}

/// How far a command has fallen back on the previous RW (F7).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Round {
    First,
    WithPreviousRw,
    RolledBack,
}

/// The memory of a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Driver {
    pub(super) mode: Mode,
    pub(super) attempt: Arc<PromotionAttempt>,
    pub(super) promises: Vec<Arc<Promise>>,
    pub(super) round: Round,
    /// A digest of all responses, which determine `attempt` and `promises`. It does not depend on their order.
    pub(super) inputs: u64,
}

impl Hash for Driver {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.inputs, self.round).hash(hasher);
    }
}

impl Driver {
    pub(super) fn note(&mut self, input: impl Hash) {
        self.inputs = self.inputs.wrapping_add(BuildHasherDefault::<DefaultHasher>::new().hash_one(input));
    }

    pub(super) fn voters(&self) -> Set {
        let previous_rw = self.attempt.previous_rw().filter(|_| self.round != Round::First);
        self.attempt.voters().chain(previous_rw).map(|voter| host_at(&voter.address)).collect()
    }

    pub(super) fn promised(&self) -> Set {
        self.promises.iter().map(|promise| host_at(&promise.node.address)).collect()
    }

    pub(super) fn send(self, step: fn(Driver) -> Step, hosts: Set) -> Run {
        let pledge = self.attempt.pledge();
        Run::Sending(step(self), pledge, hosts)
    }

    pub(super) fn ask_voters(self) -> Run {
        let voters = self.voters();
        self.send(Step::Promise, voters)
    }

    pub(super) fn release(&self) -> Run {
        Run::Sending(Step::Release, self.attempt.pledge(), self.voters())
    }
}

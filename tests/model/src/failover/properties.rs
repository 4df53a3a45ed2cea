//! What must always hold, and what must sometimes happen.

use clap::ValueEnum;
use headwater_failover::authority::Act;
use stateright::Property;

use super::node::{Node, Record, Role, writes};
use super::{Failover, Set, State};

/// The facts that the properties need. No node or command reads them.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Oracle {
    /// The abstract log.
    acknowledged: Set,
    /// An RW committed a log that does not continue the abstract log.
    forked: bool,
    /// The writes that a failover with `local` may lose.
    forfeited: Set,
    /// The execution has exceeded a documented limit.
    beyond_limits: bool,
    /// The id of the rolled-back disk, and the last record that it had before.
    pub(super) rolled_back: Option<(usize, Record)>,
    pub(super) dropped_silently: bool,
    pub(super) bootstrapped_twice: bool,
    /// A quorum election has chosen the successor of an RW that serves without a permit.
    pub(super) elected_without_permit: bool,
}

impl Oracle {
    pub(super) fn acknowledge(&mut self, writes: Set) {
        let writes = writes.minus(self.forfeited);
        if !self.beyond_limits && !writes.is_prefix_of(self.acknowledged) {
            self.forked |= !self.acknowledged.is_prefix_of(writes);
            self.acknowledged = writes;
        }
    }

    pub(super) fn forfeit(&mut self, writes: Set) {
        self.forfeited.add(writes);
        self.acknowledged = self.acknowledged.minus(writes);
    }

    pub(super) fn exceed_limits(&mut self) {
        (self.beyond_limits, self.acknowledged, self.rolled_back) = (true, Set::default(), None);
    }

    fn writes(&self, log: &[Record]) -> Set {
        writes(log).minus(self.forfeited)
    }
}

pub(crate) fn is_one_log(State { nodes, oracle, .. }: &State) -> bool {
    !oracle.forked && nodes.iter().all(|node| oracle.writes(node.visible()).is_prefix_of(oracle.acknowledged))
}

pub(crate) fn nothing_is_lost(State { nodes, oracle, .. }: &State) -> bool {
    let latest = nodes.iter().map(|node| node.epoch).max();
    let mut rws = nodes.iter().filter(|node| node.role == Role::Rw && Some(node.epoch) == latest);
    rws.all(|rw| oracle.acknowledged.is_prefix_of(oracle.writes(&rw.log)))
}

pub(crate) fn no_read_is_stale(State { nodes, oracle, .. }: &State) -> bool {
    let is_strong = |node: &Node| {
        if node.is_rw() {
            return node.may(Act::ReadLatest);
        }
        let rw = node.rw().map(|rw| &*nodes[rw]);
        rw.is_some_and(|rw| rw.may(Act::Renew) && node.visible().last() >= rw.visible().last())
    };
    nodes.iter().all(|node| !is_strong(node) || oracle.writes(node.visible()) == oracle.acknowledged)
}

/// An RW that can commit does so with its epoch's first record.
fn one_rw_commits_per_epoch(state: &State) -> bool {
    let starts =
        || state.nodes.iter().flat_map(|node| node.visible()).filter(|record| record.write.is_none());
    // Copies of one disk write equal records, so running RWs are compared as well.
    let rws = |epoch| state.hosts(|node| node.is_rw() && node.is_confirmed() && node.epoch == epoch).len();
    starts().all(|one| {
        rws(one.epoch) <= 1 && starts().all(|other| one.epoch != other.epoch || one.rw == other.rw)
    })
}

pub(super) fn of(model: &Failover) -> Vec<Property<Failover>> {
    let always = Property::<Failover>::always;
    let mut properties = vec![
        always("all nodes expose the same log", |_, state| state.oracle.beyond_limits || is_one_log(state)),
        always("no acknowledged write is lost", |_, state| {
            state.oracle.beyond_limits || nothing_is_lost(state)
        }),
        always("no strong read is stale", |_, state| state.oracle.beyond_limits || no_read_is_stale(state)),
        always("one RW commits in each epoch", |_, state| {
            state.oracle.beyond_limits || one_rw_commits_per_epoch(state)
        }),
        always("only a promotion makes an RO drop committed records", |_, state| {
            !state.oracle.dropped_silently
        }),
        always("every node's history describes its log", |_, state| {
            state.oracle.beyond_limits || state.nodes.iter().all(|node| node.history_matches_log())
        }),
        always("the cluster is bootstrapped once", |_, state| !state.oracle.bootstrapped_twice),
        always("a quorum election replaces only an RW that permits it", |_, state| {
            state.oracle.beyond_limits || !state.oracle.elected_without_permit
        }),
    ];
    properties.extend(model.reaches.iter().map(|event| event.property()));
    properties
}

/// Defines the events and a `sometimes` property for each. A property is a plain function and captures nothing.
macro_rules! events {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A path through the protocol.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, ValueEnum)]
        pub enum Event {
            $($(#[$doc])* $name,)*
        }

        impl Event {
            fn property(self) -> Property<Failover> {
                match self {
                    $(Event::$name => Property::sometimes(concat!("reaches ", stringify!($name)), |_, state| {
                        Event::$name.occurred(state)
                    }),)*
                }
            }
        }
    };
}

events! {
    /// F1: a node with an empty disk joins.
    StartedEmpty,
    /// F2: the last RW resumes.
    Resumed,
    /// F2: the last RW finds a later epoch.
    StartedSuperseded,
    /// F2: the last RW finds that it has lost committed records.
    StartedRolledBack,
    /// F3: a copy of the RW finds the original.
    StartedAsCopy,
    /// F3: the RW refuses a copy, which takes a new id.
    DuplicateRefused,
    /// F4: a candidate accepts without the previous RW's whole log.
    FailedOver,
    /// F4: a candidate accepts with that log.
    SwitchedOver,
    /// F4: with `local`, a silent node stops an attempt.
    MayBeAlive,
    /// A promoted RW commits a new write.
    SuccessorCommitted,
    /// F5: a node refuses an attempt because of another one.
    Outbid,
    /// F5: a command finds another one's candidate.
    CandidateFound,
    /// F5: the term's owner has not promised.
    TermContested,
    /// An attempt releases its promises.
    Released,
    /// A command dies.
    Abandoned,
    /// A command does not learn whether its candidate has accepted.
    OutcomeUnknown,
    /// F6: an attempt finds forked histories.
    ForkRefused,
    /// F7: a command promotes the previous RW again.
    SwitchoverRolledBack,
    /// F7: the previous RW promotes itself again.
    Recovered,
    /// F8: an RO keeps its diverged log.
    LogKept,
    /// F8: an RO discards its diverged log.
    LogDiscarded,
    /// F9: an RW finds a later epoch.
    Superseded,
    /// F9: an RW yields to another one in its epoch.
    TieBroken,
    /// F9: a serving RW finds that it has lost committed records.
    RollbackNoticed,
    /// F9: an RW makes a stale one step down.
    Fenced,
    /// F9: an RW redirects an RO.
    Redirected,
    /// F10: a new member starts to count.
    JoinerCounted,
    /// F12: an RO drops some of its unapplied records, and keeps the others.
    KeptUpToFork,
    /// F12: an RO does not follow an RW, because it has promised a later epoch during the handshake.
    PromisedDuringHandshake,
    /// F15: a candidate accepts although a more up-to-date node has promised.
    UnfitSkipped,
    /// F17: the last RW doubts its log, and starts as an RO.
    StartedInDoubt,
    /// F17: an attempt waits for absent members, because a log is in doubt.
    DoubtRefused,
    /// A quorum election finds `local`, or no permit for the latest member list.
    NotPermitted,
    /// The candidate of a quorum election accepts.
    QuorumElected,
    /// F28: an RW starts an epoch that waits for more ROs.
    ModeRaised,
    /// F28: an RW starts an epoch that waits for fewer ROs.
    ModeLowered,
    /// F28: an RW removes a member, and keeps its epoch.
    MemberRemoved,
    /// F28: an RW removes its last other voter.
    ContinuedAlone,
    /// F28: an attempt would lose writes, and is not forced.
    LossRefused,
}

impl Event {
    pub(super) fn bit(self) -> u64 {
        1 << self as u32
    }

    /// An event counts only where every property is checked, unless it takes an undetected rollback.
    fn occurred(self, state: &State) -> bool {
        // These need a rolled-back disk or a forced promotion.
        let exceeds_limits =
            matches!(self, Event::ForkRefused | Event::LogKept | Event::RollbackNoticed | Event::TieBroken);
        state.events & self.bit() != 0 && (exceeds_limits || !state.oracle.beyond_limits)
    }
}

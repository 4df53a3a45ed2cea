//! Restarts, promotions while the previous RW is paused, and nodes that join or are lost.
//!
//! This is a subset of the steps of [`failover`], which executes them: a promotion is one step and asks only ROs, and a
//! restarted RW reaches as few members as it may. Any node may also be lost for good.

use clap::{Args, ValueEnum};
use headwater_failover::promotion::Mode;
use stateright::{Model, Property};

pub use crate::failover::Record as Lsn;
use crate::failover::{self, Command, Failover, Set, properties};

/// What is tried out.
#[derive(Clone, Debug, Args)]
pub struct Epochs {
    /// Nodes that keep a log; the first reigns.
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    /// The last of them joins later.
    #[arg(long)]
    pub joins: bool,
    /// ROs that must have received a write before it is visible (`received k`); with 0 (`local`) nobody can be promoted without a loss.
    #[arg(long, default_value_t = 1)]
    pub replicas: usize,
    /// Records that are written in all.
    #[arg(long, default_value_t = 3)]
    pub records: usize,
    /// Crashes of an RW.
    #[arg(long, default_value_t = 1)]
    pub crashes: usize,
    /// Nodes that are lost for good.
    #[arg(long, default_value_t = 1)]
    pub losses: usize,
    /// Promotions.
    #[arg(long, default_value_t = 1)]
    pub promotions: usize,
    /// What is done wrongly.
    #[arg(long)]
    pub mutant: Option<Mutant>,
}

/// A rule that is broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mutant {
    /// W4: what is not flushed is shown.
    ShownUnflushed,
    /// W8: an RW that starts again shows what it recovered before enough ROs have it.
    RecoveredAtOnce,
    /// E4: what was recovered is shown once enough ROs have it, though not yet the record with which the epoch begins: then another node may
    /// stand further by its epoch, without it.
    StartNotAwaited,
    /// S3: an RO applies what it has received.
    AppliedPastPublished,
    /// S3: bytes of the epoch before are applied once a flushed LSN of the new one is past them.
    OldBytesBelieved,
    /// E2: an RO that received what the RW lost drops everything that it has not applied.
    DropsAllReceived,
    /// E3: a new RW does not wait for the leases of the epoch before.
    NoLeaseWait,
    /// E4: whoever has pledged itself may reign, not only who stands furthest.
    NotTheFurthest,
    /// E4: one pledge is enough.
    OnePledge,
    /// E4: an RO that joins counts at once, though others that a promotion may ask do not know of it.
    JoinerCountsAtOnce,
}

/// Everything at one moment.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    cluster: failover::State,
    /// The nodes that take no further steps.
    lost: Set,
}

/// What can happen next; nodes by their numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// The RW appends a record.
    Append(usize),
    /// What it has appended becomes durable.
    Flush(usize),
    /// The next record becomes visible on the RW, and is acknowledged.
    Show(usize),
    /// An RO receives a record, and says so.
    Ship(usize),
    /// An RO applies a record.
    Apply(usize),
    /// An RO turns to an RW.
    Attach(usize, usize),
    /// An RO is told of the members.
    Tell(usize),
    /// An RW's process dies. What ROs still read of its memory stays for a while.
    Crash(usize),
    /// It starts again, without what it had not flushed.
    Restart(usize),
    /// A node is lost for good.
    Lose(usize),
    /// These ROs, a bit each, are asked for pledges, and the furthest of them is told to reign.
    Promote(u8),
    /// It does.
    Reign(usize),
    /// An RW hears of its successor, and is an RO from then on.
    StandDown(usize),
}

impl Epochs {
    fn scenario(&self) -> Failover {
        let small = |count: usize| u8::try_from(count).unwrap_or(u8::MAX);
        let promotions = if self.replicas == 0 { 0 } else { self.promotions };
        let by_name =
            |mutant: Mutant| ValueEnum::from_str(mutant.to_possible_value()?.get_name(), false).ok();
        Failover {
            nodes: self.nodes,
            joins: self.joins,
            replicas: small(self.replicas),
            records: small(self.records),
            crashes: small(self.crashes),
            promotions: vec![Command { mode: Mode::Failover, target: None }; promotions],
            mutant: self.mutant.and_then(by_name),
            ..Failover::default()
        }
    }
}

impl State {
    /// The enabled steps of `scenario` that this model has, each with its name here.
    fn steps(&self, scenario: &Failover) -> impl Iterator<Item = (Action, failover::Action)> {
        let mut steps = Vec::new();
        scenario.actions(&self.cluster, &mut steps);
        steps.into_iter().filter_map(|step| {
            let (action, actors) = self.translate(step)?;
            (actors.minus(self.lost) == actors).then_some((action, step))
        })
    }

    /// The step's name here, and the nodes that take part in it.
    fn translate(&self, step: failover::Action) -> Option<(Action, Set)> {
        use failover::Action as Step;
        let cluster = &self.cluster;
        Some(match step {
            Step::Append(rw) => (Action::Append(rw), Set::of(rw)),
            Step::Flush(rw) => (Action::Flush(rw), Set::of(rw)),
            Step::Commit(rw) => (Action::Show(rw), Set::of(rw)),
            Step::Ship(ro) => (Action::Ship(ro), cluster.link(ro)),
            Step::Apply(ro) => (Action::Apply(ro), Set::of(ro)),
            Step::Attach(ro, rw) => (Action::Attach(ro, rw), Set::from_iter([ro, rw])),
            Step::SendList(ro) => (Action::Tell(ro), cluster.link(ro)),
            Step::Crash(rw) => (Action::Crash(rw), Set::of(rw)),
            Step::Start(rw, _) => (Action::Restart(rw), Set::of(rw)),
            Step::Promote(_, asked) if asked.iter().all(|host| cluster.serves(host).is_none()) => {
                (Action::Promote(asked.iter().map(|host| 1 << host).sum()), asked)
            }
            Step::Serve(candidate) => (Action::Reign(candidate), Set::of(candidate)),
            Step::Reconcile(rw, other) if cluster.serves(other) > cluster.serves(rw) => {
                (Action::StandDown(rw), Set::from_iter([rw, other]))
            }
            _ => return None,
        })
    }
}

impl Model for Epochs {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        assert!(self.nodes.max(self.records) <= Set::CAPACITY, "the model has at most 8 nodes and 8 records");
        self.scenario()
            .init_states()
            .into_iter()
            .map(|cluster| State { cluster, lost: Set::default() })
            .collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend(state.steps(&self.scenario()).map(|(action, _)| action));
        actions.dedup();
        if usize::from(state.lost.len()) < self.losses {
            actions.extend((0..self.nodes).filter(|node| !state.lost.contains(*node)).map(Action::Lose));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        if let Action::Lose(node) = action {
            let mut state = state.clone();
            state.lost.add(Set::of(node));
            return Some(state);
        }
        let scenario = self.scenario();
        let (_, step) = state.steps(&scenario).find(|(name, _)| *name == action)?;
        Some(State { cluster: scenario.next_state(&state.cluster, step)?, lost: state.lost })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let always = Property::<Self>::always;
        vec![
            always("what nodes show is one log", |_, state| properties::is_one_log(&state.cluster)),
            always("no acknowledged write is lost", |_, state| properties::nothing_is_lost(&state.cluster)),
            always("strong reads are those of the abstract log", |_, state| {
                properties::no_read_is_stale(&state.cluster)
            }),
        ]
    }
}

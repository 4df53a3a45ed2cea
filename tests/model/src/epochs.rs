//! Restarts, promotions while the previous RW is paused, and nodes that join or are lost.
//!
//! This is a subset of the steps of [`failover`], which executes them: a promotion is one step and asks only ROs, and a
//! restarted RW reaches as few members as it may. Any node may also be lost permanently.

use clap::{Args, ValueEnum};
use headwater_failover::promotion::Mode;
use stateright::{Model, Property};

pub use crate::failover::Record as Lsn;
use crate::failover::{self, Command, Failover, Set, properties};

/// The configuration to check.
#[derive(Clone, Debug, Args)]
pub struct Epochs {
    /// The number of members. Node 0 is the first RW.
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    /// The last node joins later.
    #[arg(long)]
    pub joins: bool,
    /// The number of ROs that a commit waits for (`received k`); 0 is `local`, where a promotion may lose writes.
    #[arg(long, default_value_t = 1)]
    pub replicas: usize,
    /// The number of writes.
    #[arg(long, default_value_t = 3)]
    pub records: usize,
    /// The number of RW crashes.
    #[arg(long, default_value_t = 1)]
    pub crashes: usize,
    /// The number of permanently lost nodes.
    #[arg(long, default_value_t = 1)]
    pub losses: usize,
    /// The number of promotions.
    #[arg(long, default_value_t = 1)]
    pub promotions: usize,
    /// A rule to break.
    #[arg(long)]
    pub mutant: Option<Mutant>,
}

/// A broken rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mutant {
    /// W4: a record commits before it is flushed.
    ShownUnflushed,
    /// W8: a restarted RW commits its recovered log before enough ROs have it.
    RecoveredAtOnce,
    /// E4: the recovered log commits before enough ROs have the epoch's first record. A node that lacks the log may
    /// then be the most up to date by its epoch.
    StartNotAwaited,
    /// S3: an RO applies uncommitted records.
    AppliedPastPublished,
    /// S3: an RO applies records of the previous epoch once the new epoch's commit LSN passes them.
    OldBytesBelieved,
    /// E2: an RO that has a record that the RW lost drops all unapplied records.
    DropsAllReceived,
    /// E3: a new RW does not wait for the previous epoch's leases.
    NoLeaseWait,
    /// E4: any node that has promised may become the RW, not only the most up-to-date one.
    NotTheFurthest,
    /// E4: one promise suffices.
    OnePledge,
    /// E4: a new RO counts toward the commit quorum before every promotion quorum knows about it.
    JoinerCountsAtOnce,
}

/// The state of the whole cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    cluster: failover::State,
    /// The nodes that take no further steps.
    lost: Set,
}

/// One step. Nodes are given by their index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// The RW appends a record.
    Append(usize),
    /// The RW flushes its log.
    Flush(usize),
    /// The next record becomes visible on the RW, and is acknowledged.
    Show(usize),
    /// An RO receives a record and reports it.
    Ship(usize),
    /// An RO applies a record.
    Apply(usize),
    /// An RO attaches to an RW.
    Attach(usize, usize),
    /// An RO receives the member list.
    Tell(usize),
    /// An RW's process dies. ROs can still read its shared memory.
    Crash(usize),
    /// The RW restarts, without its unflushed records.
    Restart(usize),
    /// A node is lost permanently.
    Lose(usize),
    /// The ROs in this bit set promise, and the most up-to-date one becomes the candidate.
    Promote(u8),
    /// The candidate becomes the RW.
    Reign(usize),
    /// An RW learns that it is superseded, and becomes an RO.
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
            always("all nodes expose the same log", |_, state| properties::is_one_log(&state.cluster)),
            always("no acknowledged write is lost", |_, state| properties::nothing_is_lost(&state.cluster)),
            always("strong reads match the abstract log", |_, state| {
                properties::no_read_is_stale(&state.cluster)
            }),
        ]
    }
}

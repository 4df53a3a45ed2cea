//! One reign after another: restarts, promotions while the old RW is only paused, nodes that are lost, nodes that join.
//!
//! The abstract log is `truth`: everything that an RW ever made visible. It may only grow, every node shows a beginning of it, and whoever may
//! answer a strong read shows all of it. A node is *paused* when it takes no steps, which any node may do at any time.
//!
//! Left out: stamps and the levels of a read, which are in [`reads`](crate::reads). Reads that take time: an RO whose state is far enough when it answers, and is
//! a beginning of the one log, has all that was visible when it was told how far. Clocks: [`leases`](crate::leases) shows that when an RW begins to reign,
//! the right to read strongly under the epoch before has run out, and here it simply has. Crashes of ROs: what one received is taken to stay.

use clap::{Args, ValueEnum};
use stateright::{Model, Property};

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

/// The end of a record, and its name: an LSN is never used twice (E2).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Lsn {
    epoch: u8,
    at: u8,
}

/// Epochs of a term: a restart begins the next epoch, a promotion the next term.
const TERM: u8 = 8;

/// Everything at one moment.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    nodes: Vec<Node>,
    /// The writes that were ever visible.
    truth: Vec<Lsn>,
    /// Something became visible that does not go on from there.
    forked: bool,
    records: usize,
    crashes: usize,
    losses: usize,
    promotions: usize,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
enum Role {
    Rw,
    /// An RW whose process has died.
    Crashed,
    /// Follows that node, or nobody.
    Ro(Option<usize>),
    /// An RO that is to reign.
    Called,
    #[default]
    Lost,
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
struct Node {
    role: Role,
    /// That it reigns, or was the last to follow; 0 if it has met no RW.
    epoch: u8,
    /// It follows none before that.
    pledged: u8,
    /// Appended, or received.
    log: Vec<Lsn>,
    /// On an RW, records that are durable.
    flushed: usize,
    /// Records that its readers see: visible, or applied.
    shown: usize,
    /// On an RW, records that it began with.
    recovered: usize,
    /// On an RW, how far each RO has said that it has come.
    received: Vec<Lsn>,
    /// On an RW, whether it may call its state the newest. The leases that it gives to ROs end no later.
    right: bool,
    /// The members that it knows, itself among them, a bit each.
    knows: u8,
    /// Those of them that so many others know that any promotion hears of them.
    settled: u8,
    /// On an RW, those that have said that they know all that it knows.
    told: u8,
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

impl Node {
    /// The writes that its readers see.
    fn visible(&self) -> Vec<Lsn> {
        writes(&self.log[..self.shown])
    }

    fn end(&self, records: usize) -> Lsn {
        records.checked_sub(1).map(|last| self.log[last]).unwrap_or_default()
    }

    /// Where it stands.
    fn last(&self) -> Lsn {
        self.log.last().copied().unwrap_or_default()
    }

    /// Whether its readers see anything: not before what was recovered is confirmed.
    fn is_confirmed(&self) -> bool {
        self.shown >= self.recovered
    }

    /// Begins to reign where it stands, with a record that says so.
    fn reign(&mut self, epoch: u8, nodes: usize) {
        self.log.push(Lsn { epoch, at: 0 });
        let end = self.log.len();
        (self.role, self.epoch, self.right) = (Role::Rw, epoch, false);
        (self.flushed, self.recovered, self.received) = (end, end, vec![Lsn::default(); nodes]);
        self.told = 0;
    }

    /// Is an RO from now on, with what is on its disk.
    fn follow_nobody(&mut self) {
        self.lose_unflushed();
        (self.role, self.right, self.flushed, self.recovered) = (Role::Ro(None), false, 0, 0);
        self.received.clear();
    }

    fn lose_unflushed(&mut self) {
        self.log.truncate(self.flushed);
        self.shown = self.shown.min(self.flushed);
    }
}

impl State {
    /// The RW that an RO follows, alive or not.
    fn rw_of(&self, ro: &Node) -> Option<usize> {
        let Role::Ro(Some(rw)) = ro.role else { return None };
        (self.nodes[rw].epoch == ro.epoch).then_some(rw)
    }

    /// All that these know.
    fn known_by(&self, nodes: u8) -> u8 {
        members(nodes).fold(nodes, |known, node| known | self.nodes[node].knows)
    }
}

/// The numbers of the bits that are set.
fn members(bits: u8) -> impl Iterator<Item = usize> {
    (0..8).filter(move |node| bits >> node & 1 == 1)
}

/// What is not the beginning of an epoch.
fn writes(log: &[Lsn]) -> Vec<Lsn> {
    log.iter().filter(|lsn| lsn.at > 0).copied().collect()
}

fn are_one_log(a: &[Lsn], b: &[Lsn]) -> bool {
    a.starts_with(b) || b.starts_with(a)
}

impl Epochs {
    fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Whether a commit of that RW, or its right, can rest on that RO (E4).
    fn counts(&self, rw: usize, node: &Node, ro: usize) -> bool {
        let both = 1 << rw | 1 << ro;
        self.is(Mutant::JoinerCountsAtOnce) || node.settled & both == both
    }

    /// A member knows all that the RW knows. A promotion asks all but k of those that it hears of, one of which was the RW. So once k + 1 others
    /// know of a member, every promotion hears of it: it is settled.
    fn tell(&self, state: &mut State, rw: usize, ro: usize) {
        let node = &mut state.nodes[rw];
        node.told |= 1 << ro | 1 << rw;
        for member in members(node.knows & !node.settled) {
            let others = node.knows & !(1 << member);
            let needed = members(others).count().min(self.replicas + 1);
            if members(node.told & others).count() >= needed {
                node.settled |= 1 << member;
            }
        }
        let (knows, settled) = (node.knows, node.settled);
        let node = &mut state.nodes[ro];
        (node.knows, node.settled) = (knows, settled);
    }

    /// Whether so many ROs have received what ends at `lsn` as a write waits for.
    fn is_received(&self, state: &State, rw: usize, lsn: Lsn) -> bool {
        let node = &state.nodes[rw];
        let ros = (0..self.nodes).filter(|ro| *ro != rw && node.received[*ro] >= lsn);
        ros.filter(|ro| self.counts(rw, node, *ro)).count() >= self.replicas
    }

    /// An RW keeps its right for as long as enough ROs follow it, and until it has run out (E3).
    fn renew(&self, state: &mut State) {
        for rw in 0..self.nodes {
            let node = &state.nodes[rw];
            let recovered = node.end(node.recovered);
            let follows = |ro: &usize| {
                state.rw_of(&state.nodes[*ro]) == Some(rw)
                    && node.received[*ro] >= recovered
                    && self.counts(rw, node, *ro)
            };
            if node.role == Role::Rw && (0..self.nodes).filter(follows).count() >= self.replicas {
                state.nodes[rw].right = true;
            }
        }
    }

    fn attach(&self, state: &mut State, ro: usize, rw: usize) -> Option<()> {
        let to = state.nodes[rw].clone();
        let node = &mut state.nodes[ro];
        let Role::Ro(follows) = node.role else { return None };
        let is_new = follows != Some(rw) || node.epoch != to.epoch;
        if to.role != Role::Rw || !is_new || to.epoch < node.epoch.max(node.pledged) {
            return None;
        }
        // E1: a state that is not the beginning of the RW's log is set aside.
        if !to.log.starts_with(&node.log[..node.shown]) {
            (node.shown, node.log) = (0, Vec::new());
        }
        // E2: what is received and not applied is dropped from where the RW's log goes on without it, and no more: the RO may have been counted for
        // what comes before.
        let common = node.log.iter().zip(&to.log).take_while(|(a, b)| a == b).count();
        match self.mutant {
            Some(Mutant::OldBytesBelieved) => {}
            Some(Mutant::DropsAllReceived) if common < node.log.len() => node.log.truncate(node.shown),
            _ => node.log.truncate(common),
        }
        (node.role, node.epoch) = (Role::Ro(Some(rw)), to.epoch);
        let received = node.last();
        let rw_node = &mut state.nodes[rw];
        rw_node.received[ro] = received;
        if rw_node.knows >> ro & 1 == 0 {
            (rw_node.knows, rw_node.told) = (rw_node.knows | 1 << ro, 0);
        }
        self.tell(state, rw, ro);
        Some(())
    }

    /// E4, from outside: pledges first, then the furthest reigns.
    fn promote(&self, state: &mut State, pledged: u8) -> Option<()> {
        let asked = || members(pledged).map(|node| &state.nodes[node]);
        if !asked().all(|node| matches!(node.role, Role::Ro(_))) {
            return None;
        }
        // One of those that are known is the RW. A write that waits for k of the n others is on one of any n - k + 1.
        let others = members(state.known_by(pledged)).count() - 1;
        let needed = if self.is(Mutant::OnePledge) { 1 } else { others + 1 - self.replicas };
        if members(pledged).count() < needed {
            return None;
        }
        let latest = asked().map(|node| node.epoch.max(node.pledged)).max()?;
        let place = |node: &usize| match self.mutant {
            Some(Mutant::NotTheFurthest) => Lsn::default(),
            _ => state.nodes[*node].last(),
        };
        let chosen = members(pledged).max_by_key(place)?;
        if state.nodes[chosen].epoch == 0 {
            return None;
        }
        for node in members(pledged) {
            let node = &mut state.nodes[node];
            (node.role, node.pledged) = (Role::Ro(None), (latest / TERM + 1) * TERM);
        }
        state.nodes[chosen].role = Role::Called;
        Some(())
    }
}

impl Model for Epochs {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let all = u8::MAX >> (8 - self.nodes);
        let at_first = if self.joins { all >> 1 } else { all };
        let member =
            Node { role: Role::Ro(Some(0)), epoch: 1, knows: at_first, settled: at_first, ..Node::default() };
        let mut nodes = vec![member; self.nodes];
        if let Some(joins) = nodes.last_mut().filter(|_| self.joins) {
            *joins = Node { role: Role::Ro(None), knows: !at_first & all, ..Node::default() };
        }
        nodes[0].reign(1, self.nodes);
        let (log, received) = (nodes[0].log.clone(), nodes[0].last());
        for member in members(at_first) {
            (nodes[member].log, nodes[member].shown) = (log.clone(), 1);
            nodes[0].received[member] = received;
        }
        let Epochs { records, crashes, losses, promotions, .. } = *self;
        let mut state =
            State { nodes, truth: Vec::new(), forked: false, records, crashes, losses, promotions };
        self.renew(&mut state);
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::*;
        for node in 0..self.nodes {
            match state.nodes[node].role {
                Role::Rw => {
                    actions.extend([Append(node), Flush(node), Show(node), Crash(node), StandDown(node)])
                }
                Role::Crashed => actions.push(Restart(node)),
                Role::Ro(_) => {
                    actions.extend([Ship(node), Apply(node), Tell(node)]);
                    actions.extend((0..self.nodes).map(|rw| Attach(node, rw)));
                }
                Role::Called => actions.push(Reign(node)),
                Role::Lost => continue,
            }
            actions.push(Lose(node));
        }
        if state.promotions > 0 {
            actions.extend((1..1 << self.nodes).map(Promote));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        match action {
            Action::Append(rw) => {
                state.records = before.records.checked_sub(1)?;
                let node = &mut state.nodes[rw];
                let Lsn { epoch, at } = node.last();
                node.log.push(Lsn { epoch, at: at + 1 });
            }
            Action::Flush(rw) => {
                let node = &mut state.nodes[rw];
                node.flushed = node.log.len();
            }
            Action::Show(rw) => {
                let node = &before.nodes[rw];
                // What was recovered becomes visible all at once.
                let next = if node.is_confirmed() { node.shown + 1 } else { node.recovered };
                let durable = if self.is(Mutant::ShownUnflushed) { node.log.len() } else { node.flushed };
                if next > durable {
                    return None;
                }
                let at_once = self.is(Mutant::RecoveredAtOnce) && !node.is_confirmed();
                if !at_once && !self.is_received(before, rw, node.end(next)) {
                    return None;
                }
                state.nodes[rw].shown = next;
                let visible = state.nodes[rw].visible();
                state.forked = !are_one_log(&visible, &before.truth);
                if visible.len() > before.truth.len() {
                    state.truth = visible;
                }
            }
            Action::Ship(ro) => {
                let rw = before.rw_of(&before.nodes[ro])?;
                let (from, to) = (&before.nodes[rw], &mut state.nodes[ro]);
                let next = *from.log.iter().find(|lsn| **lsn > to.last())?;
                if from.role != Role::Rw {
                    return None;
                }
                to.log.push(next);
                state.nodes[rw].received[ro] = next;
            }
            Action::Apply(ro) => {
                let node = &before.nodes[ro];
                let rw = &before.nodes[before.rw_of(node)?];
                let next = node.log.get(node.shown)?;
                // S3.
                if *next > rw.end(rw.shown) && !self.is(Mutant::AppliedPastPublished) {
                    return None;
                }
                state.nodes[ro].shown += 1;
            }
            Action::Attach(ro, rw) => self.attach(&mut state, ro, rw)?,
            Action::Tell(ro) => {
                let rw = before.rw_of(&before.nodes[ro])?;
                if before.nodes[rw].role != Role::Rw {
                    return None;
                }
                self.tell(&mut state, rw, ro);
            }
            Action::Crash(rw) => {
                state.crashes = before.crashes.checked_sub(1)?;
                state.nodes[rw].role = Role::Crashed;
            }
            // E2.
            Action::Restart(rw) => {
                let epoch = before.nodes[rw].epoch + 1;
                state.nodes[rw].lose_unflushed();
                state.nodes[rw].reign(epoch, self.nodes);
            }
            Action::Lose(node) => {
                state.losses = before.losses.checked_sub(1)?;
                state.nodes[node].role = Role::Lost;
            }
            Action::Promote(pledged) => {
                state.promotions -= 1;
                self.promote(&mut state, pledged)?;
            }
            Action::Reign(ro) => {
                let epoch = before.nodes[ro].pledged;
                // E3.
                if !self.is(Mutant::NoLeaseWait) {
                    let earlier = state.nodes.iter_mut().filter(|node| node.epoch < epoch);
                    earlier.for_each(|node| node.right = false);
                }
                state.nodes[ro].reign(epoch, self.nodes);
            }
            Action::StandDown(rw) => {
                let own = before.nodes[rw].epoch;
                let others = before.nodes.iter().filter(|node| node.role == Role::Rw && node.epoch > own);
                let latest = others.map(|node| node.epoch).max()?;
                state.nodes[rw].follow_nobody();
                state.nodes[rw].pledged = latest;
            }
        }
        if let (Action::Restart(rw) | Action::Reign(rw), Some(Mutant::StartNotAwaited)) =
            (action, self.mutant)
        {
            state.nodes[rw].recovered -= 1;
        }
        self.renew(&mut state);
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("what nodes show is one log", |_, state: &State| {
                !state.forked && state.nodes.iter().all(|node| state.truth.starts_with(&node.visible()))
            }),
            Property::always("no acknowledged write is lost", |_, state: &State| {
                let latest = state.nodes.iter().map(|node| node.epoch).max();
                let mut rws = state.nodes.iter().filter(|node| node.role == Role::Rw);
                rws.all(|rw| Some(rw.epoch) != latest || writes(&rw.log).starts_with(&state.truth))
            }),
            Property::always("strong reads are those of the abstract log", |_, state: &State| {
                state.nodes.iter().all(|node| {
                    let rw = match node.role {
                        Role::Rw => node,
                        _ => match state.rw_of(node) {
                            Some(rw) => &state.nodes[rw],
                            None => return true,
                        },
                    };
                    let is_strong = rw.right && rw.is_confirmed() && node.end(node.shown) >= rw.end(rw.shown);
                    !is_strong || node.visible() == state.truth
                })
            }),
        ]
    }
}

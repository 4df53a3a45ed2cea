//! Which nodes may serve strong reads, and until when (E3).
//!
//! If commits wait for k ROs, the RW's quorum lease runs from the latest of its clock values that k ROs have
//! echoed. An RO's epoch lease runs from the latest of its clock values that the RW has echoed, minus the
//! elapsed part of the quorum lease. A promotion collects promises until fewer than k ROs can follow the
//! previous RW, then waits for one lease. With `local`, the etcd leader lease replaces the quorum lease.
//!
//! Clocks of different nodes are never compared, so the model has one clock. It stores ages in ticks, capped
//! at one lease. A node may pause at any moment, even between reading its clock and sending the value.

pub mod silence;

use clap::{Args, ValueEnum};
use stateright::{Model, Property};

/// The configuration to check.
#[derive(Clone, Debug, Args)]
pub struct Leases {
    /// The number of ROs that keep a log.
    #[arg(long, default_value_t = 2)]
    pub ros: usize,
    /// The number of ROs that a commit waits for; 0 is `local`.
    #[arg(long, default_value_t = 1)]
    pub replicas: usize,
    /// The lease duration in ticks.
    #[arg(long, default_value_t = 2)]
    pub lease: u8,
    /// A rule to break.
    #[arg(long)]
    pub mutant: Option<Mutant>,
}

/// A broken rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mutant {
    /// E3: a new RW does not wait for the previous epoch's leases.
    NoWait,
    /// E3: an RO's epoch lease is not shortened by the elapsed part of the RW's quorum lease.
    NotSetBack,
    /// E3: an RO's epoch lease runs from when the echo of its clock arrives, not from when the clock was sent.
    FromArrival,
    /// E3: the RW's quorum lease runs from when an RO's report arrives, not from the clock that it echoes.
    CountedByHearing,
}

/// The state of the whole system. Ages are in ticks, capped at one lease.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    ros: Vec<Ro>,
    /// How long ago, at the latest, enough ROs followed the RW.
    followed_ago: u8,
    /// How long ago the last pledge was made that a promotion needs, or the RW lost its mandate.
    quiet: Option<u8>,
    /// The next RW answers.
    reigns: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Ro {
    /// What the RW writes to it, once it has looked at its clock, and what is there.
    beat: Option<Beat>,
    /// How old the RW's clock is that it has.
    rw_clock_ago: u8,
    /// Ticks for which it may read strongly.
    lease: u8,
    /// What it writes to the RW, and what is there.
    report: Option<Report>,
    heard: Report,
    pledged: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Beat {
    /// Ticks that are left of the lease which the RO's clock gives, as it is given back.
    lease: u8,
    rw_clock_ago: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Report {
    /// How old the RO's own clock is.
    clock_ago: u8,
    /// How old the RW's clock is that it gives back.
    given_back_ago: u8,
}

/// One step. A number is the index of an RO.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The RW reads its clock, to send it with an echo of the RO's.
    Beat(usize),
    /// The RO receives both values.
    BeatArrives(usize),
    /// The RO reads its clock, to send it with an echo of the RW's.
    Report(usize),
    /// The RW receives both values.
    ReportArrives(usize),
    /// An RO promises. It stops reporting, and revokes the previous RW's access to its memory.
    Pledge(usize),
    /// With `local`: the RW loses its etcd leader lease.
    Depose,
    /// The new RW starts to serve.
    Reign,
}

impl Model for Leases {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let never = self.lease;
        let heard = Report { clock_ago: never, given_back_ago: never };
        let ro = Ro { beat: None, rw_clock_ago: never, lease: 0, report: None, heard, pledged: false };
        vec![State { ros: vec![ro; self.ros], followed_ago: never, quiet: None, reigns: false }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        actions.extend([Action::Tick, Action::Depose, Action::Reign]);
        for ro in 0..self.ros {
            actions.extend([Action::Beat(ro), Action::BeatArrives(ro)]);
            actions.extend([Action::Report(ro), Action::ReportArrives(ro), Action::Pledge(ro)]);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        let never = self.lease;
        match action {
            Action::Tick => {
                let age = |ago: &mut u8| *ago = (*ago + 1).min(never);
                for ro in &mut state.ros {
                    age(&mut ro.rw_clock_ago);
                    ro.lease = ro.lease.saturating_sub(1);
                    if let Some(beat) = &mut ro.beat {
                        age(&mut beat.rw_clock_ago);
                        if self.mutant != Some(Mutant::FromArrival) {
                            beat.lease = beat.lease.saturating_sub(1);
                        }
                    }
                    for report in ro.report.iter_mut().chain([&mut ro.heard]) {
                        age(&mut report.clock_ago);
                        age(&mut report.given_back_ago);
                    }
                }
                age(&mut state.followed_ago);
                state.quiet.iter_mut().for_each(age);
            }
            Action::Beat(ro) if !before.ros[ro].pledged && before.ros[ro].beat.is_none() => {
                let has_mandate = self.replicas == 0 && before.quiet.is_none();
                let right_ago = if has_mandate { 0 } else { before.followed_ago };
                let set_back = if self.mutant == Some(Mutant::NotSetBack) { 0 } else { right_ago };
                let ro = &mut state.ros[ro];
                let is_right = right_ago < never && ro.heard.clock_ago < never;
                let lease = if is_right { never.saturating_sub(ro.heard.clock_ago + set_back) } else { 0 };
                ro.beat = Some(Beat { lease, rw_clock_ago: 0 });
            }
            Action::BeatArrives(ro) if !before.ros[ro].pledged => {
                let ro = &mut state.ros[ro];
                let beat = ro.beat.take()?;
                (ro.rw_clock_ago, ro.lease) = (beat.rw_clock_ago, ro.lease.max(beat.lease));
            }
            Action::Report(ro) if !before.ros[ro].pledged && before.ros[ro].report.is_none() => {
                let ro = &mut state.ros[ro];
                ro.report = Some(Report { clock_ago: 0, given_back_ago: ro.rw_clock_ago });
            }
            Action::ReportArrives(ro) => {
                let ro = &mut state.ros[ro];
                ro.heard = ro.report.take()?;
                if self.mutant == Some(Mutant::CountedByHearing) {
                    ro.heard.given_back_ago = 0;
                }
                if let Some(last) = self.replicas.checked_sub(1) {
                    let mut ago: Vec<u8> = state.ros.iter().map(|ro| ro.heard.given_back_ago).collect();
                    ago.sort_unstable();
                    state.followed_ago = state.followed_ago.min(ago[last]);
                }
            }
            Action::Pledge(ro) if !before.ros[ro].pledged && self.replicas > 0 => {
                state.ros[ro].pledged = true;
                let follow = state.ros.iter().filter(|ro| !ro.pledged).count();
                if before.quiet.is_none() && follow < self.replicas {
                    state.quiet = Some(0);
                }
            }
            Action::Depose if self.replicas == 0 && before.quiet.is_none() => state.quiet = Some(0),
            Action::Reign => {
                let waited = before.quiet? >= self.lease;
                state.reigns = waited || self.mutant == Some(Mutant::NoWait);
            }
            _ => return None,
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                "at most one RW serves strong reads at a time",
                |model: &Leases, state: &State| !state.reigns || state.followed_ago >= model.lease,
            ),
            Property::always("no RO serves strong reads under a superseded RW", |_, state: &State| {
                !state.reigns || state.ros.iter().all(|ro| ro.lease == 0)
            }),
            Property::sometimes("a new RW takes over", |_, state: &State| state.reigns),
        ]
    }
}

//! Strong reads under a read lease (L1 to L12 of `docs/internals/rules.md`).
//!
//! One RW, one RO outside the commit quorum, and one read that can arrive in any state. The read is stale if it misses a record of its
//! shard that was visible on an RW when it arrived. Each shared word travels independently, with any delay. Any step can be delayed
//! indefinitely unless a [`Progress`] mode schedules it. That covers a frozen node, a holder that renews without receiving, and a record
//! that never commits.
//!
//! The tests check for stale reads and stalled writes, with link resets, paused readers, releases, clock
//! drift and failover. They also expect a stale read from drift beyond the bound.
//!
//! Not covered: several holders, page slots, and renewals combined with failover.
//!
//! Abstractions:
//! - The table has one slot, for the shard being read. [`reads`](crate::reads) checks the levels. Checkpoints are not modelled.
//! - The epoch lease lasts until a successor starts, the latest that E3 allows. [`leases`](crate::leases) checks E3.
//! - A record is flushed when it is written. A successor may still lose it if it is uncommitted.
//! - The RO may release and request at any time, which includes every response to `SUSPENDED_UNTIL`.
//! - Granting a lease and ending a holder entry are each atomic.

mod mutant;
mod progress;
mod reader;
mod ro;
mod rw;
mod state;

use clap::{Args, value_parser};
use stateright::{Model, Property};

pub use mutant::Mutant;
pub use progress::Progress;
use reader::Reader;
pub use state::{Action, State};
use state::{RECORDS_MAX, REQUESTS_MAX};

/// The configuration to check.
#[derive(Clone, Debug, Args)]
pub struct ReadLeases {
    /// Maximum number of records in the log.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=RECORDS_MAX as i64))]
    pub records: u8,
    /// Maximum number of lease requests, including renewals.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=REQUESTS_MAX as i64))]
    pub requests: u8,
    /// The lease duration D in ticks. A holder entry lasts 1.25 D, rounded down.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=100))]
    pub lease: u8,
    /// Let the RW's clock gain one tick per this many ticks of the RO's (4 is 25 %), or fall behind by any amount.
    #[arg(long, value_name = "TICKS")]
    pub drift: Option<u8>,
    /// Let the reader pause between its steps.
    #[arg(long)]
    pub pauses: bool,
    /// Let the RO release its lease.
    #[arg(long)]
    pub releases: bool,
    /// Let either side reset the first link alone, and the RO reattach.
    #[arg(long)]
    pub resets: bool,
    /// Also write to a shard that is not being read.
    #[arg(long)]
    pub other_shard: bool,
    /// Start with a recovered record that is not yet committed.
    #[arg(long)]
    pub recovered: bool,
    /// Let a successor replace the RW.
    #[arg(long)]
    pub successor: bool,
    /// A progress property to check, under the schedule that it assumes.
    #[arg(long, conflicts_with_all = ["recovered", "successor"])]
    pub progress: Option<Progress>,
    /// The rule to break.
    #[arg(long)]
    pub mutant: Option<Mutant>,
}

impl ReadLeases {
    fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Ticks from a grant to the expiry of its holder entry (L4).
    fn expiry(&self) -> u8 {
        if self.has(Mutant::NoDriftMargin) { self.lease } else { self.lease + self.lease / 4 }
    }

    /// Ticks that a holder has to receive a record (L3, L5).
    fn receive_timeout(&self) -> u8 {
        self.lease.div_ceil(4)
    }

    /// The state after `action`, if it is enabled. Ignores the schedule.
    fn step(&self, before: &State, action: Action) -> Option<State> {
        let mut after = *before;
        let state = &mut after;
        match action {
            Action::Tick => {
                self.tick_rw(state);
                state.tick_ro();
            }
            Action::TickRw => {
                state.next_drift = self.drift.filter(|_| before.next_drift == 0)?;
                self.tick_rw(state);
            }
            Action::TickRo => self.drift.map(|_| state.tick_ro())?,
            Action::Write => self.write(state, true)?,
            Action::WriteOtherShard => self.write(state, false)?,
            Action::Advance => self.advance(state)?,
            Action::MakeVisible => state.make_visible()?,
            Action::Publish => self.publish(state)?,
            Action::Failover(kept) => self.fail_over(state, kept)?,
            Action::RequestArrives(link) => state.links[link].request.deliver()?,
            Action::ReleasedArrives(link) => state.links[link].released.deliver()?,
            Action::ReceivedArrives(link) => self.deliver_received(state, link)?,
            Action::Join(link) => self.join(state, link)?,
            Action::Grant(link) => self.grant(state, link)?,
            Action::EndEntry(link) => self.end_entry(state, link)?,
            Action::ResetOnRw => self.reset_on_rw(state)?,
            Action::Request => self.request(state)?,
            Action::GrantArrives => self.deliver_grant(state)?,
            Action::Release => self.release(state)?,
            Action::Receive => self.receive(state)?,
            Action::Apply => state.apply()?,
            Action::Reattach => self.reattach(state)?,
            Action::Read => self.read(state)?,
            Action::Fetch => self.fetch(state)?,
        }
        (after != *before).then_some(after)
    }
}

impl Model for ReadLeases {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        if self.recovered {
            (state.rw.written, state.rw.recovered, state.read_shard[0]) = (1, 1, true);
        }
        state.attach();
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::*;
        if matches!(state.reader, Reader::Served(_)) {
            return;
        }
        actions.extend([Tick, Write, Advance, MakeVisible, Publish]);
        actions.extend([Request, GrantArrives, Receive, Apply, Read, Fetch]);
        for link in 0..=state.link() {
            actions.extend([RequestArrives(link), ReleasedArrives(link), ReceivedArrives(link)]);
            actions.extend([Join(link), Grant(link), EndEntry(link)]);
        }
        actions.extend(self.other_shard.then_some(WriteOtherShard));
        actions.extend(self.releases.then_some(Release));
        if self.drift.is_some() {
            actions.extend([TickRw, TickRo]);
        }
        if self.resets {
            actions.extend([ResetOnRw, Reattach]);
        }
        if self.successor {
            actions.extend((state.visible..=state.rw.written).map(Failover));
        }
        actions.retain(|action| self.is_scheduled(state, *action));
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        self.step(before, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always("no strong read is stale", |_, state: &State| !state.served().stale),
            Property::sometimes("a lease read returns a write", |_, state: &State| {
                state.served().local_with_write
            }),
        ];
        if self.resets {
            properties.push(Property::sometimes("a lease read uses the second link", |_, state: &State| {
                state.served().local_with_write && state.served().second_link
            }));
        }
        if self.pauses {
            properties.push(Property::always("no read waits for a commit", Self::read_can_proceed));
            properties.push(Property::sometimes("a fetch serves a pending read", |_, state: &State| {
                state.served().fetched
            }));
        }
        properties.extend(self.progress.into_iter().flat_map(Progress::properties));
        properties
    }
}

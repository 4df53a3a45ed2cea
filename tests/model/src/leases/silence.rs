//! An election without etcd counts the silence of its voters toward the lease wait (E3).
//!
//! The steps are those of [`Leases`]. A voter's silence is the age of the latest clock value that it has received. A real
//! voter measures from that value's arrival, and so reports no more than that.

use clap::Args;
use stateright::{Model, Property};

use super::{Action, Leases, State};

/// The configuration to check.
#[derive(Clone, Debug, Args)]
pub struct Silence {
    /// The cluster. Its commits must wait for an RO.
    #[command(flatten)]
    pub base: Leases,
    /// Break the rule: count the longest silence of a voter, not the shortest.
    #[arg(long)]
    pub takes_longest: bool,
}

impl Model for Silence {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        self.base.init_states()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.base.actions(state, actions);
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = self.base.next_state(before, action)?;
        if before.quiet.is_none() && state.quiet.is_some() {
            let silences = state.ros.iter().filter(|ro| ro.pledged).map(|ro| ro.rw_clock_ago);
            state.quiet = if self.takes_longest { silences.max() } else { silences.min() };
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no lease outlasts the wait", |model: &Silence, state: &State| {
                let has_lease =
                    state.followed_ago < model.base.lease || state.ros.iter().any(|ro| ro.lease > 0);
                !(state.reigns && has_lease)
            }),
            Property::sometimes("a new RW takes over", |_, state: &State| state.reigns),
        ]
    }
}

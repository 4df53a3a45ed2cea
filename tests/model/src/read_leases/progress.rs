//! Bounded progress properties, and the schedules that they assume.

use clap::ValueEnum;
use stateright::Property;

use super::state::Rw;
use super::{Action, ReadLeases, State};

/// A bounded progress property.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Progress {
    /// L5, L6, L12: a record commits within D/4 + 1.25 D of its flush, whatever the holder does. The RW's own steps take no time.
    Writes,
    /// L3: an RO whose reports always trail the log gets a lease before the last write. No time passes. Needs three records or more.
    Joins,
}

impl Progress {
    pub(super) fn properties(self) -> Vec<Property<ReadLeases>> {
        match self {
            Progress::Writes => vec![
                Property::always("the write pause is bounded", |model: &ReadLeases, state: &State| {
                    state.rw.pause() <= model.pause_max()
                }),
                Property::sometimes(
                    "a write pause reaches the bound",
                    |model: &ReadLeases, state: &State| state.rw.pause() == model.pause_max(),
                ),
            ],
            Progress::Joins => {
                vec![Property::always("a distant RO gets a lease", |model: &ReadLeases, state: &State| {
                    let mut holders = state.links.iter().filter_map(|link| link.holder);
                    state.rw.written < model.records || holders.any(|holder| holder.last_grant > 0)
                })]
            }
        }
    }
}

impl Rw {
    /// Ticks that the oldest uncommitted record has waited.
    fn pause(&self) -> u8 {
        self.ages.get(usize::from(self.published)).copied().unwrap_or(0)
    }
}

impl ReadLeases {
    pub(super) fn times_writes(&self) -> bool {
        self.progress == Some(Progress::Writes)
    }

    fn pause_max(&self) -> u8 {
        self.receive_timeout() + self.expiry()
    }

    /// Each age saturates just above the largest value that it is compared with.
    pub(super) fn age_records(&self, rw: &mut Rw) {
        if self.times_writes() {
            for (record, age) in (1..=rw.written).zip(&mut rw.ages) {
                let limit = if record > rw.published { self.pause_max() } else { self.receive_timeout() };
                *age = (*age).min(limit) + 1;
            }
        }
    }

    pub(super) fn any_enabled(&self, state: &State, actions: &[Action]) -> bool {
        actions.iter().any(|action| self.step(state, *action).is_some())
    }

    /// Whether the schedule allows `action` now.
    pub(super) fn is_scheduled(&self, state: &State, action: Action) -> bool {
        use Action::*;
        let commits = || self.any_enabled(state, &[Advance, MakeVisible, Publish, EndEntry(0), EndEntry(1)]);
        let joins = || self.any_enabled(state, &[Request, RequestArrives(0), Join(0), Grant(0)]);
        let lag = || state.rw.written - state.links[0].received.value;
        match (self.progress, action) {
            (Some(Progress::Writes), Tick | TickRw) => !commits(),
            (Some(Progress::Joins), Tick | TickRw | TickRo) => false,
            // Writes are already flowing at the first request, and each report arrives after the next flush.
            (Some(Progress::Joins), Request) => state.rw.published > 0,
            (Some(Progress::Joins), Write | WriteOtherShard) => {
                state.rw.written == 0 || (lag() < 2 && !commits() && !joins())
            }
            (Some(Progress::Joins), ReceivedArrives(_)) => lag() >= 2 && !commits(),
            _ => true,
        }
    }
}

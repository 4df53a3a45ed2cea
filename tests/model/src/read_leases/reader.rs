//! One strong read on the RO (L9 to L11). A read whose lease check fails takes no further step: it belongs to [`crate::reads`].

use super::state::require;
use super::{Action, Mutant, ReadLeases, State};

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub(super) enum Reader {
    #[default]
    Idle,
    Reading(Read),
    Served(Served),
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Read {
    /// The last record of the shard that was visible at arrival. Only the checker uses it.
    must_see: u8,
    /// The read keeps the link that was current at arrival.
    second_link: bool,
    steps_done: u8,
    grant: u8,
    /// What must be applied before the read is served.
    target: u8,
    fetched: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Served {
    pub(super) stale: bool,
    /// The read followed a write and needed no fetch.
    pub(super) local_with_write: bool,
    pub(super) second_link: bool,
    pub(super) fetched: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    LoadGrant,
    CheckLeases,
    LoadSlot,
    Serve,
}

impl ReadLeases {
    pub(super) fn read(&self, state: &mut State) -> Option<()> {
        loop {
            self.read_step(state)?;
            if self.pauses || matches!(state.reader, Reader::Served(_)) {
                return Some(());
            }
        }
    }

    fn next_step(&self, read: &Read) -> Step {
        use Step::*;
        let order = if self.has(Mutant::SlotBeforeLease) {
            [LoadSlot, LoadGrant, CheckLeases, Serve]
        } else {
            [LoadGrant, CheckLeases, LoadSlot, Serve]
        };
        order[usize::from(read.steps_done)]
    }

    fn read_step(&self, state: &mut State) -> Option<()> {
        let Reader::Reading(mut read) = state.reader else {
            let (must_see, second_link) = (state.shard_head(state.visible), state.ro.reattached);
            state.reader = Reader::Reading(Read { must_see, second_link, ..Read::default() });
            return Some(());
        };
        let link = &state.links[usize::from(read.second_link)];
        match self.next_step(&read) {
            Step::LoadGrant => {
                read.grant = link.grant.value;
                require(read.grant > link.voided)?;
            }
            Step::CheckLeases => {
                let grant = std::mem::take(&mut read.grant);
                require(state.ro.lease_left[usize::from(grant)] > 0)?;
                require(link.epoch_lease || self.has(Mutant::NoEpochLease))?;
            }
            Step::LoadSlot => read.target = link.slot,
            Step::Serve => {
                require(state.ro.applied >= read.target)?;
                let served = Served {
                    stale: state.ro.applied < read.must_see,
                    local_with_write: read.must_see > 0 && !read.fetched,
                    second_link: read.second_link,
                    fetched: read.fetched,
                };
                // The history ends here. Keeping only the result merges the final states.
                *state = State { reader: Reader::Served(served), ..State::default() };
                return Some(());
            }
        }
        read.steps_done += 1;
        state.reader = Reader::Reading(read);
        Some(())
    }

    /// The read, if it has loaded its slot and the RW can respond to a fetch.
    fn connected_read(&self, state: &State) -> Option<Read> {
        let Reader::Reading(read) = state.reader else { return None };
        let is_connected = state.links[state.link()].open_on_rw && state.rw.is_recovered();
        (is_connected && self.next_step(&read) == Step::Serve).then_some(read)
    }

    /// L10.
    pub(super) fn fetch(&self, state: &mut State) -> Option<()> {
        let read = self.connected_read(state)?;
        let target = state.shard_head(state.visible);
        require(read.target > target.max(state.ro.applied) && !self.has(Mutant::PendingWithoutFetch))?;
        state.reader = Reader::Reading(Read { target, fetched: true, ..read });
        Some(())
    }

    /// L10: a read on a working link finishes even if no further record commits. Each of these actions can occur only finitely often.
    pub(super) fn read_can_proceed(&self, state: &State) -> bool {
        use Action::*;
        self.connected_read(state).is_none()
            || self.any_enabled(state, &[Read, Fetch, Publish, Receive, Apply])
    }
}

impl State {
    /// The read's result; all false until it is served.
    pub(super) fn served(&self) -> Served {
        if let Reader::Served(served) = self.reader { served } else { Served::default() }
    }
}

//! The RO's steps: its lease, its log and its table.

use super::reader::Reader;
use super::state::{Link, Word, require};
use super::{Mutant, ReadLeases, State};

impl ReadLeases {
    /// L4.
    pub(super) fn request(&self, state: &mut State) -> Option<()> {
        require(state.ro.last_request < self.requests)?;
        state.ro.last_request += 1;
        state.ro.lease_left[usize::from(state.ro.last_request)] = self.lease;
        state.send(|link| &mut link.request, state.ro.last_request);
        Some(())
    }

    pub(super) fn deliver_grant(&self, state: &mut State) -> Option<()> {
        let grant = &mut state.links[state.link()].grant;
        grant.deliver()?;
        if self.has(Mutant::LeaseFromArrival) {
            state.ro.lease_left[usize::from(grant.value)] = self.lease;
        }
        Some(())
    }

    /// L7.
    pub(super) fn release(&self, state: &mut State) -> Option<()> {
        let (link, last) = (&mut state.links[state.link()], state.ro.last_request);
        require(link.voided < last)?;
        link.voided = if self.has(Mutant::GrantSurvivesRelease) { link.grant.value } else { last };
        state.send(|link| &mut link.released, last);
        Some(())
    }

    /// L8.
    pub(super) fn receive(&self, state: &mut State) -> Option<()> {
        let previous = state.ro.received;
        if previous < state.ro.shipped {
            state.ro.received += 1;
            state.send(|link| &mut link.received, state.ro.received);
        }
        let stamped = if self.has(Mutant::ReportedBeforeStamped) {
            previous
        } else {
            require(state.ro.received > previous)?;
            state.ro.received
        };
        let head = state.shard_head(stamped);
        let link = &mut state.links[state.link()];
        link.slot = link.slot.max(head);
        Some(())
    }

    /// L8, L11. What the RO already sent on the first link can still arrive.
    pub(super) fn reattach(&self, state: &mut State) -> Option<()> {
        let State { rw, ro, links: [old, new], reader, .. } = state;
        require(!ro.reattached)?;
        ro.reattached = true;
        if rw.is_successor && ro.received > rw.recovered {
            // E2: the RO drops a diverged tail.
            ro.received = ro.applied;
        }
        new.slot = if self.has(Mutant::InheritedNotStamped) { ro.applied } else { ro.received };
        old.grant.lose_writes();
        if self.has(Mutant::GrantSurvivesLink) {
            (new.grant, new.voided) = (old.grant, old.voided);
        }
        if *reader == Reader::Idle {
            // Only a read in progress keeps the RO's side of the old link alive.
            (old.grant, old.voided, old.slot) = Default::default();
        }
        state.attach();
        Some(())
    }
}

impl State {
    pub(super) fn tick_ro(&mut self) {
        for left in self.ro.lease_left.iter_mut().chain([&mut self.next_drift]) {
            *left = left.saturating_sub(1);
        }
    }

    /// S3.
    pub(super) fn apply(&mut self) -> Option<()> {
        (self.ro.applied < self.ro.received.min(self.ro.published)).then(|| self.ro.applied += 1)
    }

    /// Writes a word to the RW. It is lost if the RW has closed the link.
    fn send(&mut self, word: fn(&mut Link) -> &mut Word, value: u8) {
        let link = &mut self.links[self.link()];
        if link.open_on_rw {
            word(link).send(value);
        }
    }
}

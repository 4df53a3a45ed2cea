//! The RW's steps: commits and holder entries.

use super::state::{Commit, Holder, Link, Rw, Word, require};
use super::{Mutant, ReadLeases, State};

impl ReadLeases {
    pub(super) fn tick_rw(&self, state: &mut State) {
        for holder in state.links.iter_mut().filter_map(|link| link.holder.as_mut()) {
            holder.ticks_left = holder.ticks_left.saturating_sub(1);
        }
        self.age_records(&mut state.rw);
    }

    pub(super) fn write(&self, state: &mut State, to_read_shard: bool) -> Option<()> {
        require(state.rw.written < self.records)?;
        state.read_shard[usize::from(state.rw.written)] = to_read_shard;
        state.rw.written += 1;
        state.rw.asleep = false;
        state.ship();
        Some(())
    }

    /// L1. The recovered log commits without passing the gate.
    pub(super) fn advance(&self, state: &mut State) -> Option<()> {
        require(state.rw.commit == Commit::Idle && !state.rw.asleep)?;
        let to = if !state.rw.is_recovered() {
            state.rw.recovered
        } else if self.has(Mutant::OnlyResponseGated) || self.has(Mutant::OnlyQuorumGated) {
            state.rw.written
        } else {
            state.gate()
        };
        if to > state.rw.published {
            state.rw.commit = Commit::Admitted(to);
        }
        state.rw.asleep = self.times_writes();
        Some(())
    }

    pub(super) fn publish(&self, state: &mut State) -> Option<()> {
        let Commit::Visible(to) = state.rw.commit else { return None };
        require(!self.has(Mutant::OnlyResponseGated) || state.gate() >= to)?;
        (state.rw.published, state.rw.commit) = (to, Commit::Idle);
        state.ship();
        Some(())
    }

    /// L12.
    pub(super) fn deliver_received(&self, state: &mut State, link: usize) -> Option<()> {
        state.rw.asleep &= self.has(Mutant::NoWakeUp);
        state.links[link].received.deliver()
    }

    /// Whether the RO requests a lease and is not late (L3, L5).
    fn is_eligible(&self, rw: &Rw, link: &Link) -> bool {
        let missing_for = rw.ages.get(usize::from(link.received.value));
        let is_late = missing_for.is_some_and(|age| *age > self.receive_timeout());
        let is_suspended = is_late && !self.has(Mutant::NoSuspension);
        link.open_on_rw && link.request.value > link.released.value && !is_suspended
    }

    /// L3, without the commit lock. Unless progress is checked, the entry can end at any time before its first grant.
    pub(super) fn join(&self, state: &mut State, link: usize) -> Option<()> {
        let link = &mut state.links[link];
        require(link.holder.is_none() && self.is_eligible(&state.rw, link))?;
        require(!self.has(Mutant::NoJoinPhase))?;
        let ticks_left = self.progress.map_or(0, |_| self.receive_timeout());
        link.holder = Some(Holder { last_grant: 0, ticks_left });
        Some(())
    }

    /// L4.
    pub(super) fn grant(&self, state: &mut State, link: usize) -> Option<()> {
        let is_current = link == state.link();
        let (rw, link) = (&state.rw, &mut state.links[link]);
        let request = link.request.value;
        require(link.holder.map_or(self.has(Mutant::NoJoinPhase), |holder| request > holder.last_grant))?;
        require(self.is_eligible(rw, link))?;
        require(rw.commit == Commit::Idle || self.has(Mutant::GrantOutsideLock))?;
        require(rw.is_recovered() || self.has(Mutant::GrantBeforeRecovery))?;
        require(link.received.value >= rw.published || self.has(Mutant::EchoAsGrant))?;
        link.holder = Some(Holder { last_grant: request, ticks_left: self.expiry() });
        if is_current {
            link.grant.send(request);
        }
        Some(())
    }

    /// L6.
    pub(super) fn end_entry(&self, state: &mut State, link: usize) -> Option<()> {
        let link = &mut state.links[link];
        let holder = link.holder.take()?;
        let is_expired = holder.ticks_left == 0 && (link.open_on_rw || !self.has(Mutant::ExpiryNeedsLink));
        let needed = if self.has(Mutant::AnyReleaseEndsEntry) { 1 } else { holder.last_grant };
        state.rw.asleep = false;
        require(is_expired || (holder.last_grant > 0 && link.released.value >= needed))
    }

    /// L2. What the RW already sent can still arrive.
    pub(super) fn reset_on_rw(&self, state: &mut State) -> Option<()> {
        let link = &mut state.links[0];
        require(link.open_on_rw)?;
        (link.open_on_rw, link.request) = (false, Word::default());
        link.released.lose_writes();
        link.received.lose_writes();
        if self.has(Mutant::EntryEndsWithLink) {
            link.holder = None;
        }
        Some(())
    }

    /// L11. The successor has no holder entries. Epoch leases have ended (E3), but read leases may not have.
    pub(super) fn fail_over(&self, state: &mut State, kept: u8) -> Option<()> {
        require(!state.rw.is_successor)?;
        state.rw = Rw { is_successor: true, recovered: kept, written: kept, ..Rw::default() };
        state.read_shard[usize::from(kept)..].fill(false);
        for link in &mut state.links {
            *link = Link { grant: link.grant, voided: link.voided, slot: link.slot, ..Link::default() };
        }
        Some(())
    }
}

impl Rw {
    pub(super) fn is_recovered(&self) -> bool {
        self.published >= self.recovered
    }
}

impl State {
    /// The last record that every holder has reported.
    fn gate(&self) -> u8 {
        let holders = self.links.iter().filter(|link| link.holder.is_some());
        holders.map(|link| link.received.value).fold(self.rw.written, u8::min)
    }

    pub(super) fn make_visible(&mut self) -> Option<()> {
        let Commit::Admitted(to) = self.rw.commit else { return None };
        (self.visible, self.rw.commit) = (self.visible.max(to), Commit::Visible(to));
        Some(())
    }

    /// Opens the RO's current link, with `RECEIVED` preset to the end of the RO's log.
    pub(super) fn attach(&mut self) {
        let link = &mut self.links[self.link()];
        (link.open_on_rw, link.epoch_lease, link.received.value) = (true, true, self.ro.received);
        self.ship();
    }

    fn ship(&mut self) {
        if self.links[self.link()].open_on_rw {
            (self.ro.shipped, self.ro.published) = (self.rw.written, self.rw.published);
        }
    }
}

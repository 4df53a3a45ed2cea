//! etcd, and the requests of `headwater-coordination`.

use headwater_failover::election::must_outwait_lost_lease;
use headwater_protocol::Epoch;

use super::{Action, LeaderLease, Mutant, NODES, Node, Role, State};

/// In a set of leases, which has one bit per node: a lease that etcd may have lost.
const LOST: u8 = 1 << NODES;

/// A node's leader lease.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Holder {
    /// The ticks that it has left, as the node counts them.
    pub(super) valid: u8,
    /// For how long no earlier holder has served; `None` while the node waits for that.
    pub(super) fenced_ago: Option<u8>,
    /// While it waits: for how long.
    waited: u8,
    /// While it waits: for which leases. The key lists them.
    unfenced: u8,
    /// While it waits: it found no record in etcd.
    found_no_record: bool,
}

/// A holding that a node has read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Seen {
    holder: usize,
    /// That node has not taken the key again since.
    is_same_lease: bool,
    unfenced: u8,
}

impl Holder {
    pub(super) fn established(model: &LeaderLease) -> Holder {
        Holder { valid: model.ttl, fenced_ago: Some(model.lease), ..Holder::default() }
    }

    /// It has stopped waiting for the earlier holders.
    pub(super) fn fenced(self) -> Holder {
        Holder { valid: self.valid, fenced_ago: Some(0), ..Holder::default() }
    }

    pub(super) fn is_waiting(self) -> bool {
        self.valid > 0 && self.fenced_ago.is_none()
    }

    pub(super) fn awaits_lost_lease(self) -> bool {
        self.unfenced & LOST != 0
    }

    /// Only what the key lists remains.
    pub(super) fn ended(self) -> Holder {
        Holder { unfenced: self.unfenced, ..Holder::default() }
    }
}

impl LeaderLease {
    pub(super) fn tick_etcd(&self, state: &mut State) {
        state.leases = state.leases.map(|left| left.saturating_sub(1));
        state.key.take_if(|holder| state.leases[*holder] == 0);
        for (node, Node { holder, .. }) in state.nodes.iter_mut().enumerate() {
            holder.valid = holder.valid.saturating_sub(1);
            match &mut holder.fenced_ago {
                _ if holder.valid == 0 && state.key == Some(node) => *holder = holder.ended(),
                _ if holder.valid == 0 => *holder = Holder::default(),
                Some(ago) => *ago = (*ago + 1).min(self.lease),
                None => holder.waited = (holder.waited + 1).min(self.ttl),
            }
        }
    }

    pub(super) fn etcd_step(&self, state: &mut State, action: Action) -> Option<()> {
        match action {
            Action::Acquire(node) if state.key.is_none() => self.take(state, node, 0)?,
            // One eviction at a time: the second of two would find another holding.
            Action::Observe(node) if self.evictions && state.nodes.iter().all(|node| node.seen.is_none()) => {
                let holder = state.key.filter(|&holder| holder != node)?;
                let inherited = if self.breaks(Mutant::WaitNotInherited) {
                    0
                } else {
                    state.nodes[holder].holder.unfenced
                };
                let own = if self.breaks(Mutant::LiveHolderNotAwaited) { 0 } else { 1 << holder };
                let campaigns = matches!(state.nodes[node].role, Role::Ro | Role::Candidate(_));
                state.nodes[node].seen =
                    campaigns.then_some(Seen { holder, is_same_lease: true, unfenced: inherited | own });
            }
            Action::Refused(node) => {
                let seen =
                    state.nodes[node].seen.filter(|seen| state.nodes[seen.holder].role == Role::Down)?;
                state.nodes[node].seen = Some(Seen { unfenced: seen.unfenced & !(1 << seen.holder), ..seen });
            }
            Action::Evict(node) => {
                let seen = state.nodes[node].seen.take()?;
                if state.key == Some(seen.holder)
                    && (seen.is_same_lease || self.breaks(Mutant::EvictsByAddress))
                {
                    self.take(state, node, seen.unfenced)?;
                }
            }
            Action::Fenced(node) if self.is_fenced(state, node) => {
                state.nodes[node].holder = state.nodes[node].holder.fenced();
            }
            Action::Renew(node) if state.nodes[node].holder.valid > 0 => self.renew(state, node),
            Action::LoseData if self.data_loss && !state.has_lost_data => {
                (state.key, state.has_record, state.leases, state.has_lost_data) =
                    (None, false, [0; NODES], true);
                // A key that is restored has another lease.
                state
                    .nodes
                    .iter_mut()
                    .flat_map(|node| &mut node.seen)
                    .for_each(|seen| seen.is_same_lease = false);
            }
            _ => return None,
        }
        Some(())
    }

    fn take(&self, state: &mut State, node: usize, unfenced: u8) -> Option<()> {
        let Node { role, holder, .. } = &mut state.nodes[node];
        if state.acquisitions == self.acquisitions
            || holder.valid > 0
            || matches!(role, Role::Down | Role::Successor)
        {
            return None;
        }
        if let Role::Rw(relies) = role {
            *relies = false;
        }
        let first = Epoch::NONE.next();
        let found_no_record = must_outwait_lost_lease(first.next(), state.has_record.then_some(first))
            && !self.breaks(Mutant::LostLeaseIgnored);
        let unfenced = unfenced | if found_no_record { LOST } else { 0 };
        *holder = Holder { valid: self.ttl, unfenced, found_no_record, ..Holder::default() };
        (state.key, state.has_record, state.leases[node]) = (Some(node), true, self.ttl);
        state.acquisitions += 1;
        for seen in state.nodes.iter_mut().flat_map(|node| &mut node.seen) {
            seen.is_same_lease &= seen.holder != node;
        }
        Some(())
    }

    fn renew(&self, state: &mut State, node: usize) {
        let holder = &mut state.nodes[node].holder;
        match state.key {
            Some(other) if other != node => (*holder, state.leases[node]) = (Holder::default(), 0),
            Some(_) => (holder.valid, state.leases[node]) = (self.ttl, self.ttl),
            None => {
                (state.key, state.has_record, state.leases[node]) = (Some(node), true, self.ttl);
                holder.unfenced = if holder.unfenced == 0 { 0 } else { LOST };
            }
        }
    }

    fn is_fenced(&self, state: &State, node: usize) -> bool {
        let Holder { valid, fenced_ago, waited, unfenced, found_no_record } = state.nodes[node].holder;
        let exists = |lease: usize| state.leases[lease] > 0;
        let are_revoked = (0..NODES).all(|other| unfenced & 1 << other == 0 || !exists(other));
        let has_outwaited = waited == self.ttl && (found_no_record || valid == self.ttl);
        let is_fenced =
            unfenced == 0 || (unfenced & LOST == 0 && are_revoked && exists(node)) || has_outwaited;
        valid > 0 && fenced_ago.is_none() && is_fenced
    }
}

//! Drives [`headwater_failover::follower`] as an RO does (E1, E2, F8, F12). A step returns `None` if it cannot be taken.

use headwater_failover::follower::{LocalLog, Verdict};
use headwater_failover::serving::{Divergence, divergence};
use headwater_protocol::{EpochStart, History, Lsn};

use super::node::{Node, Starts, starts};
use super::view::uuid;
use super::{Event, Failover, Mutant, State};

/// An RW's response, on its way to the RO.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Handshake {
    pub(super) rw: usize,
    history: Starts,
    has_offer: bool,
    /// The RW's role has ended since, and with it the link.
    pub(super) is_closed: bool,
}

/// An LSN is a number of records, so the model's epochs have no gaps between them.
fn lsn(records: usize) -> Lsn {
    Lsn::new(records as u64)
}

fn history(starts: &Starts) -> History {
    let epochs = starts.iter().map(|(index, record)| EpochStart {
        epoch: record.epoch,
        start: lsn((*index).into()),
        previous_end: lsn((*index).into()),
        previous_chain: (*index).into(),
        lease_ms: 0,
        node: uuid(record.rw),
        id: None,
    });
    History(epochs.collect())
}

impl Node {
    /// Whether its log is a prefix of the one that its history describes.
    pub(super) fn history_matches_log(&self) -> bool {
        let reached = self.history.iter().filter(|(index, _)| usize::from(*index) < self.log.len());
        reached.copied().eq(starts(&self.log))
    }
}

impl Failover {
    /// An RO contacts an RW. Unless handshakes take time, it goes on until it follows or gives up.
    pub(super) fn attach(&self, state: &mut State, ro: usize, rw: usize) -> Option<()> {
        let (node, source) = (state.nodes[ro].clone(), state.nodes[rw].clone());
        if !node.follower.may_follow(&node.promises, source.epoch) {
            return None;
        }
        state.node(ro).follower.detach();
        if self.is_duplicate(state, ro, rw) {
            state.renew_id(ro);
            state.record(Event::DuplicateRefused);
            return Some(());
        }
        // E1.
        if !source.log.starts_with(node.visible()) {
            return self.diverge(state, ro, rw);
        }
        let offer = &node.log[..node.follower.offer(lsn(node.log.len())).get() as usize];
        let has_offer = source.log.starts_with(offer) || self.is(Mutant::OldBytesBelieved);
        // The RW counts this position at once, even if the RO then leaves.
        state.report_position(ro, rw, if has_offer { offer } else { node.visible() }.last().copied());
        self.join(state, ro, rw);
        state.node(ro).handshake =
            Some(Handshake { rw, history: source.history.clone(), has_offer, is_closed: false });
        if !self.handshakes && self.finish_handshake(state, ro)? == Verdict::Retry {
            return self.attach(state, ro, rw);
        }
        Some(())
    }

    /// The RO processes the RW's response.
    pub(super) fn finish_handshake(&self, state: &mut State, ro: usize) -> Option<Verdict> {
        let node = state.node(ro);
        let Handshake { rw, history: adopted, has_offer, is_closed } = node.handshake.take()?;
        let own = if self.is(Mutant::DropsAllReceived) { History::default() } else { history(&node.history) };
        let log = LocalLog::new(&own, lsn(node.committed), lsn(node.log.len()), Lsn::ZERO);
        let verdict = node.follower.handshake(&node.promises, log, &history(&adopted), has_offer);
        if self.is(Mutant::HistoryAdoptedFirst) {
            node.history.clone_from(&adopted);
        }
        match verdict {
            Verdict::Follow(keep) => {
                let is_cut = lsn(node.committed) < keep && keep < lsn(node.log.len());
                node.log.truncate(keep.get() as usize);
                (node.history, node.epoch) = (adopted, node.follower.epoch());
                (node.upstream, node.rollback_detected) = (Some(rw), false);
                if is_closed {
                    node.follower.detach();
                }
                if is_cut {
                    state.record(Event::KeptUpToFork);
                }
                self.send_list(state, ro);
                if self.batched && !self.handshakes {
                    self.ship(state, ro);
                }
            }
            Verdict::Leave => state.record(Event::PromisedDuringHandshake),
            Verdict::Retry => {}
            other => panic!("the model does not execute {other:?}"),
        }
        Some(verdict)
    }

    /// F8.
    fn diverge(&self, state: &mut State, ro: usize, rw: usize) -> Option<()> {
        state.node(rw).primary.refused_history = true;
        let decision = divergence(&self.view(state, ro), &self.view(state, rw));
        match if self.is(Mutant::AlwaysDiscards) { Divergence::Discard } else { decision } {
            Divergence::Discard => {
                let last = state.nodes[ro].visible().last()?;
                let was_promoted =
                    state.nodes[rw].id != last.rw || state.nodes[rw].epoch >= last.epoch.next_term();
                state.oracle.dropped_silently |= !was_promoted;
                let epoch = state.nodes[rw].epoch;
                let node = state.node(ro);
                node.follower.replace_log(&node.promises, epoch).then_some(())?;
                (node.log, node.committed) = (Vec::new(), 0);
                state.become_ro(ro);
                state.record(Event::LogDiscarded);
            }
            Divergence::RwRolledBack => {
                state.node(ro).rollback_detected = true;
                state.record(Event::LogKept);
            }
            Divergence::Undecided => {}
        }
        Some(())
    }
}

//! Disk accidents, and the limits of the protection against them (`docs/internals/failover.md`).
//!
//! The limits are stated over the real logs, never over a decision's result. An execution that exceeds one goes on,
//! and is checked only for the properties that have no limits.

use headwater_failover::promise::Promises;
use headwater_protocol::Epoch;
use headwater_protocol::order::Pledge;

use super::node::{Node, Role};
use super::{Set, State};

impl State {
    fn spend_accident(&mut self) {
        self.accidents = [self.accidents[1], None];
    }

    pub(super) fn wipe(&mut self, host: usize) {
        self.spend_accident();
        self.reopen(host, Role::Down);
        *self.node(host) = Node::empty(self.unused_id(), Role::Down);
    }

    pub(super) fn clone_disk(&mut self, host: usize) {
        self.spend_accident();
        self.nodes.push(self.nodes[host].reopened(Role::Down).into());
    }

    pub(super) fn roll_back(&mut self, host: usize, records: usize) {
        self.spend_accident();
        self.reopen(host, Role::Down);
        let before = self.nodes[host].clone();
        let epoch = before.log[records - 1].epoch;
        let node = self.node(host);
        node.log.truncate(records);
        node.committed = node.committed.min(records);
        (node.epoch, node.list.epoch, node.promises) = (epoch, epoch, Promises::new(Pledge::default()));
        self.reopen(host, Role::Down);
        self.note_rollback(host, &before);
    }

    /// A rollback that the node notices, so that only the limit of a lost promise applies.
    pub(super) fn restore(&mut self, host: usize, records: usize, doubts_all: bool) {
        self.roll_back(host, records);
        self.oracle.rolled_back = None;
        let node = self.node(host);
        node.doubt = Some(if doubts_all { Epoch::MAX } else { node.epoch });
    }

    /// The log keeps `records` records. The promise and the member list survive, because they are stored twice.
    pub(super) fn corrupt(&mut self, host: usize, records: usize) {
        self.spend_accident();
        self.reopen(host, Role::Down);
        self.tear(host);
        self.node(host).log.truncate(records);
        self.reopen(host, Role::Down);
    }

    /// The stopped node's recovery will find bytes after its last valid record.
    pub(super) fn tear(&mut self, host: usize) {
        let node = self.node(host);
        node.doubt = node.doubt.max(Some(node.epoch.max(node.list.epoch)));
    }

    /// F17. The doubt ends once the RO has everything that its RW has committed, including that RW's first record.
    pub(super) fn resolve_doubt(&mut self, ro: usize) -> Option<()> {
        let rw = &self.nodes[self.nodes[ro].rw()?];
        let has_caught_up =
            rw.is_rw() && rw.is_confirmed() && self.nodes[ro].visible().last() >= rw.visible().last();
        has_caught_up.then(|| self.node(ro).doubt = None)
    }

    /// `host` has taken the place of the disk `before`.
    fn note_rollback(&mut self, host: usize, before: &Node) {
        self.oracle.rolled_back = before.log.last().map(|last| (before.id, *last));
        // Limit: a lost promise no longer fences the previous RW, whose absence is a second failure.
        if before.epoch.max(before.promises.current().epoch) >= self.nodes[host].epoch.next_term() {
            self.oracle.exceed_limits();
        }
    }

    /// The other host with this one's id.
    fn twin(&self, host: usize) -> Option<usize> {
        self.hosts(|other| other.id == self.nodes[host].id).without(host).iter().next()
    }

    /// Limit: a copy that attaches without its original looks like a moved node, whose disk was rolled back.
    pub(super) fn check_limits_of_move(&mut self, host: usize) {
        if let Some(twin) = self.twin(host) {
            let original = self.nodes[twin].clone();
            self.note_rollback(host, &original);
            // The copy has lost the promotion too, even if it has reached that term under another RW.
            if original.is_rw() || original.promises.is_candidate() {
                self.oracle.exceed_limits();
            }
        }
    }

    /// Whether `host` lacks records that it once had under its id, and none of `reached` can prove it.
    fn hides_rollback(&self, host: usize, reached: Set) -> bool {
        let node = &self.nodes[host];
        let is_witness = |peer: usize| {
            self.nodes[peer]
                .visible()
                .last()
                .is_some_and(|last| last.rw == node.id && !node.log.contains(last))
        };
        self.oracle.rolled_back.is_some_and(|(id, lost)| id == node.id && node.log.last() < Some(&lost))
            && !reached.iter().any(is_witness)
    }

    /// Limit: a rollback is detected only if a reachable member knows that a missing record was committed.
    pub(super) fn check_limits_of_resume(&mut self, host: usize, reached: Set) {
        // Limit: a copy is detected only if the original or one of its ROs responds.
        let is_unseen =
            |twin| !reached.iter().any(|peer| peer == twin || self.nodes[peer].rw() == Some(twin));
        if self.hides_rollback(host, reached) || self.twin(host).is_some_and(is_unseen) {
            self.oracle.exceed_limits();
        }
    }

    /// Limit: an undetected rollback is one of the `tolerated` failures, as is each member that takes no part.
    pub(super) fn check_limits_of_promotion(&mut self, members: Set, participants: Set, tolerated: u8) {
        if participants.iter().any(|host| self.hides_rollback(host, participants))
            && members.minus(participants).len() >= tolerated
        {
            self.oracle.exceed_limits();
        }
    }
}

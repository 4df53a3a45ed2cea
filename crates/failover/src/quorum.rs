//! The promotion quorum (F4).
//!
//! A write that waits for *k* ROs is on *k* + 1 members, including the RW, and so on one of any *n* - *k*. That
//! many promises also leave the previous RW fewer than *k* followers, which ends its quorum lease (E3).

use headwater_protocol::replication::{Member, Members};
use headwater_protocol::status::Tolerance;
use headwater_protocol::{CommitMode, Epoch};

use crate::NodeView;

/// A member list and the commit mode that applies to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Quorum {
    /// The members, including the RW.
    pub members: Members,
    /// The default commit mode; `None` if no node knows it.
    pub commit: Option<CommitMode>,
}

impl Quorum {
    /// The quorum of these members.
    pub fn new(members: Members, commit: Option<CommitMode>) -> Quorum {
        Quorum { members, commit }
    }

    /// How many more members can fail, given which ones are running, including the RW.
    pub fn tolerance(&self, is_present: impl Fn(&Member) -> bool) -> Tolerance {
        let (present, absent): (Vec<_>, Vec<_>) =
            self.members.nodes.iter().partition(|member| is_present(member));
        let counted = present.iter().filter(|member| member.counts).count();
        let mut tolerance =
            Tolerance { writes: counted.saturating_sub(self.commit_size()), ..Tolerance::default() };
        // With `local`, the loss of the RW alone can lose writes.
        if self.replicas() != Some(0) && self.missing_confirmations(is_present) == 0 {
            tolerance.failover = present.len().saturating_sub(self.size().max(1));
        }
        tolerance.absent = absent.into_iter().map(|member| member.address.clone()).collect();
        tolerance
    }

    /// The latest list and mode that `nodes` know. By F10 that list has every node that a commit depends on.
    pub fn of<'a>(nodes: impl Iterator<Item = &'a NodeView> + Clone) -> Quorum {
        // A rolled-back RW can have an old list under a new version, so nodes with a new id come last.
        let recency = |node: &NodeView| {
            // A node stores an epoch's list and mode before it has any record of that epoch.
            (
                !node.has_new_id() && !node.members.nodes.is_empty(),
                node.epoch.max(node.members.epoch),
                node.epoch,
            )
        };
        let latest = nodes.clone().map(recency).max();
        let commit = nodes.clone().filter(|node| Some(recency(node)) == latest).find_map(|node| node.commit);
        let best = nodes.max_by_key(|node| (recency(node).0, node.members.version()));
        Quorum { members: best.map(|node| node.members.clone()).unwrap_or_default(), commit }
    }

    /// *k*, if it is known.
    pub fn replicas(&self) -> Option<usize> {
        self.commit.map(|commit| usize::from(commit.replicas()))
    }

    /// How many members must promise.
    pub fn size(&self) -> usize {
        let members = self.members.nodes.len();
        match self.replicas() {
            // No number of promises protects a `local` write.
            Some(0) => 0,
            Some(k) if members > k => members - k,
            // Nothing was committed under this list, but any member may have gone on with new ones.
            Some(_) => members,
            None => members.saturating_sub(1),
        }
    }

    /// The same, but while a member does not count yet, it includes the confirmations that F10 needs besides the RW's.
    pub fn promises_min(&self) -> usize {
        self.size().max(self.missing_confirmations(|_| false).saturating_sub(1))
    }

    /// The size of a commit quorum, including the RW. It intersects every promotion quorum.
    pub fn commit_size(&self) -> usize {
        let members = self.members.nodes.len();
        self.replicas().map_or(members, |k| members.min(k + 1))
    }

    /// Whether this many members could elect an RW by themselves. They start an election only if that RW could commit.
    pub fn could_elect(&self, members: usize) -> bool {
        self.fences() && members >= self.size().max(self.commit_size())
    }

    /// Whether a quorum's promises stop the previous RW from committing, even if it is alive.
    pub fn fences(&self) -> bool {
        self.replicas().is_some_and(|k| k > 0)
    }

    /// F11. Whether `node` may have lost records that it acknowledged: they were only in its memory, and it restarted.
    pub(crate) fn may_have_lost_records(&self, node: &NodeView) -> bool {
        matches!(self.commit, Some(CommitMode::Received(_) | CommitMode::Applied(_))) && node.log.catching_up
    }

    /// Whether two disjoint quorums could each promote an RW, so that they must use different terms (F5).
    ///
    /// That holds even if a commit needs every member: an RO could confirm a write to one RW, and drop it for
    /// the other.
    pub fn can_split(&self) -> bool {
        self.size() > 0 && 2 * self.size() <= self.members.nodes.len()
    }

    /// The members that are not among `nodes`. Copies of one member count once.
    ///
    /// F3. None is missing if the whole cluster has moved. Beside a member that is still in place, a renamed node could
    /// be an old copy of one that has later writes.
    pub fn missing<'a>(&self, nodes: impl Iterator<Item = &'a NodeView> + Clone) -> Vec<&Member> {
        if self.size() < self.members.nodes.len() && self.has_moved_to(nodes.clone()) {
            return Vec::new();
        }
        self.members.nodes.iter().filter(|member| !nodes.clone().any(|node| node.is_member(member))).collect()
    }

    /// F3. Whether each member's id belongs to a renamed node or a copy among `nodes`.
    pub(crate) fn has_moved_to<'a>(&self, nodes: impl Iterator<Item = &'a NodeView> + Clone) -> bool {
        let moved = nodes.filter(|node| node.is_renamed() || node.is_in_doubt(Epoch::MAX));
        self.members.nodes.iter().all(|member| moved.clone().any(|node| node.id == member.node))
    }

    /// F10. While a member does not count yet: how many more must have the list before it replaces the earlier ones.
    pub(crate) fn missing_confirmations(&self, has_list: impl Fn(&Member) -> bool) -> usize {
        let k = self.replicas().filter(|_| self.members.nodes.iter().any(|member| !member.counts));
        k.map_or(0, |k| crate::membership::missing_confirmations(&self.members, k, has_list).0)
    }

    /// Whether `nodes` are a quorum.
    pub fn is_met_by<'a>(&self, nodes: impl Iterator<Item = &'a NodeView> + Clone) -> bool {
        self.members.nodes.len() - self.missing(nodes).len() >= self.size()
    }
}

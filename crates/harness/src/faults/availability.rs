//! Decides whether a cluster must serve during its faults, or is right to wait.
//!
//! These are the promises of `docs/internals/failover.md` and `docs/operations/etcd.md`. Only injected faults excuse a
//! node, never its failure to respond. The product's own quorum rules are not used, so that a bug in them excuses nothing.

use headwater_protocol::CommitMode;

/// What the injected faults let a node do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ability {
    /// It can be the RW, confirm writes and count toward a promotion quorum.
    Full,
    /// It counts toward a promotion quorum, but cannot store further writes.
    PromisesOnly,
    /// The cluster cannot rely on it.
    None,
}

/// What the files of a reachable member prove about writes beyond the longest reachable log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogEvidence {
    /// The member never had such a write.
    Intact,
    /// The same, and it was the last RW, so no other member had one either.
    IntactOnLastRw,
    /// The member's log is torn or damaged, and may have had such a write.
    MayHaveLostWrites,
}

/// A cluster and its present faults. Nodes are identified by their index.
#[derive(Clone, Debug)]
pub struct Conditions {
    /// *k*: the number of ROs that a commit waits for.
    replicas: usize,
    /// Whether the cluster fails over automatically, through etcd or after `election_timeout`.
    has_elections: bool,
    /// The node that has the RW's role. Without elections, no other node can serve.
    pub rw: usize,
    /// The ability of each node.
    pub abilities: Vec<Ability>,
    /// The pairs of nodes whose link is broken in at least one direction.
    pub broken_links: Vec<[usize; 2]>,
    /// The nodes that the clients cannot reach.
    pub cut_from_clients: Vec<usize>,
    /// Whether an operator's promotion overlaps the faults.
    pub is_promoting: bool,
    /// Whether some node attaches through shared memory.
    pub uses_shared_memory: bool,
    /// Whether there is a single fault, of etcd or of a link to it.
    pub only_etcd_has_failed: bool,
}

impl Conditions {
    /// A cluster without faults, whose RW is node 0.
    pub fn healthy(nodes: usize, commit: CommitMode, has_elections: bool) -> Conditions {
        Conditions {
            replicas: commit.replicas().into(),
            has_elections,
            rw: 0,
            abilities: vec![Ability::Full; nodes],
            broken_links: Vec::new(),
            cut_from_clients: Vec::new(),
            is_promoting: false,
            uses_shared_memory: false,
            only_etcd_has_failed: false,
        }
    }

    /// Whether writes and strong reads must resume without an operator. The one exception is a cluster in which every
    /// [viable group](Conditions::viable_groups) [could lose a write](Conditions::could_lose_a_write).
    pub fn must_serve(&self) -> bool {
        let can_serve = !self.viable_groups().is_empty();
        if !self.has_elections {
            return can_serve && !self.is_promoting;
        }
        // Real nodes that share memory are on one host, and cannot be partitioned.
        if self.uses_shared_memory && !self.broken_links.is_empty() {
            return false;
        }
        // While every member confirms the RW, it does not need etcd.
        can_serve || self.only_etcd_has_failed
    }

    /// The sets of nodes that could serve. Each has a possible RW, and the nodes that can follow it.
    pub fn viable_groups(&self) -> Vec<Vec<usize>> {
        (0..self.abilities.len()).filter_map(|rw| self.group_led_by(rw)).collect()
    }

    fn group_led_by(&self, rw: usize) -> Option<Vec<usize>> {
        let nodes = self.abilities.len();
        let may_have_role = self.has_elections || rw == self.rw;
        if !may_have_role || self.abilities[rw] != Ability::Full || self.cut_from_clients.contains(&rw) {
            return None;
        }
        let is_linked =
            |node| !self.broken_links.contains(&[rw, node]) && !self.broken_links.contains(&[node, rw]);
        let mut group = Vec::from_iter(
            (0..nodes).filter(|&node| is_linked(node) && self.abilities[node] != Ability::None),
        );
        let has_promotion_quorum = group.len() + self.replicas >= nodes;
        group.retain(|node| self.abilities[*node] == Ability::Full);
        let has_commit_quorum = group.len() > self.replicas;
        // Any fault can start an election.
        (has_commit_quorum && (has_promotion_quorum || !self.has_elections)).then_some(group)
    }

    /// Whether a group could lose an acknowledged write if it continued without the other members (F17).
    ///
    /// `group` has the evidence of each of its members. `absence_is_recorded` says that the last RW has recorded that the
    /// other members confirmed nothing beyond the group's longest log.
    pub fn could_lose_a_write(&self, group: &[LogEvidence], absence_is_recorded: bool) -> bool {
        let absent = self.abilities.len() - group.len();
        if self.replicas == 0
            || absent == 0
            || absence_is_recorded
            || group.contains(&LogEvidence::IntactOnLastRw)
        {
            return false;
        }
        // A later write was acknowledged only if its RW and `replicas` other members had it.
        let in_doubt = group.iter().filter(|log| **log == LogEvidence::MayHaveLostWrites).count();
        absent + in_doubt > self.replicas
    }
}

#[cfg(test)]
mod tests;

//! When a node's start is complete.
//!
//! Invariant: the node waits without a limit only for nodes that are running. A start therefore never depends on one that
//! comes after it, as in a first start or after a power failure.

use std::time::Duration;

use headwater_failover::{NodeRole, NodeView};

/// How long the node waits for running nodes to elect an RW, or to attach to it.
const ELECTION_MAX: Duration = Duration::from_secs(30);
/// How long it waits if no other node of its cluster is running.
const ALONE_MAX: Duration = Duration::from_secs(2);
/// An RO that is further behind has not caught up.
const STALENESS_MAX: Duration = Duration::from_secs(1);

/// What this node found at another node's address.
pub(super) enum Peer {
    Responds(Box<NodeView>),
    /// Authentication or TLS failed, with this error.
    Rejects(String),
    /// The port is open, but the status request failed with this error.
    Listens(String),
    Down,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// The cluster has this node back.
    Joined,
    Wait(String),
    /// Waiting does not help.
    GiveUp(String),
}

/// The times are measured from the first step.
#[derive(Default)]
pub(super) struct Readiness {
    /// When the cluster last served without this node, or may have.
    last_left_out: Duration,
    /// When the node last had more to wait for than nodes that are down.
    last_expectant: Duration,
}

impl Readiness {
    /// `own` is `None` while this node has no role.
    pub(super) fn step(&mut self, own: Option<&NodeView>, others: &[Peer], now: Duration) -> Step {
        let cluster = own.and_then(|own| own.cluster_id);
        let views = others.iter().filter_map(|peer| match peer {
            Peer::Responds(view) => Some(&**view),
            _ => None,
        });
        let is_foreign =
            |view: &NodeView| view.cluster_id.zip(cluster).is_some_and(|(its, ours)| its != ours);
        let is_itself = |view: &NodeView| own.is_some_and(|own| own.advertised == view.advertised);
        let views = Vec::from_iter(views.filter(|view| !is_foreign(view) && !is_itself(view)));

        if own.is_some_and(|own| has_joined(own, &views)) {
            return Step::Joined;
        }
        let is_rw = own.is_some_and(|own| own.role == NodeRole::Rw);
        let has_caught_up = own.is_some_and(is_caught_up);
        if let Some(why) = why_left_out(&views, others).filter(|_| !is_rw && !has_caught_up) {
            self.last_left_out = now;
            self.last_expectant = now;
            return Step::Wait(why);
        }
        let expected = if is_rw {
            Some("a running voter has not attached".into())
        } else if has_caught_up {
            Some("this node does not count toward the commit quorum".into())
        } else {
            why_expectant(&views, others)
        };
        match expected {
            Some(why) if now - self.last_left_out >= ELECTION_MAX => Step::GiveUp(why),
            Some(why) => {
                self.last_expectant = now;
                Step::Wait(why)
            }
            None => {
                let why = "no other member is running".into();
                if now - self.last_expectant >= ALONE_MAX { Step::GiveUp(why) } else { Step::Wait(why) }
            }
        }
    }
}

fn has_joined(own: &NodeView, others: &[&NodeView]) -> bool {
    match own.role {
        NodeRole::Rw => {
            let mut voters = others.iter().filter(|other| other.keeps_log);
            voters.all(|voter| voter.epoch == own.epoch && can_replace_a_voter(voter))
        }
        _ => is_caught_up(own) && (!own.keeps_log || can_replace_a_voter(own)),
    }
}

fn is_caught_up(ro: &NodeView) -> bool {
    ro.is_leased() && ro.staleness.is_some_and(|staleness| staleness <= STALENESS_MAX)
}

/// Whether commits and elections can depend on this RO while another voter restarts.
fn can_replace_a_voter(ro: &NodeView) -> bool {
    let counts = ro.members.nodes.iter().any(|member| member.node == ro.id && member.counts);
    counts && is_caught_up(ro) && ro.log.doubt.is_none()
}

/// Why the cluster serves without this node, or may do so. The restart of another node could then stop it.
fn why_left_out(views: &[&NodeView], others: &[Peer]) -> Option<String> {
    let can_commit = |rw: &NodeView| rw.followers >= rw.commit.map_or(0, |mode| usize::from(mode.replicas()));
    if let Some(rw) = views.iter().find(|view| view.role == NodeRole::Rw && can_commit(view)) {
        return Some(format!("this node has not caught up with the RW at {}", rw.address));
    }
    others.iter().find_map(|peer| match peer {
        Peer::Rejects(error) => Some(error.clone()),
        _ => None,
    })
}

/// Why the cluster does not serve, if the nodes that are running may still change that.
fn why_expectant(views: &[&NodeView], others: &[Peer]) -> Option<String> {
    if views.iter().any(|view| view.cluster_id.is_some()) {
        return Some("no RW can commit".into());
    }
    if others.is_empty() {
        return Some("this node knows no other node".into());
    }
    others.iter().find_map(|peer| match peer {
        Peer::Listens(error) => Some(error.clone()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use headwater_protocol::CommitMode;
    use headwater_protocol::replication::Member;
    use uuid::Uuid;

    use super::*;

    fn detached(id: u128) -> NodeView {
        let mut view = NodeView {
            id: Uuid::from_u128(id),
            advertised: format!("node-{id}"),
            cluster_id: Some(Uuid::max()),
            keeps_log: true,
            commit: Some(CommitMode::Flushed(1)),
            ..NodeView::default()
        };
        let member = Member { node: view.id, name: String::new(), address: String::new(), counts: true };
        view.members.nodes.push(member);
        view
    }

    fn attached(id: u128, staleness_s: u64) -> NodeView {
        let mut view = detached(id);
        view.attached = true;
        view.staleness = Some(Duration::from_secs(staleness_s));
        view
    }

    fn rw(followers: usize) -> NodeView {
        let mut view = detached(9);
        view.role = NodeRole::Rw;
        view.followers = followers;
        view
    }

    fn running(view: NodeView) -> Peer {
        Peer::Responds(Box::new(view))
    }

    /// After how many seconds the start is complete if nothing changes; `None` if not within an hour.
    fn wait_s(own: Option<NodeView>, others: &[Peer]) -> Option<u64> {
        let mut readiness = Readiness::default();
        (0..3600)
            .find(|s| !matches!(readiness.step(own.as_ref(), others, Duration::from_secs(*s)), Step::Wait(_)))
    }

    #[test]
    fn a_node_waits_for_as_long_as_the_cluster_may_serve_without_it() {
        for own in [None, Some(detached(1)), Some(attached(1, 5))] {
            assert_eq!(wait_s(own.clone(), &[running(rw(1)), Peer::Down]), None);
            assert_eq!(wait_s(own, &[Peer::Rejects("wrong secret".into())]), None);
        }
        assert_eq!(wait_s(Some(attached(1, 0)), &[running(rw(2)), Peer::Rejects(String::new())]), Some(0));
    }

    #[test]
    fn a_node_does_not_wait_for_nodes_that_start_later() {
        let mut empty = detached(2);
        empty.cluster_id = None;
        assert_eq!(wait_s(None, &[running(empty), Peer::Down]), Some(2));
        assert_eq!(wait_s(Some(detached(1)), &[Peer::Down, Peer::Down]), Some(2));
        assert_eq!(wait_s(Some(rw(0)), &[Peer::Down, Peer::Down]), Some(0));

        let mut foreign = rw(1);
        foreign.cluster_id = Some(Uuid::nil());
        assert_eq!(wait_s(Some(detached(1)), &[running(foreign)]), Some(2));
    }

    #[test]
    fn the_wait_for_what_may_need_another_node_or_an_operator_is_bounded() {
        let mut uncounted = attached(1, 0);
        uncounted.members.nodes[0].counts = false;
        assert_eq!(wait_s(Some(uncounted), &[running(rw(1))]), Some(30));
        for other in [running(detached(2)), running(rw(0)), Peer::Listens(String::new())] {
            assert_eq!(wait_s(Some(detached(1)), &[other, Peer::Down]), Some(30));
        }
    }

    #[test]
    fn an_rw_waits_for_the_running_voters() {
        assert_eq!(wait_s(Some(rw(1)), &[running(attached(1, 0)), running(detached(2))]), Some(30));
        assert_eq!(wait_s(Some(rw(2)), &[running(attached(1, 0)), running(attached(2, 0))]), Some(0));
    }

    #[test]
    fn a_failover_during_a_long_catch_up_does_not_end_the_wait() {
        let mut readiness = Readiness::default();
        for (s, other) in [(100, running(rw(1))), (101, Peer::Down), (129, running(detached(2)))] {
            let step = readiness.step(Some(&detached(1)), &[other], Duration::from_secs(s));
            assert!(matches!(step, Step::Wait(_)), "{s}: {step:?}");
        }
    }
}

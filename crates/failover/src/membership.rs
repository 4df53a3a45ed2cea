//! Which ROs may attach (F3) and count toward the commit quorum (F10), and how a member is removed (F28).

use headwater_protocol::replication::{Member, Members};
use uuid::Uuid;

use crate::commit_mode::{EpochMode, auto_mode};

/// Adds `member` to `nodes`, or updates its name and address. Returns whether the list changed.
pub fn enroll(nodes: &mut Vec<Member>, member: Member) -> bool {
    let Some(known) = nodes.iter_mut().find(|other| other.node == member.node) else {
        nodes.push(member);
        return true;
    };
    // With another name and address it may be a copy. Earlier lists let the original promise in its place, so it
    // counts again only by F10.
    let counts = known.counts && (known.name == member.name || known.address == member.address);
    let before = std::mem::replace(known, Member { counts, ..member });
    before != *known
}

/// F10. How many more members must persist `list` before all of its members count, and which ones can.
///
/// `replicas` is *k*. A promotion quorum of an earlier list intersects any *k* + 1 members that count in it.
pub fn missing_confirmations(
    list: &Members,
    replicas: usize,
    has_list: impl Fn(&Member) -> bool,
) -> (usize, Vec<&Member>) {
    let counted = list.nodes.iter().filter(|member| member.counts).count();
    let (enough, by_all) = match replicas {
        0 => (0, true),
        _ if counted > replicas => (replicas + 1, false),
        _ => (list.nodes.len(), true),
    };
    let (have, lack): (Vec<_>, Vec<_>) =
        list.nodes.iter().filter(|member| by_all || member.counts).partition(|member| has_list(member));
    (enough.saturating_sub(have.len()), lack)
}

/// The members that count toward commits. None do until the RW does, because it is one of the *k* + 1 copies.
pub fn counted(list: &Members, rw: Uuid) -> impl Iterator<Item = Uuid> {
    let counted = list.nodes.iter().filter(|member| member.counts).map(|member| member.node);
    let rw_counts = counted.clone().any(|node| node == rw);
    counted.filter(move |_| rw_counts)
}

/// How the RW removes a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    /// In this epoch, once *k* other ROs have the whole log. The member may hold the only other copy of a write.
    AfterCatchUp,
    /// By starting an epoch without it, in this mode. No member then counts until the earlier writes meet that mode (F21).
    InNextEpoch(EpochMode),
    /// The same, but the RW then commits alone. Nothing would fence the member if it were promoted, so it must be down.
    IfDown(EpochMode),
}

/// F28. How an RW in the mode `commit` removes one of its `members`, while this many other voters are `attached`.
pub fn plan_removal(commit: EpochMode, members: usize, attached: usize, is_forced: bool) -> Removal {
    let remaining = members - 1;
    let replicas = usize::from(commit.mode.replicas());
    let next = if commit.is_auto { EpochMode { mode: auto_mode(remaining), ..commit } } else { commit };
    // The reconciler would lower the mode right after the removal, so one step does both.
    let lowers_mode = next.mode.replicas() < commit.mode.replicas() && attached + 1 == remaining;
    let is_too_small = commit.is_auto && remaining <= replicas;
    if is_forced && attached < replicas {
        Removal::InNextEpoch(next)
    } else if !lowers_mode && !is_too_small {
        Removal::AfterCatchUp
    } else if next.mode.replicas() == 0 {
        Removal::IfDown(next)
    } else {
        Removal::InNextEpoch(next)
    }
}

/// The RW's response to a node that claims the id of an attached RO from another address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Claim {
    /// Both processes ran at the same time, so the newcomer is a copy and needs a new id.
    Duplicate,
    /// The RO may have moved. The newcomer retries until the old link closes or proves to be alive.
    Undecided,
}

/// The claims on one attached RO's id (F3).
#[derive(Clone, Debug, Default)]
pub struct IdClaims {
    /// The RW's clock at the first undecided claim.
    since_us: Option<u64>,
}

impl IdClaims {
    /// Records a claim at `now_us`. `echoed_us` is the last reading of that clock that the attached RO has echoed.
    pub fn claim(&mut self, now_us: u64, echoed_us: u64) -> Claim {
        if echoed_us <= *self.since_us.get_or_insert(now_us) {
            return Claim::Undecided;
        }
        self.since_us = None;
        Claim::Duplicate
    }
}

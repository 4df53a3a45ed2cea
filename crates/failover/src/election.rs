//! When a node starts a promotion by itself, and what holding the etcd leader key allows.
//!
//! The key, or without etcd the rank, only selects the node that attempts a promotion. The promotion still checks the quorum and the
//! candidate, so a stale position in etcd costs time but no write. Times are durations since any fixed instant.

pub(crate) mod abandoned;
pub(crate) mod comeback;
pub(crate) mod permit;
pub(crate) mod preemption;
pub(crate) mod voters;
mod handover;
mod stall;

use std::time::Duration;

use headwater_protocol::status::ElectionFloor;
use headwater_protocol::{Epoch, LastRecord, Lsn};
use thiserror::Error;
use uuid::Uuid;

use crate::leaving::can_promise;
use crate::promotion::{Mode, Promise, Refusal, Request, Survey};
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView, PromotionAttempt};
pub use handover::{Departure, Handover, NoHandover};
pub use preemption::{Fault, Probe, Watchdog, may_preempt, promoted_may_preempt};

/// An RO starts its promotion this long after the leader lease ends, plus as long per better ranked node.
pub const RANK_DELAY: Duration = Duration::from_millis(300);
/// How long the key may take to pass to the candidate of an operator's promotion.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause after a failed attempt. Each attempt costs two etcd revisions.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// What a node does about the leader key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Nothing.
    Wait,
    /// Follow the holder.
    Follow,
    /// Take the vacant key for the epoch it was promoted to, so that no election starts while it waits.
    Claim(Epoch),
    /// Publish its position, wait for its [`rank`], take the key and promote its [nominee](Elector::nominate).
    Campaign,
    /// Leave the key vacant.
    Abstain(Ineligible),
}

/// Why a read replica (RO) does not campaign.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Ineligible {
    /// It is no voter, or has not joined yet.
    #[error("this node has no log, or `voter` is off")]
    NoLog,
    /// Its primary (RW) serves without the key, so the vacancy does not fence that RW.
    #[error("the ROs follow an RW that etcd does not know: it cannot reach etcd, or `etcd` is not set on it")]
    UnmanagedRw,
    /// It has recently promised an epoch to another attempt.
    #[error("another promotion is in progress")]
    PromotionInProgress,
}

/// A node's replication position, as published in etcd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    id: Uuid,
    received: (Epoch, Lsn),
}

impl Position {
    /// Node `id` has received the log up to `lsn` in `epoch`.
    pub fn new(id: Uuid, epoch: Epoch, lsn: Lsn) -> Position {
        Position { id, received: (epoch, lsn) }
    }
}

/// How many nodes go first: those that are more up to date, or equally so with a lower id.
pub fn rank(node: &NodeView, published: &[Position]) -> u32 {
    let own = (node.epoch, node.received);
    let goes_first = |other: &Position| other.id != node.id && (other.received, node.id) > (own, other.id);
    published.iter().map(|other| u32::from(goes_first(other))).sum()
}

/// Whether node `id` may serve `epoch`, given the key's last holder and the highest epoch recorded in etcd.
/// For the first epoch, this refuses a second bootstrap (F1).
pub fn may_serve(id: Uuid, epoch: Epoch, last: Option<(Uuid, Epoch)>) -> bool {
    last.is_none_or(|(holder, highest)| highest < epoch || (highest == epoch && holder == id))
}

/// Whether a new holder must first wait one TTL: etcd has lost its data, and with it a lease that may still be in use.
pub fn must_outwait_lost_lease(epoch: Epoch, highest: Option<Epoch>) -> bool {
    highest.is_none() && epoch > Epoch::NONE.next()
}

/// Whether the promoted node at `address` keeps waiting for the key's `holder` to release it. The lease of its own
/// earlier process is certain to expire.
pub fn awaits_handover(address: &str, holder: &str, waited: Duration) -> bool {
    holder == address || waited <= HANDOVER_TIMEOUT
}

/// The promotion that an RO attempts once it has the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Nomination {
    /// The caller sets [`Request::after`] from the key's last holder.
    pub request: Request,
    /// How many nodes go first.
    pub rank: u32,
}

/// The most up-to-date of `nodes`, if it is ahead of `own`. A node that does not report the end of its log is never
/// nominated, and campaigns for itself.
fn best_ahead_of<'a>(own: &NodeView, nodes: impl Iterator<Item = &'a NodeView>) -> Option<&'a NodeView> {
    let end = |node: &NodeView| node.end().map(|end| (end.epoch, end.lsn));
    nodes.filter(|node| end(node) > end(own)).max_by_key(|node| end(node))
}

/// Whether `node` could take the key. One that does not use etcd reports no failure, but publishes no position either.
fn reaches_etcd(node: &NodeView, published: &[Position]) -> bool {
    !node.etcd_failing && published.iter().any(|position| position.id == node.id)
}

/// The promise that `node` makes if its log stays as it is.
fn expected_promise(node: &NodeView) -> Promise {
    let (epoch, lsn) = node.end().map(|end| (end.epoch, end.lsn)).unwrap_or_default();
    Promise::new(node.clone(), LastRecord { epoch, lsn, ..LastRecord::default() })
}

/// One RO's election state.
#[derive(Clone, Debug, Default)]
pub struct Elector {
    /// Its latest promise, and until when it defers to that attempt.
    deferral: (Epoch, Duration),
    /// The same for the latest switchover that it has only seen in a survey.
    switchover: (Epoch, Duration),
    /// The positions that were published at its last failed attempt.
    failed_with: Vec<Position>,
    backoff: Duration,
    retry_at: Duration,
    /// The addresses of the nodes that it has tried to promote since it last tried itself.
    tried: Vec<String>,
    /// F22. The floor in etcd. The caller sets it before each nomination.
    pub floor: Option<ElectionFloor>,
}

impl Elector {
    /// The next action. `holder` is the address in the key, which unlike the id tells a node from its clone.
    /// `leased` is whether the node is attached and has an epoch lease.
    pub fn decide(&mut self, node: &NodeView, leased: bool, holder: Option<&str>, now: Duration) -> Action {
        if self.deferral.0 != node.promised {
            self.deferral = (node.promised, now + HANDOVER_TIMEOUT);
        }
        if leased {
            self.tried.clear();
        }
        match (node.role, holder) {
            (NodeRole::Ro, Some(holder)) if !node.is_at(holder) => Action::Follow,
            (NodeRole::Rw, _) | (_, Some(_)) => Action::Wait,
            (NodeRole::Candidate, None) => Action::Claim(node.promised),
            (NodeRole::Ro, None) => {
                self.ineligible(node, leased, now).map_or(Action::Campaign, Action::Abstain)
            }
        }
    }

    /// Whether the node, as last passed to [`Elector::decide`], may campaign against a holder that has failed.
    pub fn may_challenge(&self, node: &NodeView, now: Duration) -> bool {
        node.role == NodeRole::Ro && self.ineligible(node, false, now).is_none()
    }

    /// F7. Whether an election must wait, because the RW among `nodes` has stepped down for a promotion whose request has yet
    /// to take effect on `own`, as on a slow disk.
    pub fn defers_to_switchover(&mut self, own: &NodeView, nodes: &[NodeView], now: Duration) -> bool {
        let started = nodes.iter().map(|node| node.epoch).max().unwrap_or_default();
        let previous_rws = nodes.iter().filter(|node| node.epoch == started && node.was_last_rw());
        let promised = previous_rws.map(|rw| rw.promised).max().unwrap_or_default();
        if promised <= started.max(own.promised) {
            return false;
        }
        if self.switchover.0 != promised {
            self.switchover = (promised, now + HANDOVER_TIMEOUT);
        }
        now < self.switchover.1
    }

    /// F15. Nominates the most up-to-date of the responding `nodes` that can serve, or else `own`.
    ///
    /// Refuses if they are no quorum, so that an isolated node never keeps the key from the others.
    pub fn nominate(
        &self,
        own: &NodeView,
        nodes: &[NodeView],
        published: &[Position],
    ) -> Result<Nomination, Refusal> {
        let can_start = |node: &&NodeView| {
            reaches_etcd(node, published) && !node.has_new_id() && !self.tried.contains(&node.address)
        };
        let members = Quorum::of(nodes.iter()).members;
        let is_rival = |node: &&NodeView| {
            node.role == NodeRole::Ro && can_promise(node, &members) && node.address != own.address
        };
        let is_fit = |node: &&NodeView| node.keeps_log && can_start(node) && !node.has_bad_disk();
        let (fit, unfit): (Vec<_>, Vec<_>) = nodes.iter().filter(is_rival).partition(is_fit);
        let request_for = |better: Option<&NodeView>| {
            let mut request =
                Request::new(Mode::Election, Some(better.unwrap_or(own).address.clone()), Epoch::NONE);
            // An RW that is being preempted may return as an RO, with records that it could not commit.
            let preempted = nodes.iter().filter(|node| node.role == NodeRole::Rw);
            request.unfit = unfit.iter().copied().chain(preempted).map(|node| node.address.clone()).collect();
            request.on_behalf = better.is_some();
            request.floor = self.floor;
            request
        };
        let mut request = request_for(best_ahead_of(own, fit.iter().copied()));
        let attempt = PromotionAttempt::plan(&request, Survey::new(nodes.to_vec()), own.id);
        match attempt
            .and_then(|attempt| attempt.choose(&Vec::from_iter(attempt.voters().map(expected_promise))))
        {
            Err(
                refusal @ (Refusal::NoQuorum { .. }
                | Refusal::InDoubt { .. }
                | Refusal::Outdated { .. }
                | Refusal::MayBeOutdated { .. }
                | Refusal::MayLoseWrites(_)
                | Refusal::NoMemberList
                | Refusal::CopiedMemberList(_)
                | Refusal::Lost(_)),
            ) => return Err(refusal),
            // A node that cannot be skipped is better than no RW, even with a bad disk or with `voter` off.
            Err(Refusal::Behind { .. }) => {
                if let Some(needed) = best_ahead_of(own, unfit.iter().copied().filter(can_start)) {
                    request = request_for(Some(needed));
                }
            }
            _ => {}
        }
        let rivals = Vec::from_iter(fit.iter().map(|node| Position::new(node.id, node.epoch, node.received)));
        let rank = if own.has_bad_disk() { rivals.len() as u32 } else { rank(own, &rivals) };
        Ok(Nomination { request, rank })
    }

    /// Records an attempt. If the nominee does not serve after it, the next nomination treats that node as unfit.
    pub fn attempts(&mut self, request: &Request) {
        if request.on_behalf {
            self.tried.extend(request.target.clone());
        } else {
            self.tried.clear();
        }
    }

    fn ineligible(&self, node: &NodeView, leased: bool, now: Duration) -> Option<Ineligible> {
        if !node.keeps_log || node.epoch == Epoch::NONE {
            Some(Ineligible::NoLog)
        } else if leased {
            Some(Ineligible::UnmanagedRw)
        } else {
            (node.promised > node.epoch && now < self.deferral.1).then_some(Ineligible::PromotionInProgress)
        }
    }

    /// Records a failed attempt. The pause starts at 0.6 s and doubles up to 30 s, for as long as no node
    /// appears, disappears or advances. Such a change also ends the current pause.
    pub fn failed(&mut self, published: Vec<Position>, now: Duration) {
        let doubled = if published == self.failed_with { self.backoff * 2 } else { Duration::ZERO };
        self.backoff = doubled.clamp(RANK_DELAY * 2, BACKOFF_MAX);
        (self.failed_with, self.retry_at) = (published, now + self.backoff);
    }

    /// Whether another attempt is due.
    pub fn may_attempt(&self, published: &[Position], now: Duration) -> bool {
        published != self.failed_with || now >= self.retry_at
    }
}

#[cfg(test)]
mod tests;

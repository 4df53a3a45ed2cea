//! When the ROs replace an RW that cannot commit (F13, F14). With etcd, that RW is the *holder* of the leader key.
//!
//! The ROs decide, because only they know whether they could replace the RW. An RW without its ROs cannot tell
//! a partition from their crash, and after a crash an election would only lengthen the outage.
//!
//! A preempted holder may be alive. So the ROs preempt only where the commit mode waits for an RO: their quorum then has
//! every acknowledged write, and their promises end the RW's quorum lease. A wrong suspicion costs only an election.

use std::time::Duration;

use headwater_protocol::election::ElectionMethod;
use headwater_protocol::status::LogPosition;
use headwater_protocol::{Epoch, Lsn};
use thiserror::Error;
use uuid::Uuid;

use super::permit::permitted_method;
use super::voters::may_fill_vacancy;
use crate::leaving::can_promise;
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// The most terms that lengthen the wait for a holder that has not served yet.
pub(super) const TERMS_MAX: u64 = 16;
/// How long a holder that takes part in a promotion has to release the key.
const RELEASE_GRACE: Duration = Duration::from_secs(1);
/// How long an RO may take to retry a handshake, once it can reach the RW again.
const REATTACH_GRACE: Duration = Duration::from_secs(2);

/// The result of a status request to the holder's address.
#[derive(Clone, Copy, Debug)]
pub enum Probe<'a> {
    /// The address refuses connections.
    Refused,
    /// The request failed in any other way.
    Silent,
    /// This node responded.
    Responded(&'a NodeView),
}

/// Why the holder cannot commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Fault {
    /// Its address refuses connections, or something other than that RW responds there.
    #[error("it is no longer running as the RW")]
    Ended,
    /// It has not responded for a TTL.
    #[error("it is unreachable")]
    Unreachable,
    /// One of its flushes has taken a TTL, and it cannot give up the role by itself (F16).
    #[error("its disk hangs")]
    DiskHung,
    /// The ROs have promised a later epoch to an attempt that never completed.
    #[error("the ROs have promised a later epoch")]
    Superseded,
    /// It responds, but fewer ROs are attached and reporting than its commits wait for.
    #[error("too few ROs can attach to it")]
    TooFewFollowers,
}

/// One RO's observations of one holder.
#[derive(Clone, Debug)]
pub struct Watchdog {
    id: Uuid,
    epoch: Epoch,
    ttl: Duration,
    /// The RO's received and committed positions at the last check.
    progress: (Lsn, Option<LogPosition>),
    /// The last probe's fault, and since when every probe has found one.
    failing: Option<(Fault, Duration)>,
    /// Since when every survey has found that another RW could have enough followers.
    replaceable_since: Option<Duration>,
    /// The RO has had an epoch lease since the last probe.
    was_leased: bool,
    /// The epoch lease. An RW that changes the commit mode is silent until those of its previous epoch have expired (F21).
    pub lease: Duration,
    /// Set on a node that has `election_timeout`.
    elections: Option<Elections>,
}

/// The settings of a node that has `election_timeout`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Elections {
    /// How long the voters wait for a silent RW.
    pub timeout: Duration,
    /// What chooses the node that starts the promotion.
    pub method: ElectionMethod,
}

impl Watchdog {
    /// Watches the node `id`, which holds the key for `epoch`.
    pub fn new(id: Uuid, epoch: Epoch, ttl: Duration) -> Watchdog {
        Watchdog {
            id,
            epoch,
            ttl,
            progress: Default::default(),
            failing: None,
            replaceable_since: None,
            was_leased: false,
            lease: Duration::ZERO,
            elections: None,
        }
    }

    /// Whether the RO `own` must probe the holder: it has no epoch lease, or commits have stalled since the last
    /// call. A healthy cluster sends no probes.
    pub fn must_probe(&mut self, own: &NodeView) -> bool {
        let progress = (own.received, own.committed());
        let (received, committed) = std::mem::replace(&mut self.progress, progress);
        self.was_leased |= own.is_leased();
        // An RO that is catching up has no lease either. But an RW also ships records that it cannot commit.
        self.failing.take_if(|(fault, _)| {
            own.is_leased() || (own.received != received && *fault != Fault::TooFewFollowers)
        });
        !own.is_leased() || (own.committed() == committed && committed != own.end())
    }

    /// How much longer the holder may keep failing; `None` unless the last probe found a fault.
    pub fn time_left(&self, own: &NodeView, now: Duration) -> Option<Duration> {
        self.failing.map(|(fault, since)| (since + self.timeout(own, fault)).saturating_sub(now))
    }

    /// Records a probe that was `sent` earlier and ended `now`. Returns the fault, once it justifies a preemption.
    pub fn observe(&mut self, own: &NodeView, probe: Probe, sent: Duration, now: Duration) -> Option<Fault> {
        let is_holder = |node: &NodeView| runs_as_rw(node, self.id);
        let needed = followers_needed(own);
        let fault = match probe {
            Probe::Responded(rw)
                if is_holder(rw) && rw.disk_wait >= self.ttl && rw.disk_latency.is_none() =>
            {
                return Some(Fault::DiskHung);
            }
            // F16. Without a key to release, an RW can hand over only to the ROs that it reaches.
            Probe::Responded(rw) if is_holder(rw) && rw.disk_wait >= self.ttl * 2 && self.is_keyless() => {
                return Some(Fault::DiskHung);
            }
            Probe::Responded(rw) if is_holder(rw) && own.promised > rw.epoch => Some(Fault::Superseded),
            _ if own.is_leased() => None,
            Probe::Responded(rw) if is_holder(rw) => {
                (rw.followers < needed + rw.silent_followers).then_some(Fault::TooFewFollowers)
            }
            Probe::Responded(_) if self.has_served(own) => return Some(Fault::Ended),
            // Without a key to release, a candidate that has lost its promotion would be awaited forever.
            Probe::Responded(node) if self.is_keyless() && node.role != NodeRole::Candidate => {
                return Some(Fault::Ended);
            }
            // It is running its election.
            Probe::Responded(_) => None,
            Probe::Refused | Probe::Silent => Some(Fault::Unreachable),
        };
        // The silence began before the first probe, which waits for the epoch lease to expire.
        let is_first = std::mem::replace(&mut self.was_leased, own.is_leased());
        let unnoticed = own.staleness.filter(|_| is_first && fault == Some(Fault::Unreachable));
        let unnoticed_max = self.election_timeout(own).map_or(self.ttl / 5, |timeout| timeout / 2);
        let began = sent.saturating_sub(unnoticed.unwrap_or_default().min(unnoticed_max));
        // ROs can be detached for a long time through no fault of the RW, so that time does not count toward a silence.
        let lacks_followers = fault == Some(Fault::TooFewFollowers);
        self.failing.take_if(|(last, _)| (*last == Fault::TooFewFollowers) != lacks_followers);
        self.replaceable_since.take_if(|_| self.failing.is_none());
        self.failing = fault.map(|fault| (fault, self.failing.map_or(began, |(_, since)| since)));
        // An RW that refuses connections and still has the key a TTL later is alive, behind a firewall.
        let was_running = self.has_served(own) || self.is_keyless();
        let has_ended = matches!(probe, Probe::Refused) && fault.is_some() && was_running;
        fault
            .filter(|_| self.time_left(own, now) == Some(Duration::ZERO))
            .or(has_ended.then_some(Fault::Ended))
    }

    /// Records a survey that followed `fault`. Returns whether the responding `nodes` [may preempt](may_preempt) the holder.
    ///
    /// An RO that has just come back within reach has not retried its handshake yet, so a lack of followers must show in
    /// every survey for the second half of the TTL.
    pub fn observe_survey(&mut self, fault: Fault, nodes: &[NodeView], now: Duration) -> bool {
        // The other ROs lost contact up to a heartbeat later, so three quarters of an election timeout suffice for them.
        let timeout = nodes.first().and_then(|own| self.election_timeout(own));
        let ttl = timeout.filter(|_| fault == Fault::Unreachable).map_or(self.ttl, |timeout| timeout * 3 / 2);
        // A survey also finds a holder that no probe reaches, because it has moved (F24).
        let is_holder_an_ro = nodes.iter().any(|node| node.id == self.id && node.role == NodeRole::Ro);
        let is_vacant = self.is_keyless() && (fault == Fault::Ended || is_holder_an_ro);
        let is_replaceable =
            if is_vacant { may_fill_vacancy(nodes) } else { may_preempt(fault, self.epoch, ttl, nodes) };
        let must_last = is_replaceable && fault == Fault::TooFewFollowers;
        self.replaceable_since = must_last.then(|| self.replaceable_since.unwrap_or(now));
        let wait = (self.ttl / 2).max(REATTACH_GRACE);
        is_replaceable && self.replaceable_since.is_none_or(|since| now >= since + wait)
    }

    /// The timeout for a silent holder, if the RW that `own` has followed permits it (F25).
    fn election_timeout(&self, own: &NodeView) -> Option<Duration> {
        let elections = self.elections?;
        permitted_method([own].into_iter()).map(|_| elections.timeout)
    }

    fn is_keyless(&self) -> bool {
        self.elections.is_some_and(|elections| elections.method == ElectionMethod::Voters)
    }

    /// Whether `own` has followed the holder in its epoch.
    fn has_served(&self, own: &NodeView) -> bool {
        own.epoch == self.epoch && own.end().is_some_and(|end| (end.epoch, end.rw) == (self.epoch, self.id))
    }

    /// A new holder is silent while it starts its epoch, which takes long on a slow disk. Each election that has
    /// produced no working RW lengthens the wait, so that nodes with a common fault do not keep preempting each other.
    fn timeout(&self, own: &NodeView, fault: Fault) -> Duration {
        let (has_worked, last_working) = if fault == Fault::TooFewFollowers {
            let committed = own.committed().map_or(Epoch::NONE, |at| at.epoch);
            (committed == self.epoch, committed)
        } else {
            (self.has_served(own), own.epoch)
        };
        if let Some(timeout) =
            self.election_timeout(own).filter(|_| has_worked && fault == Fault::Unreachable)
        {
            // An RW is silent while it changes the commit mode or steps down. It announces that, and later closes its links.
            let may_be_planned = own.log.rw_is_ending || !own.attached;
            return if may_be_planned { timeout * 2 + self.lease * 5 / 4 } else { timeout };
        }
        if has_worked {
            return if fault == Fault::TooFewFollowers { self.ttl / 2 } else { self.ttl };
        }
        let terms = (self.epoch.get() / Epoch::TERM).saturating_sub(last_working.get() / Epoch::TERM);
        let lease_wait = if self.epoch.begins_term() { Duration::ZERO } else { self.lease * 5 / 4 };
        self.ttl * (1 + 2 * terms.clamp(1, TERMS_MAX) as u32) + lease_wait
    }

    /// Makes it follow these settings.
    pub fn with_elections(self, elections: Option<Elections>) -> Watchdog {
        Watchdog { elections, ..self }
    }
}

/// F13, F14. Whether the responding `nodes` may preempt the holder of `epoch` for `fault`: the ROs that the fault
/// affects are a promotion quorum, and the next RW could commit.
pub fn may_preempt(fault: Fault, epoch: Epoch, ttl: Duration, nodes: &[NodeView]) -> bool {
    let quorum = Quorum::of(nodes.iter());
    // F20. A non-voter's promise counts, but it confirms no commit. So it helps only to replace an RW that has ended.
    let takes_part = |node: &NodeView| match fault {
        Fault::Ended => can_promise(node, &quorum.members),
        _ => node.keeps_log,
    };
    let ros = nodes.iter().filter(|node| node.role == NodeRole::Ro && takes_part(node));
    let rws = nodes.iter().filter(|node| node.role == NodeRole::Rw);
    let keeps_commits = rws.clone().all(|rw| ros.clone().any(|ro| !ro.lacks_commits_of(rw)));
    // Only the caller has probed for a TTL. Another RO may just have restarted, or have missed one renewal.
    let has_long_been_stale =
        |ro: &NodeView| !ro.is_leased() && ro.staleness.unwrap_or(ro.since_recovery()) >= ttl / 2;
    let is_affected = |ro: &&NodeView| match fault {
        Fault::Ended => !ro.attached,
        // That RW can never commit again, so its status shows whether a restart has cost the ROs a write.
        Fault::Superseded if rws.clone().next().is_some() && keeps_commits => ro.promised > epoch,
        // A live RW keeps its key rather than lose the writes that a restarted RO has forgotten (F11).
        _ if quorum.may_have_lost_records(ro) && !is_covered(ro, nodes) => false,
        // An RO that is catching up is stale too, although it reaches the RW.
        Fault::Unreachable if ro.reached_epoch == Some(epoch) => false,
        Fault::Unreachable | Fault::TooFewFollowers => has_long_been_stale(ro),
        Fault::DiskHung => true,
        Fault::Superseded => ro.promised > epoch,
    };
    let has_successor = match fault {
        // Nodes that share a disk hang together. A disk that every commit needs would only slow the election down too.
        Fault::DiskHung => {
            ros.clone().any(|ro| !ro.has_bad_disk()) && ros.clone().count() >= quorum.commit_size()
        }
        // An election does not help ROs that are down, resynchronizing, or out of disk space or memory.
        Fault::TooFewFollowers => {
            let able = ros.clone().filter(|ro| ro.can_confirm(&quorum.members));
            let is_shut_out = |ro: &&NodeView| has_long_been_stale(ro) && ro.is_attach_failing();
            let attached = able.clone().filter(|ro| ro.attached).count();
            let needed = quorum.replicas().unwrap_or_default();
            // The RW may be committing writes in a weaker mode (F6).
            keeps_commits && attached < needed && attached + able.filter(is_shut_out).count() >= needed
        }
        _ => true,
    };
    let reachable = quorum.members.nodes.len() - quorum.missing(nodes.iter()).len();
    // An RW that has stepped down for a switchover passes the key on by itself.
    let is_switchover = fault == Fault::Ended && nodes.iter().any(|node| node.promised > epoch);
    quorum.fences()
        && quorum.is_met_by(ros.filter(is_affected))
        && reachable >= quorum.commit_size()
        && !is_switchover
        && has_successor
}

/// F14. Whether the `probe` of the RO `own` shows that the `holder` can commit, once its ROs have caught up.
pub fn finds_holder_serving(own: &NodeView, holder: Uuid, probe: Probe) -> bool {
    let Probe::Responded(rw) = probe else { return false };
    runs_as_rw(rw, holder) && own.promised <= rw.epoch && rw.followers >= followers_needed(own)
}

fn runs_as_rw(node: &NodeView, id: Uuid) -> bool {
    node.role == NodeRole::Rw && node.id == id
}

/// How many ROs a commit waits for, as far as `own` knows.
fn followers_needed(own: &NodeView) -> usize {
    own.commit.map_or(0, |commit| usize::from(commit.replicas()))
}

/// F11. Whether a former RW among `nodes` has every acknowledged write that `restarted` can have forgotten. An RO stores an
/// epoch's member list before it confirms a write, and an RW flushes a write before it acknowledges it.
fn is_covered(restarted: &NodeView, nodes: &[NodeView]) -> bool {
    let has_whole_log = |rw: &NodeView| {
        !rw.may_lack_own_records() && !rw.fsync_off && !nodes.iter().any(|witness| rw.is_rolled_back(witness))
    };
    let mut former_rws = nodes.iter().filter(|node| node.role == NodeRole::Ro && node.was_last_rw());
    former_rws.any(|rw| rw.epoch >= restarted.members.epoch && has_whole_log(rw))
}

/// F14. Whether a promoted node that last `followed` an epoch, and has `waited` for the key, preempts the holder of the
/// epoch `held`. The previous RW has missed the promotion, and would keep the key although the ROs may never follow
/// it again. Any other holder may have been elected since.
pub fn promoted_may_preempt(followed: Epoch, held: Epoch, waited: Duration) -> bool {
    held == followed && waited >= RELEASE_GRACE
}

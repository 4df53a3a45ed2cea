//! The election loop of an RO.

use std::time::{Duration, Instant};

use headwater_client::{ControlPlane, PromotionError};
use headwater_failover::election::{Elector, Fault, Ineligible, RANK_DELAY};
use headwater_failover::promotion::Refusal;
use headwater_failover::{NodeRole, NodeView, positions_of};
use headwater_protocol::Epoch;
use headwater_protocol::status::ElectionStatus;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::{Arbiter, Blocked, Campaign, Failover, LOCAL_TIMEOUT, Monitor, Next, RETRY};
use crate::last_reason::LastReason;
use crate::peers::{Peers, SILENT_STATUS_TIMEOUT, SLOW_STATUS_TIMEOUT, STATUS_TIMEOUT};

/// How often this node checks its own status while it follows an RW. It bounds the time to notice a crash.
const IDLE_POLL: Duration = Duration::from_millis(500);

pub(crate) struct Standby<'a, A> {
    node: &'a Failover,
    arbiter: A,
    /// It keeps its connections during an outage. Between distant voters, each new one would take several round trips.
    peers: Peers,
    elector: Elector,
    started: Instant,
    /// When the epoch lease in the last status expires.
    lease_end: Instant,
    /// Probes the incumbent. It is kept when the key becomes vacant, so that the next survey knows a silent holder.
    monitor: Option<Monitor>,
    /// Whether the next survey waits for slow nodes. After a survey without a quorum, every other one does.
    awaits_slow_nodes: bool,
    /// Whether the epoch lease held at the last check.
    was_leased: bool,
    reason: LastReason,
    /// What this node's status says about elections.
    status: ElectionStatus,
}

impl<'a, A: Arbiter> Standby<'a, A> {
    pub(crate) fn new(node: &'a Failover, arbiter: A) -> Self {
        Standby {
            node,
            arbiter,
            peers: node.peers.clone().keeping_connections(),
            elector: Elector::default(),
            started: Instant::now(),
            lease_end: Instant::now(),
            monitor: None,
            awaits_slow_nodes: false,
            was_leased: false,
            reason: LastReason::default(),
            status: ElectionStatus::default(),
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            let own = self.observe().await;
            if let Some(own) = &own {
                match self.arbiter.step(own, self.started.elapsed()).await {
                    Ok(Next::Watch) => {}
                    Ok(Next::Campaign) => {
                        // Meanwhile the other ROs publish their positions, and a switchover collects its promises.
                        sleep(RANK_DELAY).await;
                        let result = self.campaign(None).await;
                        self.report(result);
                    }
                    Ok(Next::End) => return,
                    Err(why) => self.report(Err(why)),
                }
            }
            if let Some(fault) = self.watch(own.as_ref()).await {
                let result = self.campaign(Some(fault)).await;
                self.report(result);
                let _ = timeout(RETRY, self.arbiter.changed()).await;
            }
        }
    }

    fn report(&mut self, result: Result<(), Blocked>) {
        if let Err(why) = result
            && self.reason.changes_to(&why)
        {
            info!(%why, "automatic failover is waiting");
        }
    }

    fn report_nomination(&mut self, etcd_epoch: Option<Epoch>, refusal: Option<&Refusal>) {
        self.status.etcd_epoch = etcd_epoch;
        // The status derives a missing quorum by itself, and a lost race needs no operator.
        self.status.error = refusal
            .filter(|refusal| !matches!(refusal, Refusal::NoQuorum { .. } | Refusal::Lost(_)))
            .map(Refusal::to_string);
        self.node.current.set_election(self.status.clone());
    }

    /// Reads this node's status, and passes it to the arbiter. `None` between roles.
    async fn observe(&mut self) -> Option<NodeView> {
        let report = self.node.current.status(LOCAL_TIMEOUT).await?;
        let lease_ms = report.upstream.as_ref().map_or(0, |upstream| upstream.lease_ms);
        self.lease_end = Instant::now() + Duration::from_millis(lease_ms);
        let own = NodeView::of(&self.node.address, &report);
        if own.role != NodeRole::Ro || own.attached {
            self.report_nomination(None, None);
        }
        self.arbiter.observe(&own, &mut self.elector, self.started.elapsed()).await;
        Some(own)
    }

    /// Returns the incumbent's fault if this node may campaign against it. Otherwise waits for one poll interval, or until
    /// the incumbent changes.
    async fn watch(&mut self, own: Option<&NodeView>) -> Option<Fault> {
        let mut poll = if own.is_some_and(|own| !own.keeps_log) { IDLE_POLL } else { RETRY };
        let voter = own.filter(|own| own.role == NodeRole::Ro && own.keeps_log);
        if let Some((own, incumbent)) = voter.zip(self.arbiter.incumbent()) {
            if own.is_leased() {
                self.peers.close_connections();
            } else if self.was_leased {
                // The handshakes then overlap the rest of the election timeout.
                let others = own.members.nodes.iter().filter(|member| member.node != incumbent.node);
                others.for_each(|member| self.peers.connect_ahead(&member.address));
            }
            self.was_leased = own.is_leased();
            self.monitor.take_if(|monitor| monitor.incumbent != incumbent);
            let monitor = self.monitor.get_or_insert_with(|| Monitor::new(incumbent, self.node));
            let fault = tokio::select! {
                biased;
                () = self.arbiter.changed() => return None,
                fault = monitor.check(own) => fault,
            };
            self.status.reached_epoch = monitor.reached_epoch;
            self.node.current.set_election(self.status.clone());
            if fault.is_some() && self.elector.may_challenge(own, self.started.elapsed()) {
                return fault;
            }
            match monitor.time_left(own) {
                Some(left) if !left.is_zero() => poll = poll.min(left),
                None if own.attached => {
                    self.reason = LastReason::default();
                    self.awaits_slow_nodes = false;
                    poll = self.idle_poll(own);
                }
                _ => {}
            }
        }
        let _ = timeout(poll, self.arbiter.changed()).await;
        None
    }

    /// With `election_timeout`, the next check comes when the RW's silence would first call for a probe.
    fn idle_poll(&self, own: &NodeView) -> Duration {
        let Some(elections) = self.node.elections.filter(|_| own.is_leased()) else { return IDLE_POLL };
        let half_left = (elections.timeout / 2).saturating_sub(own.staleness.unwrap_or_default());
        self.lease_end.saturating_duration_since(Instant::now()).max(half_left).min(IDLE_POLL)
    }

    /// Attempts one promotion, because the role is vacant or its incumbent has a `fault`.
    async fn campaign(&mut self, fault: Option<Fault>) -> Result<(), Blocked> {
        let electorate = self.arbiter.electorate().await?;
        self.elector.floor = electorate.floor;
        let limit = if self.awaits_slow_nodes { SLOW_STATUS_TIMEOUT } else { STATUS_TIMEOUT };
        let peers = self.peers.clone().with_seeds(electorate.seeds).with_timeout(limit);
        let peers = self.monitor.iter().fold(peers, |peers, monitor| monitor.spare_wait(peers));
        // This survey only saves futile attempts. The promotion takes its own.
        let nodes = peers.survey_for_promotion().await?;
        let Some(own) = nodes.first() else { return Ok(()) };
        let published = electorate.published.unwrap_or_else(|| positions_of(&nodes));
        let now = self.started.elapsed();
        if self.arbiter.defers(&nodes, &mut self.elector, now) || !self.elector.may_attempt(&published, now) {
            return Ok(());
        }
        self.awaits_slow_nodes = !self.awaits_slow_nodes;
        match fault {
            Some(fault) => {
                if !self.monitor.as_mut().is_some_and(|monitor| monitor.may_preempt(fault, &nodes)) {
                    return Err(Blocked::Irreplaceable(fault));
                }
            }
            None => {
                self.monitor = None;
                if nodes.iter().any(NodeView::is_leased) {
                    return Err(Blocked::Ineligible(Ineligible::UnmanagedRw));
                }
            }
        }
        let nomination = self.elector.nominate(own, &nodes, &published);
        self.report_nomination(electorate.epoch, nomination.as_ref().err());
        let nomination = nomination.map_err(PromotionError::from)?;
        self.awaits_slow_nodes = false;

        sleep(RANK_DELAY * nomination.rank).await;
        let Some(latest) = self.observe().await.filter(|latest| self.is_still_due(own, latest, fault)) else {
            return Ok(());
        };
        let peers = without_wait_for_absent_rw(peers, own, &nodes);
        let campaign =
            Campaign { own: &latest, nodes: &nodes, peers, failed: self.monitor.as_mut().zip(fault) };
        let promoted = self.arbiter.promote(campaign, nomination.request.clone()).await;
        if matches!(promoted, Ok(true) | Err(Blocked::Promotion(_))) {
            self.elector.attempts(&nomination.request);
        }
        if matches!(promoted, Err(Blocked::Promotion(_))) {
            self.elector.failed(published, self.started.elapsed());
        }
        promoted.map(drop)
    }

    /// Whether, since the survey that found this node as `surveyed`, no rival has begun and its link has not healed.
    fn is_still_due(&self, surveyed: &NodeView, latest: &NodeView, fault: Option<Fault>) -> bool {
        let needs_lost_lease = matches!(fault, None | Some(Fault::Unreachable | Fault::TooFewFollowers));
        latest.promised == surveyed.promised
            && !(needs_lost_lease && latest.is_leased())
            && self.elector.may_challenge(latest, self.started.elapsed())
    }
}

/// Waiting again for an RW that has missed the survey would only lengthen the outage.
fn without_wait_for_absent_rw(peers: Peers, own: &NodeView, nodes: &[NodeView]) -> Peers {
    let absent = own.upstream.iter().filter(|rw| nodes.iter().all(|node| !node.is_at(rw)));
    absent.fold(peers, |peers, rw| peers.with_silent(rw, SILENT_STATUS_TIMEOUT))
}

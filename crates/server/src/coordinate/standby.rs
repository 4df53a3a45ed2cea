//! The election loop of an RO.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use headwater_client::{ControlPlane, PromotionError, run_promotion};
use headwater_coordination::{Announcement, Holder, Holding, Leadership, Member, NotAcquired};
use headwater_failover::election::{Action, Elector, Fault, Ineligible, RANK_DELAY};
use headwater_failover::internal::can_promise;
use headwater_failover::promotion::Refusal;
use headwater_failover::{NodeRole, NodeView};
use headwater_protocol::Epoch;
use headwater_protocol::order::Order;
use headwater_protocol::status::ElectionStatus;
use thiserror::Error;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::holder::{Monitor, log_preemption};
use super::{Coordination, RETRY, positions};
use crate::last_reason::LastReason;
use crate::peers::{SLOW_STATUS_TIMEOUT, STATUS_TIMEOUT};

/// The timeout of requests to this node itself.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often this node checks its own status while it follows the key's holder. It bounds the time to notice a crash.
const IDLE_POLL: Duration = Duration::from_millis(500);

/// Why a step must be retried.
#[derive(Debug, Error)]
enum Blocked {
    #[error(transparent)]
    Ineligible(Ineligible),
    #[error(transparent)]
    Key(#[from] NotAcquired),
    #[error("the RW seems unable to commit ({0}), but no promotion quorum can safely replace it yet")]
    Irreplaceable(Fault),
    #[error("promotion failed: {0}")]
    Promotion(#[from] PromotionError),
    #[error("cannot follow the leader key's holder: {0}")]
    Follow(#[from] headwater_protocol::Error),
}

pub(super) struct Standby<'a> {
    node: &'a Coordination,
    elector: Elector,
    started: Instant,
    /// The node id under which this node is registered in etcd, and that registration.
    announcement: Option<(uuid::Uuid, Announcement)>,
    /// The holder that this node was last directed to.
    followed: Option<Holder>,
    /// Probes the key's holder. It is kept when the key becomes vacant, so that the next survey knows a silent holder.
    monitor: Option<Monitor>,
    /// Whether the next survey waits for slow nodes. After a survey without a quorum, every other one does.
    awaits_slow_nodes: bool,
    reason: LastReason,
    /// What this node's status says about elections.
    status: ElectionStatus,
}

impl Standby<'_> {
    pub(super) fn new(node: &Coordination) -> Standby<'_> {
        Standby {
            node,
            elector: Elector::default(),
            started: Instant::now(),
            announcement: None,
            followed: None,
            monitor: None,
            awaits_slow_nodes: false,
            reason: LastReason::default(),
            status: ElectionStatus::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let mut holders = self.node.coordinator.watch();
        let mut latest = holders.next().await;
        while let Some(holder) = &latest {
            self.followed.take_if(|followed| Some(&*followed) != holder.as_ref());
            let decision = self.decide(holder.as_ref()).await;
            if let Some((view, action)) = &decision {
                let result = self.step(view, *action, holder.as_ref()).await;
                self.report(result);
            }
            let view = decision.as_ref().map(|(view, _)| view);
            tokio::select! {
                biased;
                changed = holders.next() => latest = changed,
                fault = self.watch(view, holder.as_ref()) => if let Some(failed) = holder.as_ref().zip(fault) {
                    let result = self.campaign(Some(failed)).await;
                    self.report(result);
                    if let Ok(changed) = timeout(RETRY, holders.next()).await {
                        latest = changed;
                    }
                }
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

    /// Returns the holder's fault if this node may campaign against it. Otherwise waits for one poll interval.
    async fn watch(&mut self, own: Option<&NodeView>, holder: Option<&Holder>) -> Option<Fault> {
        let mut poll = if own.is_some_and(|own| !own.keeps_log) { IDLE_POLL } else { RETRY };
        if let (Some(own), Some(holder)) =
            (own.filter(|own| own.role == NodeRole::Ro && own.keeps_log), holder)
        {
            self.monitor.take_if(|monitor| monitor.holder != *holder);
            let ttl = self.node.coordinator.ttl();
            let monitor =
                self.monitor.get_or_insert_with(|| Monitor::new(holder.clone(), ttl, self.node.lease));
            let fault = monitor.check(&self.node.peers, own).await;
            self.status.reached_epoch = monitor.reached_epoch;
            self.node.current.set_election(self.status.clone());
            if fault.is_some() && self.elector.may_challenge(own, self.started.elapsed()) {
                return fault;
            }
            if self.followed.is_some() && !monitor.is_suspicious(own) {
                poll = IDLE_POLL;
                if own.attached {
                    (self.reason, self.awaits_slow_nodes) = (LastReason::default(), false);
                }
            }
        }
        sleep(poll).await;
        None
    }

    async fn step(
        &mut self,
        view: &NodeView,
        action: Action,
        holder: Option<&Holder>,
    ) -> Result<(), Blocked> {
        self.announce(view, action == Action::Campaign);
        match (action, holder) {
            (Action::Follow, Some(holder)) if self.followed.is_none() => {
                self.node.current.order(&Order::Follow { rw: holder.address.clone() }, LOCAL_TIMEOUT).await?;
                self.followed = Some(holder.clone());
            }
            // `Claim::Superseded` can be ignored here, because `may_start_epoch` checks again before the node serves.
            (Action::Claim(epoch), _) => _ = self.node.key.claim(epoch, None).await?,
            (Action::Campaign, _) => {
                // Meanwhile the other ROs publish their positions, and a switchover collects its promises.
                sleep(RANK_DELAY).await;
                self.campaign(None).await?;
            }
            (Action::Abstain(why), _) => return Err(Blocked::Ineligible(why)),
            _ => {}
        }
        Ok(())
    }

    /// Chooses the next action; `None` between roles. Releases the leader key if this node's promotion has failed.
    async fn decide(&mut self, holder: Option<&Holder>) -> Option<(NodeView, Action)> {
        let report = self.node.current.report(LOCAL_TIMEOUT).await?;
        let view = NodeView::of(&self.node.address, &report);
        self.node.key.observe(&view);
        if view.role != NodeRole::Ro || view.attached {
            self.report_nomination(None, None);
        }
        if view.role == NodeRole::Ro && self.node.key.held().is_some() {
            self.node.key.release().await;
        }
        let holder = holder.map(|holder| holder.address.as_str());
        let action = self.elector.decide(&view, view.is_leased(), holder, self.started.elapsed());
        Some((view, action))
    }

    /// Registers this node in etcd. Each update costs an etcd revision, so only a campaign updates its position.
    fn announce(&mut self, view: &NodeView, campaigns: bool) {
        let member = Member {
            node: view.id,
            name: view.name.clone(),
            address: self.node.address.clone(),
            epoch: view.epoch,
            received: view.received,
        };
        // F20. A non-voter takes part only until an RW can remove it.
        let takes_part = if view.attached { view.keeps_log } else { can_promise(view, &view.members) };
        if !takes_part {
            self.announcement = None;
        }
        match self.announcement.as_ref().filter(|(id, _)| *id == view.id) {
            Some((_, announcement)) if campaigns => announcement.set(member),
            None if takes_part => self.announcement = Some((view.id, self.node.coordinator.announce(member))),
            _ => {}
        }
    }

    /// Takes the key, which is vacant or has a `failed` holder, and attempts one promotion.
    async fn campaign(&mut self, failed: Option<(&Holder, Fault)>) -> Result<(), Blocked> {
        let (members, floor, etcd_epoch) =
            self.node.coordinator.electorate().await.map_err(NotAcquired::Etcd)?;
        self.elector.floor = floor;
        let published = positions(&members);
        if !self.elector.may_attempt(&published, self.started.elapsed()) {
            return Ok(());
        }
        let seeds = members.into_iter().map(|member| member.address).collect();
        let limit = if self.awaits_slow_nodes { SLOW_STATUS_TIMEOUT } else { STATUS_TIMEOUT };
        // Waiting again for a holder that was just found silent would only lengthen the outage.
        let silent = self.monitor.as_ref().filter(|monitor| monitor.is_silent);
        let peers = self.node.peers.clone().with_seeds(seeds).with_timeout(limit);
        let peers = peers.with_silent(silent.map(|monitor| monitor.holder.address.clone()));
        // This survey only saves futile attempts. The promotion takes its own.
        let nodes = peers.survey().await;
        let Some(own) = nodes.first() else { return Ok(()) };
        self.awaits_slow_nodes = !self.awaits_slow_nodes;
        match failed {
            Some((_, fault)) => {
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
        self.report_nomination(etcd_epoch, nomination.as_ref().err());
        let nomination = nomination.map_err(PromotionError::from)?;
        self.awaits_slow_nodes = false;

        sleep(RANK_DELAY * nomination.rank).await;
        let Some(lease) = self.take_key(failed).await? else { return Ok(()) };
        let mut request = nomination.request;
        (request.after, request.floor) =
            (lease.predecessor().map_or(Epoch::NONE, |last| last.epoch), lease.floor());
        drop(lease);
        let peers =
            peers.with_silent(own.upstream.clone().filter(|rw| nodes.iter().all(|node| !node.is_at(rw))));
        self.elector.attempts(&request);
        let promoted = run_promotion(&peers, &request).await;
        if request.on_behalf {
            self.node.key.release().await;
        }
        promoted.inspect_err(|_| self.elector.failed(published, self.started.elapsed()))?;
        Ok(())
    }

    /// Returns `None` if this node no longer needs the key, or has lost the race.
    async fn take_key(
        &mut self,
        failed: Option<(&Holder, Fault)>,
    ) -> Result<Option<Arc<Leadership>>, Blocked> {
        let Some((view, action)) = self.decide(failed.map(|(holder, _)| holder)).await else {
            return Ok(None);
        };
        let preempted = match failed {
            None if action == Action::Campaign => None,
            // The link has healed since the survey.
            Some((_, Fault::Unreachable | Fault::TooFewFollowers)) if view.is_leased() => return Ok(None),
            Some((holder, fault)) if self.elector.may_challenge(&view, self.started.elapsed()) => {
                let Some(holding) = self.confirm(&view, holder, fault).await? else { return Ok(None) };
                log_preemption(holder, fault);
                Some(holding)
            }
            _ => return Ok(None),
        };
        match self.node.key.acquire(view.epoch.next(), preempted).await {
            Err(NotAcquired::Held(_)) => Ok(None),
            lease => Ok(Some(lease?)),
        }
    }

    /// Rechecks before a preemption. `None` if the leader key has changed hands or `holder` has recovered.
    async fn confirm(
        &mut self,
        own: &NodeView,
        holder: &Holder,
        fault: Fault,
    ) -> Result<Option<Holding>, NotAcquired> {
        let holding = self.node.holding_of(holder).await?;
        if !matches!(fault, Fault::Ended | Fault::DiskHung) {
            return Ok(holding);
        }
        // Probe again after reading the key. Preempting an ended RW skips the wait for its lease, so the probe must
        // concern the process that holds this key. A hung flush may have completed during the survey.
        let Some(monitor) = &mut self.monitor else { return Ok(None) };
        let persists = monitor.check(&self.node.peers, own).await == Some(fault);
        let holding = holding.filter(|_| persists);
        Ok(if fault == Fault::Ended { holding.map(Holding::ended) } else { holding })
    }
}

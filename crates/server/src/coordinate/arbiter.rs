//! The election loop's arbiter in a cluster with etcd: the leader key.

use std::future::pending;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use headwater_client::run_promotion;
use headwater_coordination::{Announcement, Holder, Holding, Leadership, Member, NotAcquired};
use headwater_failover::election::{Action, Elector, Fault};
use headwater_failover::promotion::{Mode, Request};
use headwater_failover::quorum::Quorum;
use headwater_failover::{Incumbent, NodeRole, NodeView, can_promise, permitted_method};
use headwater_protocol::Epoch;
use headwater_protocol::order::Order;

use super::{Coordination, log_preemption, positions};
use crate::election::{Arbiter, Blocked, Campaign, Electorate, LOCAL_TIMEOUT, Monitor, Next};

pub(super) struct KeyArbiter<'a> {
    node: &'a Coordination,
    holders: BoxStream<'static, Option<Holder>>,
    holder: Option<Holder>,
    /// Whether this node has been directed to `holder`.
    is_following: bool,
    /// What the last status calls for.
    action: Action,
    /// The node id under which this node is registered in etcd, and that registration.
    announcement: Option<(uuid::Uuid, Announcement)>,
}

impl KeyArbiter<'_> {
    /// Returns once the key has been read.
    pub(super) async fn new(node: &Coordination) -> KeyArbiter<'_> {
        let mut arbiter = KeyArbiter {
            node,
            holders: node.coordinator.watch(),
            holder: None,
            is_following: false,
            action: Action::Wait,
            announcement: None,
        };
        arbiter.changed().await;
        arbiter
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

    /// Rechecks before a preemption. `None` if the leader key has changed hands or its holder has recovered.
    async fn confirm(
        &mut self,
        own: &NodeView,
        monitor: &mut Monitor,
        fault: Fault,
    ) -> Result<Option<Holding>, NotAcquired> {
        let Some(holder) = &self.holder else { return Ok(None) };
        let holding = self.node.holding_of(holder).await?;
        if !matches!(fault, Fault::Ended | Fault::DiskHung) {
            return Ok(holding);
        }
        // Probe again after reading the key. Preempting an ended RW skips the wait for its lease, so the probe must
        // concern the process that holds this key. A hung flush may have completed during the survey.
        let persists = monitor.check(own).await == Some(fault);
        let holding = holding.filter(|_| persists);
        Ok(if fault == Fault::Ended { holding.map(Holding::ended) } else { holding })
    }

    /// F25. Whether the promises of `nodes` would fence every node that can serve under `holding`.
    fn is_fenced_by_quorum(&self, holding: &Holding, nodes: &[NodeView]) -> bool {
        self.node.has_election_timeout
            && holding.awaits_only_holder()
            && Quorum::of(nodes.iter()).members.epoch == holding.holder().epoch
            && permitted_method(nodes.iter()).is_some()
    }
}

impl Arbiter for KeyArbiter<'_> {
    fn incumbent(&self) -> Option<Incumbent> {
        let Holder { node, name, address, epoch } = self.holder.clone()?;
        Some(Incumbent { node, name, address, epoch })
    }

    async fn changed(&mut self) {
        // The stream ends only when the runtime shuts down.
        let Some(holder) = self.holders.next().await else { return pending().await };
        self.holder = holder;
        self.is_following = false;
    }

    /// Releases the leader key if this node's promotion has failed.
    async fn observe(&mut self, own: &NodeView, elector: &mut Elector, now: Duration) {
        self.node.key.observe(own);
        if own.role == NodeRole::Ro && self.node.key.held().is_some() {
            self.node.key.release().await;
        }
        let holder = self.holder.as_ref().map(|holder| holder.address.as_str());
        self.action = elector.decide(own, own.is_leased(), holder, now);
    }

    async fn step(&mut self, own: &NodeView, _: Duration) -> Result<Next, Blocked> {
        self.announce(own, self.action == Action::Campaign);
        match (self.action, &self.holder) {
            (Action::Follow, Some(holder)) if !self.is_following => {
                self.node
                    .current
                    .execute(&Order::Follow { rw: holder.address.clone() }, LOCAL_TIMEOUT)
                    .await?;
                self.is_following = true;
            }
            // `Claim::Superseded` can be ignored here, because `may_start_epoch` checks again before the node serves.
            (Action::Claim(epoch), _) => _ = self.node.key.claim(epoch, None).await?,
            (Action::Campaign, _) => return Ok(Next::Campaign),
            (Action::Abstain(why), _) => return Err(Blocked::Ineligible(why)),
            _ => {}
        }
        Ok(Next::Watch)
    }

    async fn electorate(&mut self) -> Result<Electorate, Blocked> {
        let (members, floor, epoch) = self.node.coordinator.electorate().await.map_err(NotAcquired::Etcd)?;
        let published = Some(positions(&members));
        Ok(Electorate {
            seeds: members.into_iter().map(|member| member.address).collect(),
            published,
            floor,
            epoch,
        })
    }

    /// The key keeps two elections apart, but it is vacant during a switchover.
    fn defers(&mut self, nodes: &[NodeView], elector: &mut Elector, now: Duration) -> bool {
        nodes.first().is_some_and(|own| elector.defers_to_switchover(own, nodes, now))
    }

    async fn promote(&mut self, campaign: Campaign<'_>, request: Request) -> Result<bool, Blocked> {
        let Campaign { own, nodes, peers, failed } = campaign;
        let mut preempted = None;
        if let Some((monitor, fault)) = failed {
            let Some(holding) = self.confirm(own, monitor, fault).await? else { return Ok(false) };
            log_preemption(holding.holder(), fault);
            preempted = Some(holding);
        }
        let key = &self.node.key;
        let epoch = own.epoch.next();
        let on_behalf = request.on_behalf;
        let promoted = match preempted {
            Some(holding) if self.is_fenced_by_quorum(&holding, nodes) => {
                let promote = move |lease: &Leadership| {
                    let mut request = under(lease, request);
                    request.mode = Mode::QuorumElection;
                    // The candidate needs the key to serve, and gets it only once the promotion has returned.
                    request.on_behalf = true;
                    async move { run_promotion(&peers, &request).await.map(drop) }
                };
                key.preempt_by_quorum(epoch, holding, promote).await
            }
            preempted => match key.acquire(epoch, preempted).await.map(|lease| under(&lease, request)) {
                Ok(request) => Ok(run_promotion(&peers, &request).await.map(drop)),
                Err(why) => Err(why),
            },
        };
        let promoted = match promoted {
            Err(NotAcquired::Held(_)) => return Ok(false),
            promoted => promoted?,
        };
        if on_behalf {
            key.release().await;
        }
        promoted?;
        Ok(true)
    }
}

/// Adds to `request` what etcd had recorded when `lease` was acquired.
fn under(lease: &Leadership, mut request: Request) -> Request {
    request.after = lease.predecessor().map_or(Epoch::NONE, |last| last.epoch);
    request.floor = lease.floor();
    request
}

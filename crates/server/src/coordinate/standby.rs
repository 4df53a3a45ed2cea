//! The election loop of an RO.

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use headwater_client::PromotionError;
use headwater_coordination::{Announcement, Holder, Member, NotAcquired};
use headwater_failover::election::{self, Action, Elector, Ineligible, Position, RANK_DELAY};
use headwater_failover::promotion::Mode;
use headwater_failover::{NodeRole, NodeView};
use headwater_protocol::Epoch;
use headwater_protocol::order::Order;
use thiserror::Error;
use tokio::time::{sleep, timeout};
use tracing::info;

use super::{Coordination, LastReason, RETRY};

/// The timeout of requests to this node itself.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The poll interval while this node follows the key's holder.
const IDLE_POLL: Duration = Duration::from_secs(1);

/// Why a step must be retried.
#[derive(Debug, Error)]
enum Blocked {
    #[error(transparent)]
    Ineligible(Ineligible),
    #[error(transparent)]
    Key(#[from] NotAcquired),
    #[error("promotion failed: {0}")]
    Promotion(#[from] PromotionError),
    #[error("cannot follow the leader key's holder: {0}")]
    Follow(#[from] headwater_protocol::Error),
}

pub(super) struct Standby<'a> {
    node: &'a Coordination,
    elector: Elector,
    started: Instant,
    /// This node's key in etcd, and the id in its name.
    announcement: Option<(uuid::Uuid, Announcement)>,
    /// The holder that this node was last directed to.
    followed: Option<Holder>,
    reason: LastReason,
}

impl Standby<'_> {
    pub(super) fn new(node: &Coordination) -> Standby<'_> {
        Standby {
            node,
            elector: Elector::default(),
            started: Instant::now(),
            announcement: None,
            followed: None,
            reason: LastReason::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let mut holders = self.node.coordinator.watch();
        let mut latest = holders.next().await;
        while let Some(holder) = &latest {
            self.followed.take_if(|followed| Some(&*followed) != holder.as_ref());
            if let Err(why) = self.step(holder.as_ref()).await
                && self.reason.changes_to(&why)
            {
                info!(%why, "automatic failover is waiting");
            }
            let poll = if self.followed.is_some() { IDLE_POLL } else { RETRY };
            if let Ok(changed) = timeout(poll, holders.next()).await {
                latest = changed;
            }
        }
    }

    async fn step(&mut self, holder: Option<&Holder>) -> Result<(), Blocked> {
        let Some((view, action)) = self.decide(holder).await else { return Ok(()) };
        self.announce(&view, action == Action::Campaign);
        match (action, holder) {
            (Action::Follow, Some(holder)) if self.followed.is_none() => {
                self.node.current.order(&Order::Follow { rw: holder.address.clone() }, LOCAL_TIMEOUT).await?;
                self.followed = Some(holder.clone());
            }
            (Action::Follow, _) if view.attached => self.reason = LastReason::default(),
            // A superseded candidate is refused again when it is about to serve.
            (Action::Claim(epoch), _) => _ = self.node.key.claim(epoch, None).await?,
            (Action::Campaign, _) => self.campaign(&view).await?,
            (Action::Abstain(why), _) => return Err(Blocked::Ineligible(why)),
            _ => {}
        }
        Ok(())
    }

    /// `None` between roles. Releases the key if the promotion that it was taken for has ended without success.
    async fn decide(&mut self, holder: Option<&Holder>) -> Option<(NodeView, Action)> {
        let report = self.node.current.report(LOCAL_TIMEOUT).await?;
        let view = NodeView::of(&self.node.address, &report);
        self.node.key.observe(&view);
        if view.role == NodeRole::Ro && self.node.key.held().is_some() {
            self.node.key.release().await;
        }
        let leased = report.upstream.as_ref().is_some_and(|rw| rw.connected && rw.lease_ms > 0);
        let holder = holder.map(|holder| holder.address.as_str());
        let action = self.elector.decide(&view, leased, holder, self.started.elapsed());
        Some((view, action))
    }

    /// Each update costs an etcd revision, so only a campaign updates the position.
    fn announce(&mut self, view: &NodeView, campaigns: bool) {
        let member = Member {
            node: view.id,
            name: view.name.clone(),
            address: self.node.address.clone(),
            epoch: view.epoch,
            received: view.received,
        };
        match self.announcement.as_ref().filter(|(id, _)| *id == view.id) {
            Some((_, announcement)) if campaigns => announcement.set(member),
            None if view.keeps_log => {
                self.announcement = Some((view.id, self.node.coordinator.announce(member)))
            }
            _ => {}
        }
    }

    async fn campaign(&mut self, view: &NodeView) -> Result<(), Blocked> {
        // Meanwhile the other ROs publish their positions, and a switchover collects its promises.
        sleep(RANK_DELAY).await;
        let members = self.node.coordinator.members().await.map_err(NotAcquired::Etcd)?;
        let published = Vec::from_iter(members.iter().map(|m| Position::new(m.node, m.epoch, m.received)));
        if !self.elector.may_attempt(&published, self.started.elapsed()) {
            return Ok(());
        }
        sleep(RANK_DELAY * election::rank(view, &published)).await;
        let Some((view, Action::Campaign)) = self.decide(None).await else { return Ok(()) };
        let lease = match self.node.key.acquire(view.epoch.next(), None).await {
            Err(NotAcquired::Held(_)) => return Ok(()),
            lease => lease?,
        };
        let after = lease.predecessor().map_or(Epoch::NONE, |last| last.epoch);
        let seeds = members.into_iter().map(|member| member.address).collect();
        let promoted = self.node.peers.promote_self(Mode::Election, after, seeds).await;
        Ok(promoted.inspect_err(|_| self.elector.failed(published, self.started.elapsed()))?)
    }
}

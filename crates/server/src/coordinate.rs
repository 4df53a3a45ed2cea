//! Promotion by itself, through etcd: who holds `rw` there reigns, and an RO that finds nobody holding it takes over.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use headwater_client::{Client, Options, Promotion, PromotionError, ReadFrom};
use headwater_coordination::{Coordinator, Holder, Member, NotAcquired, Previous, Reign};
use headwater_node::{Current, Host, Stop};
use headwater_protocol::order::Order;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_protocol::{Epoch, Lsn};
use headwater_rw_node::Mandate;
use headwater_security::Identity;
use parking_lot::Mutex;
use tracing::{info, warn};
use uuid::Uuid;

use crate::config::Config;

/// How long this node's own answers and orders may take.
const OWN_MAX: Duration = Duration::from_secs(5);
/// How long a node lets each that stands further try before it does.
const RANK_DELAY: Duration = Duration::from_millis(300);
/// How often a node that would reign asks again, while another holds `rw` or etcd is away.
const RETRY: Duration = Duration::from_millis(250);
/// How long the node before may take to give `rw` up, when this one was told to reign.
const HANDOVER_MAX: Duration = Duration::from_secs(10);

/// Why a node does not take `rw` for the moment.
const NO_ROLE: &str = "it begins, or changes its role";
const PROMOTED: &str = "somebody is having a node reign";
const UNKNOWN_RW: &str = "it follows an RW of which etcd does not know: have that one use etcd, too";

/// This node in etcd.
pub(crate) struct Coordination {
    coordinator: Coordinator,
    node: Uuid,
    name: String,
    /// What others are told to connect to. This node may not reach itself there.
    address: String,
    /// Where it does.
    near: String,
    current: Current,
    identity: Identity,
    /// What this node holds.
    reign: Mutex<Option<Arc<Reign>>>,
    /// The last pledge that was seen not to be this node's own doing, and when it was seen first.
    pledged: Mutex<(Epoch, Instant)>,
}

impl Coordination {
    /// None where no etcd is configured.
    pub(crate) fn of(
        config: &Config,
        host: &Host,
        node: Uuid,
    ) -> Result<Option<Arc<Coordination>>, headwater_coordination::Error> {
        let endpoints: Vec<String> = config.etcd_endpoints().map(str::to_owned).collect();
        if endpoints.is_empty() {
            return Ok(None);
        }
        let connected = Coordinator::connect(&endpoints, &config.common.cluster, config.etcd_ttl);
        Ok(Some(Arc::new(Coordination {
            coordinator: host.runtime.block_on(connected)?,
            node,
            name: host.common.name.clone(),
            address: host.address.clone(),
            near: host.near().to_string(),
            current: host.current.clone(),
            identity: host.identity.clone(),
            reign: Mutex::default(),
            pledged: Mutex::new((Epoch::NONE, Instant::now())),
        })))
    }

    fn holder(&self, epoch: Epoch) -> Holder {
        Holder { node: self.node, name: self.name.clone(), address: self.address.clone(), epoch }
    }

    /// Waits until this node may begin that epoch, or another one has begun it; `stop` ends the waiting. An earlier process of this node has
    /// to run out like anybody's, and an RW that stands down for this one takes a moment.
    pub(crate) async fn may_reign(&self, epoch: Epoch, stop: &Stop) -> bool {
        let mut said = String::new();
        let began = Instant::now();
        let mut has_held = false;
        while !stop.is_stopped() {
            let held = self.reign.lock().clone().filter(|reign| reign.holds());
            if held.is_none() && has_held {
                info!("the right to reign has run out meanwhile");
                return false;
            }
            has_held = held.is_some();
            let acquired = match held {
                // Who takes over next may reach no node that knows of this epoch.
                Some(reign) => reign.set_epoch(epoch).await.map_err(NotAcquired::Etcd),
                None => match self.is_free_for(epoch).await {
                    Ok(true) => self.acquire(epoch).await,
                    Ok(false) => return false,
                    Err(error) => Err(NotAcquired::Etcd(error)),
                },
            };
            match acquired {
                Ok(()) if self.is_latest(epoch) => return true,
                Ok(()) => {
                    info!(%epoch, "a later epoch has begun since");
                    self.resign().await;
                    return false;
                }
                Err(NotAcquired::Held(other))
                    if other.node != self.node
                        && (other.epoch >= epoch || began.elapsed() > HANDOVER_MAX) =>
                {
                    info!(rw = other.name, epoch = %other.epoch, "another node reigns");
                    return false;
                }
                Err(error) => {
                    let text = error.to_string();
                    if text != said {
                        info!(why = text, "waiting for the right to reign");
                        said = text;
                    }
                }
            }
            tokio::time::sleep(RETRY).await;
        }
        false
    }

    /// A cluster without an RW is one all the same: a node that has nothing of its log must not begin another over it.
    async fn is_free_for(&self, epoch: Epoch) -> Result<bool, headwater_coordination::Error> {
        if epoch != Epoch::NONE.next() {
            return Ok(true);
        }
        let last = self.coordinator.last().await?.filter(|last| last.node != self.node);
        if let Some(last) = &last {
            info!(rw = last.name, epoch = %last.epoch, "this cluster has had an RW");
        }
        Ok(last.is_none())
    }

    /// Whether no epoch after that one had begun when this node took `rw`.
    fn is_latest(&self, epoch: Epoch) -> bool {
        let reign = self.reign.lock();
        !matches!(reign.as_ref().map(|reign| reign.previous()), Some(Previous::Epoch(before)) if before > epoch)
    }

    /// Acquires `rw`, and waits as long as it takes until nobody else can think that it holds it.
    async fn acquire(&self, epoch: Epoch) -> Result<(), NotAcquired> {
        let reign = self.coordinator.acquire(self.holder(epoch)).await?;
        if reign.previous() == Previous::None && epoch > Epoch::NONE.next() {
            warn!("etcd has forgotten who reigned: waiting until whoever did has stopped");
            tokio::time::sleep(self.coordinator.ttl()).await;
        }
        *self.reign.lock() = Some(Arc::new(reign));
        Ok(())
    }

    /// What the RW is given; none if this node does not hold `rw`.
    pub(crate) fn mandate(&self) -> Option<Mandate> {
        let reign = self.reign.lock().clone()?;
        let held = reign.clone();
        Some(Mandate {
            holds: Arc::new(move || held.holds()),
            lost: Box::pin(async move { reign.lost().await }),
        })
    }

    /// Gives `rw` up, so that another node can have it at once.
    pub(crate) async fn resign(&self) {
        let reign = self.reign.lock().take();
        if let Some(reign) = reign
            && let Err(error) = reign.resign().await
        {
            warn!(%error, "`rw` could not be given up: it stays until its lease is over");
        }
    }

    /// As long as the node is an RO: says that it is there, follows who holds `rw`, and takes over where nobody does.
    pub(crate) async fn stand_by(self: Arc<Self>, stop: Stop) {
        tokio::select! {
            () = self.keep_announcing() => {}
            () = self.follow_rw() => {}
            () = stop.stopped() => {}
        }
    }

    async fn status(&self) -> Option<NodeStatus> {
        self.current.status(OWN_MAX).await
    }

    async fn keep_announcing(&self) {
        let mut announcement = None;
        loop {
            if let Some(status) = self.status().await
                && status.keeps_log
            {
                let member = Member {
                    node: self.node,
                    name: self.name.clone(),
                    address: self.address.clone(),
                    epoch: status.epoch,
                    received: status.positions.received.unwrap_or_default(),
                };
                match &announcement {
                    None => announcement = Some(self.coordinator.announce(member)),
                    Some(announcement) => announcement.set(member),
                }
            }
            tokio::time::sleep(self.coordinator.ttl() / 3).await;
        }
    }

    async fn follow_rw(&self) {
        let mut holders = self.coordinator.watch();
        while let Some(holder) = holders.next().await {
            match holder {
                Some(holder) if holder.node != self.node => self.turn_to(&holder).await,
                Some(_) => {}
                None => {
                    let mut said = String::new();
                    // Until somebody holds it: this node, or one that was quicker.
                    while let Err(why) = self.take_over().await {
                        if why != said {
                            info!(why, "nobody holds `rw`, and this node does not take it now");
                            said = why;
                        }
                        tokio::select! {
                            _ = holders.next() => break,
                            () = tokio::time::sleep(RETRY) => {}
                        }
                    }
                }
            }
        }
    }

    async fn turn_to(&self, holder: &Holder) {
        let follow = Order::Follow { rw: holder.address.clone() };
        if let Err(error) = self.current.order(&follow, OWN_MAX).await {
            warn!(%error, rw = holder.name, "this node could not be told whom to follow");
        }
    }

    /// One try to have somebody reign. An error says why there has to be another.
    async fn take_over(&self) -> Result<(), String> {
        let status = self.status().await.ok_or(NO_ROLE)?;
        if status.role == Role::Rw {
            return Ok(());
        }
        if !status.keeps_log || status.epoch == Epoch::NONE {
            return Err("it keeps no log, or has none yet".into());
        }
        if follows(&status) {
            return Err(UNKNOWN_RW.into());
        }
        if self.is_being_promoted(&status) {
            return Err(PROMOTED.into());
        }
        let received = (status.epoch, status.positions.received.unwrap_or_default());
        let members = self.coordinator.members().await.map_err(|error| format!("etcd: {error}"))?;
        let further = members.iter().filter(|member| is_further(member, received, self.node)).count();
        // One delay more: where the RW before has stood down for another node, that one is being told so now.
        tokio::time::sleep(RANK_DELAY * u32::try_from(further + 1).unwrap_or(u32::MAX)).await;
        let now = self.status().await.filter(|now| now.role == Role::Ro).ok_or(NO_ROLE)?;
        if self.is_being_promoted(&now) {
            return Err(PROMOTED.into());
        }
        // Without a lease it may have been for a moment only, as when its link was just made.
        if follows(&now) {
            return Err(UNKNOWN_RW.into());
        }
        match self.acquire(status.epoch.next()).await {
            Ok(()) => {}
            Err(NotAcquired::Held(holder)) => {
                self.turn_to(&holder).await;
                return Ok(());
            }
            Err(error @ NotAcquired::Etcd(_)) => return Err(error.to_string()),
        }
        info!("nobody holds `rw`: this node has taken it, and is to reign");
        match self.promote_itself(members).await {
            Ok(()) => Ok(()),
            Err(error) => {
                // Another stands further, or too few can be reached: whoever can do better may try.
                self.resign().await;
                // Its own try is nobody else's.
                self.pledged.lock().1 = Instant::now().checked_sub(HANDOVER_MAX).unwrap_or_else(Instant::now);
                tokio::time::sleep(RANK_DELAY).await;
                Err(format!("it cannot reign now: {error}"))
            }
        }
    }

    /// Whether somebody has just begun to have another node reign: that is given time to come true.
    fn is_being_promoted(&self, status: &NodeStatus) -> bool {
        if status.pledged <= status.epoch {
            return false;
        }
        let mut pledged = self.pledged.lock();
        if pledged.0 != status.pledged {
            *pledged = (status.pledged, Instant::now());
        }
        pledged.1.elapsed() < HANDOVER_MAX
    }

    async fn promote_itself(&self, members: Vec<Member>) -> Result<(), PromotionError> {
        // This node among them, in case that its certificate is only for the address that others go by.
        let members = members.into_iter().map(|member| member.address);
        let options = Options {
            nodes: [self.near.clone()].into_iter().chain(members).collect(),
            identity: self.identity.clone(),
            deadline: OWN_MAX,
            read_from: ReadFrom::Named,
            forward_to_rw: false,
        };
        let client = Client::of(options);
        let after = match self.reign.lock().as_ref().map(|reign| reign.previous()) {
            Some(Previous::Epoch(epoch)) => epoch,
            _ => Epoch::NONE,
        };
        let to = Some(self.address.clone());
        let promotion = Promotion { to, rw_is_fenced: true, after, ..Promotion::default() };
        client.promote(&promotion).await.map(drop)
    }
}

/// Whether an RW gives this RO leases: one that etcd knew stops that when it loses `rw`.
fn follows(status: &NodeStatus) -> bool {
    status.upstream.as_ref().is_some_and(|rw| rw.connected && rw.lease_ms > 0)
}

/// Whether a member stands further than this node, or as far and comes first.
fn is_further(member: &Member, (epoch, lsn): (Epoch, Lsn), own: Uuid) -> bool {
    member.node != own && (member.epoch, member.received, own) > (epoch, lsn, member.node)
}

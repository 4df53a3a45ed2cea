//! This node's use of etcd: the leader key, which chooses and fences the RW.

mod arbiter;
mod drill;
mod leader_key;
mod membership;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
pub(crate) use headwater_coordination::Affiliation;
use headwater_coordination::{
    Coordinator, DEFAULT_TTL, Error, Holder, Holding, Leadership, Member, NotAcquired, Security,
};
use headwater_failover::NodeRole;
use headwater_failover::election::{self, Fault, Position};
use headwater_node::{Current, Host, Stop};
use headwater_protocol::Epoch;
use headwater_protocol::election::EtcdMembers;
use headwater_protocol::status::{ElectionFloor, HealthStatus};
use headwater_rw_node::{HeldLease, LeaderLease};
use headwater_wal::DataDir;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};
use uuid::Uuid;

use self::arbiter::KeyArbiter;
use self::drill::DrillGuard;
use self::leader_key::{Claim, LeaderKey};
use self::membership::KnownMembers;
use crate::config::{Config, ETCD_TTL};
use crate::election::{Failover, RETRY, Standby};
use crate::last_reason::LastReason;
use crate::peers::Peers;

const _: () = assert!(ETCD_TTL.as_nanos() == DEFAULT_TTL.as_nanos());

/// This node's connection to etcd, across its roles.
pub(crate) struct Coordination {
    coordinator: Coordinator,
    key: Arc<LeaderKey>,
    drill_guard: Arc<DrillGuard>,
    /// The advertised address.
    address: String,
    current: Current,
    peers: Peers,
    has_election_timeout: bool,
    /// On the RW: the latest count of etcd's own members.
    etcd_members: Mutex<Option<EtcdMembers>>,
    /// The latest epoch that this node has given up because of its disk (F16).
    abandoned: watch::Sender<Epoch>,
}

impl Coordination {
    /// `None` if etcd is not configured.
    pub(crate) fn of(
        config: &Config,
        host: &Host,
        dir: Option<&Arc<DataDir>>,
        may_be_in_drill: bool,
    ) -> Result<Option<Arc<Coordination>>, Error> {
        let endpoints: Vec<String> = config.etcd_endpoints().map(str::to_owned).collect();
        if endpoints.is_empty() {
            return Ok(None);
        }
        let connect =
            Coordinator::connect_with(&endpoints, &config.common.cluster, config.etcd_ttl, security(config));
        let members = KnownMembers { dir: dir.cloned() };
        let mut coordinator = host.control().block_on(connect)?.with_membership(Arc::new(members));
        if config.elections().is_some() {
            coordinator = coordinator.allow_unfenced_preemption();
        }
        coordinator.set_affiliation(Affiliation::Joining);
        let node = dir.map_or_else(Uuid::new_v4, |dir| dir.node());
        let drill_guard = Arc::new(DrillGuard::new(coordinator.clone(), host, may_be_in_drill));
        Ok(Some(Arc::new(Coordination {
            key: Arc::new(LeaderKey::new(coordinator.clone(), host, node)),
            coordinator,
            drill_guard,
            address: host.address.clone(),
            current: host.current.clone(),
            peers: Peers::of(host),
            has_election_timeout: config.elections().is_some(),
            etcd_members: Mutex::default(),
            abandoned: watch::Sender::default(),
        })))
    }

    /// Sets the cluster that this node belongs to, which determines the etcd keys that it uses.
    pub(crate) fn set_affiliation(&self, affiliation: Affiliation) {
        self.coordinator.set_affiliation(affiliation);
    }

    /// Waits until this node holds the leader key for `epoch`. Returns false if it is superseded or stopped.
    /// `followed` is the last epoch of its log.
    pub(crate) async fn may_start_epoch(&self, followed: Epoch, epoch: Epoch, stop: &Stop) -> bool {
        if !self.drill_guard.allows_etcd().await {
            return false;
        }
        let started = Instant::now();
        let mut reason = LastReason::default();
        let held = self.key.held();
        while !stop.is_stopped() && held.as_ref().is_none_or(|lease| lease.holds()) {
            match self.claim(followed, epoch, started.elapsed()).await {
                Ok(Claim::Granted) => return true,
                Ok(Claim::Superseded) => {
                    info!(%epoch, "epoch superseded in etcd");
                    return false;
                }
                Err(NotAcquired::Held(holder))
                    if !election::awaits_handover(&self.address, &holder.address, started.elapsed()) =>
                {
                    info!(rw = holder.name, epoch = %holder.epoch, "another node keeps the etcd leader lease");
                    return false;
                }
                Err(why) if reason.changes_to(&why) => info!(%why, "waiting for the etcd leader lease"),
                Err(_) => {}
            }
            tokio::time::sleep(RETRY).await;
        }
        false
    }

    /// The leader lease, and since when no earlier holder has served; `None` if this node does not hold it.
    pub(crate) fn leader_lease(self: &Arc<Self>) -> Option<(LeaderLease, Instant)> {
        let (lease, since) = self.key.held_since()?;
        Some((LeaderLease::new(held_lease(lease), self.clone()), since))
    }

    /// Releases the leader key, so that another node can take it at once.
    pub(crate) async fn resign(&self) {
        self.key.release().await;
    }

    /// Releases the leader key once one of `members` is a promotion's candidate.
    pub(crate) async fn resign_for_candidate(self: Arc<Self>, members: Vec<String>) {
        while self.peers.views(&members).await.iter().all(|member| member.role != NodeRole::Candidate) {
            tokio::time::sleep(RETRY / 10).await;
        }
        self.resign().await;
    }

    /// Releases the key for good, so that the RW of `epoch` steps down.
    pub(crate) async fn abandon(&self, epoch: Epoch) {
        self.abandoned.send_replace(epoch);
        self.resign().await;
    }

    /// Runs the election loop of an RO: follows the leader key's holder, and campaigns when it has failed.
    pub(crate) async fn stand_by(&self, failover: &Failover) {
        while !self.drill_guard.allows_etcd().await {
            tokio::time::sleep(self.coordinator.ttl()).await;
        }
        Standby::new(failover, KeyArbiter::new(self).await).run().await;
    }

    /// The positions that the live nodes have published; `None` if etcd is unavailable.
    pub(crate) async fn published(&self) -> Option<Vec<Position>> {
        Some(positions(&self.coordinator.members().await.ok()?))
    }

    /// Adds the state of etcd to a status.
    pub(crate) fn report(&self, health: &mut HealthStatus) {
        health.etcd_error = self.drill_guard.refusal().or_else(|| self.coordinator.failure());
        health.etcd_members.clone_from(&self.etcd_members.lock());
    }

    /// Keeps the count of etcd's members current, whenever this node is the RW.
    pub(crate) async fn count_members(&self) {
        loop {
            tokio::time::sleep(self.coordinator.ttl() / 5).await;
            if !self.peers.own().await.is_some_and(|own| own.role == NodeRole::Rw) {
                *self.etcd_members.lock() = None;
                continue;
            }
            let known = self.etcd_members.lock().as_ref().map(|members| members.total);
            let counted = self.coordinator.count_etcd_members(known).await;
            *self.etcd_members.lock() = counted;
        }
    }

    /// Takes the leader key for `epoch`. May preempt the RW of the `followed` epoch, depending on the time `waited`.
    async fn claim(&self, followed: Epoch, epoch: Epoch, waited: Duration) -> Result<Claim, NotAcquired> {
        match self.key.claim(epoch, None).await {
            Err(NotAcquired::Held(holder))
                if election::promoted_may_preempt(followed, holder.epoch, waited) =>
            {
                let holding = self.holding_of(&holder).await?;
                log_preemption(&holder, Fault::Superseded);
                self.key.claim(epoch, holding).await
            }
            result => result,
        }
    }

    /// Reads the leader key for a conditional preemption of `holder`; `None` if `holder` no longer has it.
    async fn holding_of(&self, holder: &Holder) -> Result<Option<Holding>, Error> {
        Ok(self.coordinator.holding().await?.filter(|holding| holding.holder() == holder))
    }
}

fn log_preemption(holder: &Holder, fault: Fault) {
    warn!(rw = holder.name, epoch = %holder.epoch, why = %fault, "preempting the holder of the leader key");
}

impl headwater_rw_node::LeaderKey for Coordination {
    fn ttl(&self) -> Duration {
        self.coordinator.ttl()
    }

    fn reacquire(&self, epoch: Epoch) -> BoxFuture<'_, Option<HeldLease>> {
        let reacquired = async move {
            loop {
                match self.key.reclaim(epoch).await {
                    Ok(Claim::Granted) => {
                        if let Some(lease) = self.key.held() {
                            return Some(held_lease(lease));
                        }
                    }
                    Ok(Claim::Superseded) => {
                        info!(%epoch, "epoch superseded in etcd");
                        return None;
                    }
                    Err(NotAcquired::Held(holder)) if holder.address != self.address => {
                        info!(rw = holder.name, epoch = %holder.epoch, "another node keeps the etcd leader lease");
                        return None;
                    }
                    // Retry: etcd is unavailable, or this node's previous lease has not expired there yet.
                    Err(_) => {}
                }
                tokio::time::sleep(RETRY).await;
            }
        };
        let mut abandoned = self.abandoned.subscribe();
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = abandoned.wait_for(|abandoned| *abandoned >= epoch) => None,
                held = reacquired => held,
            }
        })
    }

    fn set_floor(&self, floor: ElectionFloor) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(lease) = self.key.held() else { return false };
            lease.set_floor(floor).await.is_ok()
        })
    }

    fn release(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.resign())
    }
}

/// Validates the etcd settings and their files. Sends no request.
pub(crate) async fn check_etcd(config: &Config) -> Result<(), Error> {
    let endpoints = Vec::from_iter(config.etcd_endpoints().map(str::to_owned));
    if !endpoints.is_empty() {
        Coordinator::connect_with(&endpoints, &config.common.cluster, config.etcd_ttl, security(config))
            .await?;
    }
    Ok(())
}

fn security(config: &Config) -> Security {
    Security {
        user: config.etcd_user.clone(),
        password_file: config.etcd_password_file.clone(),
        ca: config.etcd_tls_ca.clone(),
        cert: config.etcd_tls_cert.clone(),
        key: config.etcd_tls_key.clone(),
    }
}

/// The replication positions that `members` have published.
fn positions(members: &[Member]) -> Vec<Position> {
    members.iter().map(|member| Position::new(member.node, member.epoch, member.received)).collect()
}

fn held_lease(lease: Arc<Leadership>) -> HeldLease {
    let checked = lease.clone();
    HeldLease { holds: Arc::new(move || checked.holds()), lost: Box::pin(async move { lease.lost().await }) }
}

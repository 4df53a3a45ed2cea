//! The etcd leader lease: proves that no other node can be the RW (E3).
//!
//! During an etcd outage the confirmation of every member replaces the lease: see [`headwater_failover::leader_lease`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use headwater_failover::leader_lease::{confirmed_at, is_confirmed, step_down_in};
use headwater_node::lease_clock_us;
use headwater_protocol::replication::{Member, Welcome};
use headwater_protocol::status::ElectionFloor;
use headwater_protocol::{CommitMode, Epoch, Lsn};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use uuid::Uuid;

use crate::membership::members::Members;
use crate::replication::replicas::Replicas;
use crate::write::condition::position_word;

/// One etcd leader lease, as the RW checks it.
pub struct HeldLease {
    /// Checked before each response that only the RW may give.
    pub holds: LeaseCheck,
    /// Completes when the lease is lost.
    pub lost: BoxFuture<'static, ()>,
}

/// Returns whether the etcd leader lease is valid now, so that no other node can be the RW.
pub type LeaseCheck = Arc<dyn Fn() -> bool + Send + Sync>;

/// The etcd leader key, as the RW changes it.
pub trait LeaderKey: Send + Sync {
    /// The duration of a leader lease.
    fn ttl(&self) -> Duration;

    /// Takes the key again for the running `epoch`, however long etcd is unavailable. `None` if another node holds the
    /// key or has recorded a later epoch, or if this node has resigned (F16).
    fn reacquire(&self, epoch: Epoch) -> BoxFuture<'_, Option<HeldLease>>;

    /// Releases the key. The RW acknowledges nothing more.
    fn release(&self) -> BoxFuture<'_, ()>;

    /// Records the position that the next RW needs (F22). Returns whether that has succeeded.
    fn set_floor(&self, _floor: ElectionFloor) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}

/// The leader lease with which an epoch starts.
pub struct LeaderLease {
    pub(crate) held: HeldLease,
    pub(crate) key: Option<Arc<dyn LeaderKey>>,
}

impl LeaderLease {
    /// `held` is the current lease on `key`.
    pub fn new(held: HeldLease, key: Arc<dyn LeaderKey>) -> LeaderLease {
        LeaderLease { held, key: Some(key) }
    }
}

/// Decides whether this node is the only RW of a cluster that uses etcd.
pub(crate) struct Fence {
    holds: ArcSwap<LeaseCheck>,
    key: Option<Arc<dyn LeaderKey>>,
    replicas: Arc<Replicas>,
    members: Arc<Members>,
    epoch: Epoch,
    /// The default commit mode.
    mode: CommitMode,
    /// The end of the recovered log, which a member needs to confirm this RW.
    recovered: Lsn,
    node: Uuid,
    address: String,
    lease: Duration,
    /// The latest lease-clock time that every member has confirmed; 0 if none. It remains valid when a member detaches
    /// or joins, because that member can promise a new epoch only after this time.
    confirmed_us: AtomicU64,
}

impl Fence {
    /// Also returns a future that completes when the RW must step down.
    pub(crate) fn new(
        LeaderLease { held, key }: LeaderLease,
        replicas: &Arc<Replicas>,
        recovered: Lsn,
        members: &Arc<Members>,
        own: &Welcome,
    ) -> (Arc<Fence>, BoxFuture<'static, ()>) {
        let fence = Arc::new(Fence {
            holds: ArcSwap::from_pointee(held.holds),
            key,
            replicas: replicas.clone(),
            members: members.clone(),
            epoch: own.history.epoch(),
            mode: own.commit,
            recovered,
            node: own.node,
            address: own.address.clone(),
            lease: own.lease(),
            confirmed_us: AtomicU64::new(0),
        });
        (fence.clone(), fence.ride_out_outages(held.lost).boxed())
    }

    /// Whether no other node can be the RW now.
    pub(crate) fn holds(&self) -> bool {
        self.holds.load()() || self.is_confirmed()
    }

    /// Whether this node has the leader lease itself, as it must to start an epoch.
    pub(crate) fn has_key(&self) -> bool {
        self.holds.load()()
    }

    /// The time from which an RO's epoch lease may run; 0 if none. `now_us` was read before this call.
    pub(crate) fn as_of_us(&self, now_us: u64) -> u64 {
        if self.holds.load()() { now_us } else { self.confirmed_at().map_or(0, |at| at.as_micros() as u64) }
    }

    fn is_confirmed(&self) -> bool {
        let now = now();
        is_confirmed(instant(self.confirmed_us.load(Ordering::Acquire)), now, self.lease)
            || is_confirmed(self.confirmed_at(), now, self.lease)
    }

    fn confirmed_at(&self) -> Option<Duration> {
        self.key.as_ref()?;
        let word = position_word(self.mode)?;
        let confirmation =
            |member: &Member| instant(self.replicas.echo_us(member.node, word, self.recovered));
        let confirmations =
            Vec::from_iter(self.members.list().others(self.node, &self.address).map(confirmation));
        let at = confirmed_at(self.mode.replicas().into(), &confirmations);
        let at_us = at.map_or(0, |at| at.min(now()).as_micros() as u64);
        instant(self.confirmed_us.fetch_max(at_us, Ordering::AcqRel).max(at_us))
    }

    /// Replaces each lost lease, for as long as the members confirm this RW.
    async fn ride_out_outages(self: Arc<Self>, mut lost: BoxFuture<'static, ()>) {
        loop {
            let Some(key) = &self.key else { return lost.await };
            // Samples the confirmations, so that the last one is known even if its RO is detached when the lease ends.
            while timeout(key.ttl() / 8, &mut lost).await.is_err() {
                self.confirmed_at();
            }
            let remaining = || step_down_in(self.confirmed_at(), now(), self.lease, key.ttl());
            let unconfirmed = async {
                while !remaining().is_zero() {
                    sleep(remaining()).await;
                }
            };
            let reacquired = async {
                warn!("etcd leader lease lost; serving while every member confirms this RW");
                let held = key.reacquire(self.epoch).await?;
                // The key alone is not enough: an etcd that lost its data cannot tell whether there was another RW.
                while !self.is_confirmed() {
                    sleep(self.lease / 4).await;
                }
                Some(held)
            };
            let held = tokio::select! {
                biased;
                () = unconfirmed => None,
                held = reacquired => held,
            };
            let Some(held) = held else { return };
            info!("etcd leader lease restored");
            self.holds.store(Arc::new(held.holds));
            lost = held.lost;
        }
    }
}

fn now() -> Duration {
    Duration::from_micros(lease_clock_us())
}

fn instant(clock_us: u64) -> Option<Duration> {
    (clock_us > 0).then(|| Duration::from_micros(clock_us))
}

#[cfg(test)]
mod tests;

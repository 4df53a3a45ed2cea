//! This node's ownership of the etcd leader key.

use std::sync::Arc;
use std::time::Instant;

use headwater_client::PromotionError;
use headwater_coordination::{Affiliation, Coordinator, Error, Holder, Holding, Leadership, NotAcquired};
use headwater_failover::{NodeView, election};
use headwater_node::Host;
use headwater_protocol::Epoch;
use parking_lot::Mutex;
use tracing::warn;
use uuid::Uuid;

/// Whether etcd lets this node serve an epoch.
pub(super) enum Claim {
    Granted,
    Superseded,
}

pub(super) struct LeaderKey {
    coordinator: Coordinator,
    id: Mutex<Uuid>,
    name: String,
    address: String,
    lease: Mutex<Option<(Arc<Leadership>, Instant)>>,
    changing: Arc<tokio::sync::Mutex<()>>,
}

impl LeaderKey {
    pub(super) fn new(coordinator: Coordinator, host: &Host, id: Uuid) -> LeaderKey {
        LeaderKey {
            coordinator,
            id: Mutex::new(id),
            name: host.common.name.clone(),
            address: host.address.clone(),
            lease: Mutex::default(),
            changing: Arc::default(),
        }
    }

    /// Updates the node id, which can change at run time (F3), and the cluster id, which an empty node learns late.
    pub(super) fn observe(&self, own: &NodeView) {
        *self.id.lock() = own.id;
        if let Some(cluster) = own.cluster_id {
            self.coordinator.set_affiliation(Affiliation::Member(cluster));
        }
    }

    /// The lease, unless it has ended.
    pub(super) fn held(&self) -> Option<Arc<Leadership>> {
        self.held_since().map(|(lease, _)| lease)
    }

    /// The lease, and since when no earlier holder has served.
    pub(super) fn held_since(&self) -> Option<(Arc<Leadership>, Instant)> {
        self.lease.lock().clone().filter(|(lease, _)| lease.holds())
    }

    /// Takes the key in order to start `epoch`, and records that epoch: the next election may reach no node that knows
    /// it.
    pub(super) async fn claim(
        self: &Arc<Self>,
        epoch: Epoch,
        preempt: Option<Holding>,
    ) -> Result<Claim, NotAcquired> {
        self.claim_with(epoch, self.acquire(epoch, preempt)).await
    }

    /// Takes the key again for the running `epoch`.
    pub(super) async fn reclaim(self: &Arc<Self>, epoch: Epoch) -> Result<Claim, NotAcquired> {
        // `epoch` has started, so if etcd has no record of it, `take` must wait out a lease that etcd may have lost.
        self.claim_with(epoch, self.take(epoch, epoch.next(), None)).await
    }

    async fn claim_with(
        self: &Arc<Self>,
        epoch: Epoch,
        acquire: impl Future<Output = Result<Arc<Leadership>, NotAcquired>>,
    ) -> Result<Claim, NotAcquired> {
        let id = *self.id.lock();
        let may_serve =
            |last: Option<&Holder>| election::may_serve(id, epoch, last.map(|last| (last.node, last.epoch)));
        // Check before acquiring too: a superseded RW must not overwrite etcd's record of the last holder.
        if self.held().is_none() && !may_serve(self.coordinator.last().await?.as_ref()) {
            return Ok(Claim::Superseded);
        }
        let lease = acquire.await?;
        if !may_serve(lease.predecessor()) {
            self.release().await;
            return Ok(Claim::Superseded);
        }
        lease.set_epoch(epoch).await?;
        Ok(Claim::Granted)
    }

    /// Takes the key if it is vacant or still matches `preempt`. Does nothing if this node holds it. Returns once no
    /// earlier holder can be serving.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        epoch: Epoch,
        preempt: Option<Holding>,
    ) -> Result<Arc<Leadership>, NotAcquired> {
        self.take(epoch, epoch, preempt).await
    }

    /// Takes the key for `epoch`. `next` is the first epoch that this node has not seen start.
    async fn take(
        self: &Arc<Self>,
        epoch: Epoch,
        next: Epoch,
        preempt: Option<Holding>,
    ) -> Result<Arc<Leadership>, NotAcquired> {
        let key = self.clone();
        let acquire = async move {
            if let Some(lease) = key.held() {
                return Ok(lease);
            }
            let holder = key.holder(epoch);
            let lease = Arc::new(match &preempt {
                Some(holding) => key.coordinator.replace(holding, holder).await?,
                None => key.coordinator.acquire(holder).await?,
            });
            if election::must_outwait_lost_lease(next, lease.predecessor().map(|last| last.epoch)) {
                warn!("etcd has no record of this cluster; waiting one TTL");
                tokio::time::sleep(key.coordinator.ttl()).await;
            }
            *key.lease.lock() = Some((lease.clone(), Instant::now()));
            if lease.holds() { Ok(lease) } else { Err(Error::Over.into()) }
        };
        self.change(acquire).await.ok_or(Error::Over)?
    }

    /// Takes the key if it still matches `holding`, and runs `promote` at once. If that succeeds, a quorum has fenced the
    /// preempted holder, and its lease no longer matters (F25).
    ///
    /// Until that holder is fenced in one of the two ways, the key is neither [held](LeaderKey::held) nor released. So no
    /// other promotion, which may be a forced one, can rely on it.
    pub(super) async fn preempt_by_quorum<F>(
        self: &Arc<Self>,
        epoch: Epoch,
        holding: Holding,
        promote: impl FnOnce(&Leadership) -> F + Send + 'static,
    ) -> Result<Result<(), PromotionError>, NotAcquired>
    where
        F: Future<Output = Result<(), PromotionError>> + Send,
    {
        let key = self.clone();
        let preempt = async move {
            let (lease, fencing) = key.coordinator.replace_unfenced(&holding, key.holder(epoch)).await?;
            // The key may have changed hands twice, or etcd may have lost its data, since `holding` was read.
            if lease.predecessor() != Some(holding.holder()) {
                // Once dropped, the lease takes a TTL to expire, which outlasts any that etcd has lost.
                return Err(Error::Over.into());
            }
            let promoted = promote(&lease).await;
            if promoted.is_err() {
                fencing.wait(&key.coordinator, &lease).await;
            }
            *key.lease.lock() = Some((Arc::new(lease), Instant::now()));
            Ok(promoted)
        };
        self.change(preempt).await.ok_or(Error::Over)?
    }

    fn holder(&self, epoch: Epoch) -> Holder {
        Holder { node: *self.id.lock(), name: self.name.clone(), address: self.address.clone(), epoch }
    }

    /// Deletes the key if this node has it.
    pub(super) async fn release(self: &Arc<Self>) {
        let key = self.clone();
        let release = async move {
            let lease = key.lease.lock().take();
            if let Some((lease, _)) = lease
                && let Err(error) = lease.resign().await
            {
                warn!(%error, "cannot release the etcd leader lease; leaving it to expire");
            }
        };
        self.change(release).await;
    }

    /// Runs changes one at a time and to completion. The end of a role cancels its caller, and a half-made change
    /// would block the key for a TTL. `None` if the runtime shuts down.
    async fn change<T: Send + 'static>(&self, change: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let guard = self.changing.clone().lock_owned().await;
        let task = tokio::spawn(async move {
            let _guard = guard;
            change.await
        });
        task.await.ok()
    }
}

//! This node's ownership of the etcd leader key.

use std::sync::Arc;

use headwater_coordination::{Coordinator, Error, Holder, NotAcquired, Reign};
use headwater_failover::election;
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
    lease: Mutex<Option<Arc<Reign>>>,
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

    /// A node's id can change while it runs (F3).
    pub(super) fn set_id(&self, id: Uuid) {
        *self.id.lock() = id;
    }

    /// The lease, unless it has ended.
    pub(super) fn held(&self) -> Option<Arc<Reign>> {
        self.lease.lock().clone().filter(|lease| lease.holds())
    }

    /// Takes the key in order to serve `epoch`, and records that epoch: the next election may reach no node that knows it.
    pub(super) async fn claim(self: &Arc<Self>, epoch: Epoch) -> Result<Claim, NotAcquired> {
        let id = *self.id.lock();
        let may_serve =
            |last: Option<&Holder>| election::may_serve(id, epoch, last.map(|last| (last.node, last.epoch)));
        // Checked first as well, because acquiring makes this node the last holder.
        if self.held().is_none() && !may_serve(self.coordinator.last().await?.as_ref()) {
            return Ok(Claim::Superseded);
        }
        let lease = self.acquire(epoch).await?;
        if !may_serve(lease.predecessor()) {
            self.release().await;
            return Ok(Claim::Superseded);
        }
        lease.set_epoch(epoch).await?;
        Ok(Claim::Granted)
    }

    /// Takes the key unless this node has it. Returns once no earlier holder can be serving.
    pub(super) async fn acquire(self: &Arc<Self>, epoch: Epoch) -> Result<Arc<Reign>, NotAcquired> {
        let key = self.clone();
        let acquire = async move {
            if let Some(lease) = key.held() {
                return Ok(lease);
            }
            let holder =
                Holder { node: *key.id.lock(), name: key.name.clone(), address: key.address.clone(), epoch };
            let lease = Arc::new(key.coordinator.acquire(holder).await?);
            if election::must_outwait_lost_lease(epoch, lease.predecessor().map(|last| last.epoch)) {
                warn!("etcd has no record of this cluster; waiting one TTL");
                tokio::time::sleep(key.coordinator.ttl()).await;
            }
            *key.lease.lock() = Some(lease.clone());
            if lease.holds() { Ok(lease) } else { Err(Error::Over.into()) }
        };
        self.change(acquire).await.ok_or(Error::Over)?
    }

    /// Deletes the key if this node has it.
    pub(super) async fn release(self: &Arc<Self>) {
        let key = self.clone();
        let release = async move {
            let lease = key.lease.lock().take();
            if let Some(lease) = lease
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

//! Taking the leader key from its holder.
//!
//! A holder learns of its preemption only at its next renewal. It then stops, and revokes its lease. So a preemption is
//! complete when that lease no longer exists, or a TTL has passed. Until the new holder records an epoch, its key lists
//! the leases that it waits for, so that a node which preempts it in turn waits for them too.

use etcd_client::{Client, KeyValue};
use tokio::time::{sleep, timeout};

use crate::record::{Tagged, from_kv};
use crate::{Boottime, Coordinator, Error, Holder, Leadership, NotAcquired};

/// A placeholder for an unknown lease that etcd may have lost with its data. Waiting for it takes a full TTL.
pub(crate) const LOST_LEASE: i64 = 0;

/// One acquisition of the leader key. A node that acquires the key again has another holding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holding {
    holder: Holder,
    pub(crate) lease: i64,
    /// The leases under which a node may still serve.
    pub(crate) unfenced: Vec<i64>,
}

impl Holding {
    fn of(kv: &KeyValue) -> Result<Holding, Error> {
        let Tagged { value: holder, mut unfenced, .. } = from_kv(kv)?;
        unfenced.push(kv.lease());
        Ok(Holding { holder, lease: kv.lease(), unfenced })
    }

    /// The node that acquired the key.
    pub fn holder(&self) -> &Holder {
        &self.holder
    }

    /// Declares that the holder's process has ended, so that [`Coordinator::replace`] does not wait for it.
    ///
    /// The caller must have seen that *after* it read this holding, which could otherwise be a restarted process's.
    pub fn ended(mut self) -> Holding {
        self.unfenced.retain(|&lease| lease != self.lease);
        self
    }

    /// Whether preempting it waits for its holder, and for no earlier one.
    pub fn awaits_only_holder(&self) -> bool {
        self.unfenced == [self.lease]
    }
}

/// The leases under which a node may still serve, after the key was taken with the lease `own`.
#[must_use]
pub struct Fencing {
    pub(crate) preempted: Vec<i64>,
    pub(crate) own: i64,
}

impl Fencing {
    /// Returns when no node can serve under those leases, or when `acquired` has ended.
    pub async fn wait(self, coordinator: &Coordinator, acquired: &Leadership) {
        coordinator.await_fencing(&self.preempted, self.own, acquired).await;
    }
}

impl Coordinator {
    /// The current holding; `None` if the key is vacant.
    pub async fn holding(&self) -> Result<Option<Holding>, Error> {
        self.snapshot().await?.leader_keys().next().map(Holding::of).transpose()
    }

    /// Returns when no node can serve under the `preempted` leases, or when `acquired`, with the lease `own`, has ended.
    pub(crate) async fn await_fencing(&self, preempted: &[i64], own: i64, acquired: &Leadership) {
        let poll = self.etcd.renewal_interval() / 5;
        let revoked = async {
            while preempted.contains(&LOST_LEASE) || !self.are_revoked(preempted, own).await.unwrap_or(false)
            {
                sleep(poll).await;
            }
        };
        if preempted.is_empty() || timeout(self.ttl, revoked).await.is_ok() {
            return;
        }
        // If etcd lost its data during the wait, the preempted holder may have restored its key and kept serving. A
        // successful renewal that was sent after the wait proves that this node has the key instead.
        let renewed = self.etcd.valid_until(Boottime::now());
        while acquired.holds() && acquired.valid_until() < renewed {
            sleep(poll).await;
        }
    }

    async fn are_revoked(&self, preempted: &[i64], own: i64) -> Result<bool, Error> {
        let exists = |lease| {
            self.etcd.call(move |client: Client| async move {
                Ok(client.lease_client().time_to_live(lease, None).await?.granted_ttl() > 0)
            })
        };
        for &lease in preempted {
            if exists(lease).await? {
                return Ok(false);
            }
        }
        // An etcd that has lost its data knows no lease at all. Absence proves revocation only if `own` still exists.
        exists(own).await
    }

    /// Prepares it for being preempted by [`Coordinator::replace_unfenced`]. Its successor may then have served while its lease was
    /// valid, so a missing key ends that lease instead of being restored.
    pub fn allow_unfenced_preemption(self) -> Coordinator {
        Coordinator { restores_key: false, ..self }
    }

    /// Like [`Coordinator::replace`], but returns at once. The caller must not act on the lease or release it until the
    /// [`Fencing`] is complete, or it has fenced the holder by other means.
    pub async fn replace_unfenced(
        &self,
        holding: &Holding,
        candidate: Holder,
    ) -> Result<(Leadership, Fencing), NotAcquired> {
        self.take_unfenced(candidate, Some(holding)).await
    }
}

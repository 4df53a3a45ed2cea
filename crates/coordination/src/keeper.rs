//! The task that renews the leader lease.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, Compare, CompareOp, Txn, TxnOp};
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_protocol::Epoch;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::clock::Validity;
use crate::eviction::LOST_LEASE;
use crate::record::{Keys, from_kv};
use crate::scope::Snapshot;
use crate::{Boottime, Coordinator, Error, Holder};

/// A command of the lease's owner, and where its result goes.
pub(crate) enum Order {
    SetEpoch(Epoch, oneshot::Sender<Result<(), Error>>),
    Resign(oneshot::Sender<Result<(), Error>>),
}

/// What a holder writes to etcd.
#[derive(Clone)]
pub(crate) struct Tenure {
    pub(crate) holder: Holder,
    /// The epoch in `reign` never falls below this.
    pub(crate) epoch_min: Epoch,
    pub(crate) lease: i64,
    pub(crate) keys: Keys,
    /// The leases of evicted holders that may still serve.
    pub(crate) unfenced: Vec<i64>,
}

/// Keeps `rw` for one holder.
pub(crate) struct Keeper {
    pub(crate) coordinator: Coordinator,
    pub(crate) tenure: Tenure,
    pub(crate) validity: Arc<Validity>,
    pub(crate) orders: mpsc::Receiver<Order>,
    /// Dropped when the lease has ended.
    pub(crate) over: Option<watch::Sender<()>>,
}

/// Ends the lease even if the task is aborted.
impl Drop for Keeper {
    fn drop(&mut self) {
        self.validity.end();
    }
}

/// The responses to one renewal.
struct Renewal {
    /// When the keep-alive was sent; `None` if etcd does not know the lease.
    sent: Option<Boottime>,
    snapshot: Snapshot,
}

/// The effect of a renewal.
enum Outcome {
    Renewed,
    /// etcd is about to delete the key.
    Expiring,
    /// The key was missing. The next renewal shows which node has created it.
    Restored {
        at_once: bool,
    },
    Taken(Holder),
}

/// Why the lease ends.
enum End {
    Lapsed,
    Taken(Holder),
    Resigned(oneshot::Sender<Result<(), Error>>),
    /// Its owner has dropped it.
    Dropped,
}

impl Keeper {
    pub(crate) async fn run(mut self) {
        let validity = self.validity.clone();
        let end = tokio::select! {
            // Abandons the pending requests.
            () = lapse(&validity) => End::Lapsed,
            end = self.keep() => end,
        };
        self.validity.end();
        self.over = None;
        match end {
            End::Lapsed => {
                warn!("etcd leader lease expired")
            }
            End::Taken(Holder { name, address, epoch, .. }) => {
                warn!(name, address, %epoch, "etcd leader lease taken by another node");
                // That node waits for this, or else for the lease to expire.
                let lease = self.tenure.lease;
                let revoke = move |client: Client| async move { client.lease_client().revoke(lease).await };
                let etcd = self.coordinator.etcd.clone();
                // In a task, because the owner may drop the keeper now.
                tokio::spawn(async move { etcd.call(revoke).await.map(drop) });
            }
            End::Resigned(answer) => {
                let deleted = self.delete().await;
                info!(at_once = deleted.is_ok(), "etcd leader lease released");
                let _ = answer.send(deleted);
            }
            End::Dropped => {}
        }
    }

    /// Renewals do not wait for each other: a member that forwarded one to a frozen leader never responds to it, but
    /// does respond to the next. Their timeouts bound the number that are pending.
    async fn keep(&mut self) -> End {
        let coordinator = &self.coordinator.clone();
        let (interval, mut backoff) =
            (coordinator.etcd.renewal_interval(), coordinator.etcd.renewal_backoff());
        let (mut renewals, mut writes) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut next = Instant::now() + interval;
        loop {
            tokio::select! {
                order = self.orders.recv(), if writes.is_empty() => match order {
                    Some(Order::SetEpoch(epoch, result)) => {
                        self.tenure.holder.epoch = epoch;
                        // The owner got the lease only after they had ended.
                        self.tenure.unfenced.clear();
                        self.tenure.epoch_min = self.tenure.epoch_min.max(epoch);
                        let tenure = self.tenure.clone();
                        writes.push(async move { result.send(write(coordinator, &tenure).await) });
                    }
                    Some(Order::Resign(result)) => return End::Resigned(result),
                    None => return End::Dropped,
                },
                // The caller may have left.
                Some(_) = writes.next() => {}
                () = tokio::time::sleep_until(next) => {
                    renewals.push(renew(coordinator, self.tenure.lease));
                    next = Instant::now() + interval;
                }
                Some(renewal) = renewals.next() => match self.apply(renewal).await {
                    Ok(Outcome::Renewed) => backoff.reset(),
                    Ok(Outcome::Taken(by)) => return End::Taken(by),
                    Ok(Outcome::Restored { at_once }) => {
                        renewals.clear();
                        next = Instant::now() + if at_once { Duration::ZERO } else { backoff.delay() };
                    }
                    // The endpoint logs that it is unavailable.
                    Ok(Outcome::Expiring) | Err(Error::Unavailable { .. }) => {
                        next = next.min(Instant::now() + backoff.delay());
                    }
                    Err(error) => warn!(%error, "cannot renew the etcd leader lease"),
                },
            }
        }
    }

    async fn apply(&mut self, renewal: Result<Renewal, Error>) -> Result<Outcome, Error> {
        let Renewal { sent, snapshot } = renewal?;
        if let Some(rw) = snapshot.leader_keys().find(|rw| rw.lease() != self.tenure.lease) {
            return Ok(Outcome::Taken(from_kv(rw)?));
        }
        let has_key = snapshot.leader_keys().next().is_some();
        match sent {
            Some(sent) if has_key => {
                // `lapse` notices a renewal that is too late.
                self.validity.renew(self.coordinator.etcd.valid_until(sent));
                Ok(Outcome::Renewed)
            }
            None if has_key => Ok(Outcome::Expiring),
            // The lease is still valid here, so etcd has lost the key.
            _ => {
                if sent.is_none() {
                    self.tenure.lease = self.coordinator.etcd.grant().await?.1;
                }
                self.tenure.keys = snapshot.keys_after_loss(&self.tenure.keys).clone();
                if !self.tenure.unfenced.is_empty() {
                    self.tenure.unfenced = vec![LOST_LEASE];
                }
                warn!("etcd lost the leader key; restoring it");
                // Whatever the result, the pending renewals are now out of date.
                let created = self.coordinator.create(&self.tenure, &snapshot).await;
                Ok(Outcome::Restored { at_once: created.is_ok() })
            }
        }
    }

    /// Deletes `rw` if it is still this holder's. Retries until the key would have expired.
    async fn delete(&self) -> Result<(), Error> {
        let mut backoff = self.coordinator.etcd.backoff();
        let until = Instant::now() + self.coordinator.ttl;
        loop {
            let delete = vec![TxnOp::delete(self.tenure.keys.rw.as_str(), None)];
            match if_own(&self.coordinator, &self.tenure, delete).await {
                Err(_) if Instant::now() < until => tokio::time::sleep(backoff.delay()).await,
                done => return done,
            }
        }
    }
}

/// Keeps the lease alive, and then reads the keys: only the read is linearizable.
async fn renew(coordinator: &Coordinator, lease: i64) -> Result<Renewal, Error> {
    let sent = coordinator.etcd.keep_alive(lease).await?;
    Ok(Renewal { sent, snapshot: coordinator.snapshot().await? })
}

/// Records the holder's epoch, if `rw` is still its own. Otherwise the next renewal notices.
async fn write(coordinator: &Coordinator, tenure: &Tenure) -> Result<(), Error> {
    if_own(coordinator, tenure, coordinator.puts(tenure)?).await
}

async fn if_own(coordinator: &Coordinator, tenure: &Tenure, operations: Vec<TxnOp>) -> Result<(), Error> {
    let own = Compare::lease(tenure.keys.rw.as_str(), CompareOp::Equal, tenure.lease);
    coordinator.etcd.txn(Txn::new().when([own]).and_then(operations)).await.map(drop)
}

/// Returns when the lease has expired.
async fn lapse(validity: &Validity) {
    while validity.holds() {
        tokio::time::sleep(validity.until().remaining()).await;
    }
}

use std::sync::Arc;

use etcd_client::{Client, Compare, CompareOp, Txn, TxnOp};
use headwater_protocol::Epoch;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::clock::Validity;
use crate::etcd::keep_alive;
use crate::record::from_kv;
use crate::{Boottime, Coordinator, Error, Holder};

/// What the owner of a reign wants done, and where the answer goes.
pub(crate) enum Order {
    SetEpoch(Epoch, oneshot::Sender<Result<(), Error>>),
    Resign(oneshot::Sender<Result<(), Error>>),
}

/// Keeps `rw` for one reign. Everything that concerns its lease and its value is done here, one after the other.
pub(crate) struct Keeper {
    pub(crate) coordinator: Coordinator,
    pub(crate) holder: Holder,
    pub(crate) epoch_min: Epoch,
    pub(crate) lease: i64,
    pub(crate) validity: Arc<Validity>,
    pub(crate) orders: mpsc::Receiver<Order>,
    /// Dropped, it says that the reign is over.
    pub(crate) over: Option<watch::Sender<()>>,
}

/// Also where the task is ended from outside.
impl Drop for Keeper {
    fn drop(&mut self) {
        self.validity.end();
    }
}

/// What a look at etcd says.
enum Beat {
    /// `rw` is kept.
    Kept,
    /// It is not known yet; ask again, at once or after a while.
    Again { at_once: bool },
    /// Somebody else has it.
    Taken(Holder),
}

/// Why it is kept no longer.
enum End {
    Lapsed,
    Taken(Holder),
    Resigned(oneshot::Sender<Result<(), Error>>),
    /// Nobody wants it any more.
    Dropped,
}

impl Keeper {
    pub(crate) async fn run(mut self) {
        let validity = self.validity.clone();
        let end = tokio::select! {
            // Whatever is under way with etcd is left.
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
            }
            End::Resigned(answer) => {
                let deleted = self.delete().await;
                info!(at_once = deleted.is_ok(), "etcd leader lease released");
                let _ = answer.send(deleted);
            }
            End::Dropped => {}
        }
    }

    async fn keep(&mut self) -> End {
        let mut backoff = self.coordinator.etcd.renewal_backoff();
        let mut next = Instant::now() + self.coordinator.etcd.renewal_interval();
        loop {
            tokio::select! {
                order = self.orders.recv() => match order {
                    Some(Order::SetEpoch(epoch, answer)) => {
                        self.holder.epoch = epoch;
                        // Whoever asked may have left.
                        let _ = answer.send(self.write().await);
                        continue;
                    }
                    Some(Order::Resign(answer)) => return End::Resigned(answer),
                    None => return End::Dropped,
                },
                () = tokio::time::sleep_until(next) => {}
            }
            let began = Instant::now();
            next = match self.beat().await {
                Ok(Beat::Kept) => {
                    backoff.reset();
                    began + self.coordinator.etcd.renewal_interval()
                }
                Ok(Beat::Taken(by)) => return End::Taken(by),
                Ok(Beat::Again { at_once: true }) => began,
                // That etcd does not answer is said where it is asked.
                Ok(Beat::Again { at_once: false }) | Err(Error::Unavailable { .. }) => {
                    Instant::now() + backoff.delay()
                }
                Err(error) => {
                    warn!(%error, "cannot renew the etcd leader lease");
                    Instant::now() + backoff.delay()
                }
            };
        }
    }

    /// Keeps the lease alive, and then sees that `rw` is still there under it: etcd's members do not agree on the first before
    /// they answer, but they do on the second.
    async fn beat(&mut self) -> Result<Beat, Error> {
        let (lease, key) = (self.lease, self.coordinator.keys.rw.as_str());
        let ask = |client: Client| async move {
            let sent = Boottime::now();
            let alive = keep_alive(&client, lease).await?;
            let rw = client.kv_client().get(key, None).await?.take_kvs().pop();
            Ok((sent, alive, rw))
        };
        let (sent, alive, rw) = self.coordinator.etcd.call(ask).await?;
        match rw {
            Some(rw) if rw.lease() != lease => Ok(Beat::Taken(from_kv(&rw)?)),
            Some(_) if alive => {
                // If it is too late, `lapse` says so.
                self.validity.renew(self.coordinator.etcd.valid_until(sent));
                Ok(Beat::Kept)
            }
            // etcd is about to delete it.
            Some(_) => Ok(Beat::Again { at_once: false }),
            None => {
                self.put_back(alive).await?;
                Ok(Beat::Again { at_once: true })
            }
        }
    }

    /// `rw` is gone, although nobody can have it yet: etcd has lost it. What comes of this is seen at the next beat, whoever
    /// was first.
    async fn put_back(&mut self, alive: bool) -> Result<(), Error> {
        if !alive {
            let seconds = self.coordinator.etcd.lease_seconds();
            let grant = |client: Client| async move { client.lease_client().grant(seconds, None).await };
            self.lease = self.coordinator.etcd.call(grant).await?.id();
        }
        warn!("etcd lost the leader key; restoring it");
        self.coordinator.create(&self.holder, self.epoch_min, self.lease, None).await?;
        Ok(())
    }

    /// Writes the holder's present epoch, where `rw` is still its own.
    async fn write(&mut self) -> Result<(), Error> {
        self.epoch_min = self.epoch_min.max(self.holder.epoch);
        let puts = self.coordinator.puts(&self.holder, self.epoch_min, self.lease)?;
        // Where it is not, the next beat finds out.
        self.if_own(puts).await
    }

    /// Deletes `rw`, where it is still its own, for as long as that can make a difference.
    async fn delete(&self) -> Result<(), Error> {
        let mut backoff = self.coordinator.etcd.backoff();
        let until = Instant::now() + self.coordinator.ttl;
        loop {
            match self.if_own(vec![TxnOp::delete(self.coordinator.keys.rw.as_str(), None)]).await {
                Err(_) if Instant::now() < until => tokio::time::sleep(backoff.delay()).await,
                done => return done,
            }
        }
    }

    async fn if_own(&self, operations: Vec<TxnOp>) -> Result<(), Error> {
        let own = Compare::lease(self.coordinator.keys.rw.as_str(), CompareOp::Equal, self.lease);
        let txn = Txn::new().when([own]).and_then(operations);
        let ask = |client: Client| {
            let txn = txn.clone();
            async move { client.kv_client().txn(txn).await }
        };
        self.coordinator.etcd.call(ask).await?;
        Ok(())
    }
}

/// Returns when it does not hold any more.
async fn lapse(validity: &Validity) {
    while validity.holds() {
        tokio::time::sleep(validity.until().remaining()).await;
    }
}

//! The task that renews the leader lease.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, Compare, CompareOp, Txn, TxnOp};
use futures_util::stream::{FuturesUnordered, StreamExt};
use headwater_protocol::Epoch;
use headwater_protocol::status::ElectionFloor;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::clock::Validity;
use crate::preemption::LOST_LEASE;
use crate::record::{Keys, from_kv};
use crate::scope::Snapshot;
use crate::{Boottime, Coordinator, Error, Holder};

/// A command from the [`Leadership`](crate::Leadership), with the channel for its result.
pub(crate) enum Command {
    SetEpoch(Epoch, oneshot::Sender<Result<(), Error>>),
    SetFloor(ElectionFloor, oneshot::Sender<Result<(), Error>>),
    Resign(oneshot::Sender<Result<(), Error>>),
}

/// What a holder writes to etcd.
#[derive(Clone)]
pub(crate) struct Claim {
    pub(crate) holder: Holder,
    /// The epoch in `reign` never falls below this.
    pub(crate) epoch_min: Epoch,
    pub(crate) lease: i64,
    pub(crate) keys: Keys,
    /// The leases of preempted holders that may still serve.
    pub(crate) unfenced: Vec<i64>,
    pub(crate) floor: Option<ElectionFloor>,
}

/// Renews one holder's lease, and restores the key `rw` if etcd loses it.
pub(crate) struct KeepAlive {
    pub(crate) coordinator: Coordinator,
    pub(crate) claim: Claim,
    pub(crate) validity: Arc<Validity>,
    pub(crate) commands: mpsc::Receiver<Command>,
    /// Dropped when the lease has ended.
    pub(crate) ended: Option<watch::Sender<()>>,
}

/// Ends the lease even if the task is aborted.
impl Drop for KeepAlive {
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
    /// The lease has expired in etcd, which is about to delete the key.
    Expiring,
    /// The key was missing. The next renewal shows which node has created it.
    Restored {
        at_once: bool,
    },
    Taken(Holder),
    /// The key is missing, and this holder may not restore it.
    Missing,
}

/// Why the lease ends.
enum End {
    Expired,
    Taken(Holder),
    Resigned(oneshot::Sender<Result<(), Error>>),
    /// The `Leadership` was dropped.
    Dropped,
}

impl KeepAlive {
    pub(crate) async fn run(mut self) {
        let validity = self.validity.clone();
        let end = tokio::select! {
            // Abandons the pending requests.
            () = expired(&validity) => End::Expired,
            end = self.renew_until_end() => end,
        };
        self.validity.end();
        self.ended = None;
        match end {
            End::Expired => {
                warn!("etcd leader lease expired")
            }
            End::Taken(Holder { name, address, epoch, .. }) => {
                warn!(name, address, %epoch, "etcd leader lease taken by another node");
                // The new holder waits until this lease is revoked or expires. `validity` has ended, so it may proceed.
                let lease = self.claim.lease;
                let revoke = move |client: Client| async move { client.lease_client().revoke(lease).await };
                let etcd = self.coordinator.etcd.clone();
                // In a separate task, because dropping the `Leadership` aborts this one.
                tokio::spawn(async move { etcd.call(revoke).await.map(drop) });
            }
            End::Resigned(reply) => {
                let deleted = self.delete().await;
                info!(at_once = deleted.is_ok(), "etcd leader lease released");
                let _ = reply.send(deleted);
            }
            End::Dropped => {}
        }
    }

    /// Renewals do not wait for each other: a member that forwarded one to a frozen leader never responds to it, but
    /// does respond to the next. Their timeouts bound the number that are pending.
    async fn renew_until_end(&mut self) -> End {
        let coordinator = &self.coordinator.clone();
        let (interval, mut backoff) =
            (coordinator.etcd.renewal_interval(), coordinator.etcd.renewal_backoff());
        let (mut renewals, mut writes) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut next = Instant::now() + interval;
        loop {
            tokio::select! {
                command = self.commands.recv(), if writes.is_empty() => match command {
                    Some(Command::SetEpoch(epoch, result)) => {
                        self.claim.holder.epoch = epoch;
                        // `replace` has waited out the preempted leases, and its caller a lost one (`Previous::None`).
                        self.claim.unfenced.clear();
                        self.claim.epoch_min = self.claim.epoch_min.max(epoch);
                        // A node that has taken `rw` may already serve, if a quorum has fenced this one (F25).
                        writes.push(write(coordinator, self.claim.clone(), coordinator.puts(&self.claim), result));
                    }
                    Some(Command::SetFloor(floor, result)) => {
                        self.claim.floor = Some(floor);
                        // A node that has taken `rw` would not see this floor (F22).
                        let puts = coordinator.put_floor(&self.claim);
                        writes.push(write(coordinator, self.claim.clone(), puts, result));
                    }
                    Some(Command::Resign(result)) => return End::Resigned(result),
                    None => return End::Dropped,
                },
                Some(()) = writes.next() => {}
                () = tokio::time::sleep_until(next) => {
                    renewals.push(renew(coordinator, self.claim.lease));
                    next = Instant::now() + interval;
                }
                Some(renewal) = renewals.next() => match self.apply(renewal).await {
                    Ok(Outcome::Renewed) => backoff.reset(),
                    Ok(Outcome::Taken(by)) => return End::Taken(by),
                    Ok(Outcome::Missing) => return End::Expired,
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
        if let Some(rw) = snapshot.leader_keys().find(|rw| rw.lease() != self.claim.lease) {
            return Ok(Outcome::Taken(from_kv(rw)?));
        }
        let has_key = snapshot.leader_keys().next().is_some();
        match sent {
            Some(sent) if has_key => {
                // If the lease has already expired, this has no effect, and `expired` ends the task.
                self.validity.renew(self.coordinator.etcd.valid_until(sent));
                Ok(Outcome::Renewed)
            }
            None if has_key => Ok(Outcome::Expiring),
            _ if !self.coordinator.restores_key => Ok(Outcome::Missing),
            // No node has the key, although the lease has not expired locally. So etcd has lost it.
            _ => {
                if sent.is_none() {
                    self.claim.lease = self.coordinator.etcd.grant().await?.1;
                }
                self.claim.keys = snapshot.keys_after_loss(&self.claim.keys).clone();
                if !self.claim.unfenced.is_empty() {
                    self.claim.unfenced = vec![LOST_LEASE];
                }
                warn!("etcd lost the leader key; restoring it");
                // Whatever the result, the pending renewals are now out of date.
                let created = self.coordinator.create(&self.claim, &snapshot).await;
                Ok(Outcome::Restored { at_once: created.is_ok() })
            }
        }
    }

    /// Deletes `rw` if it is still this holder's. Retries until the key would have expired.
    async fn delete(&self) -> Result<(), Error> {
        let mut backoff = self.coordinator.etcd.backoff();
        let until = Instant::now() + self.coordinator.ttl;
        loop {
            let delete = vec![TxnOp::delete(self.claim.keys.rw.as_str(), None)];
            match if_own(&self.coordinator, &self.claim, delete).await {
                Err(_) if Instant::now() < until => tokio::time::sleep(backoff.delay()).await,
                done => return done.map(drop),
            }
        }
    }
}

/// Keeps the lease alive, and then reads the keys: only the read is linearizable.
async fn renew(coordinator: &Coordinator, lease: i64) -> Result<Renewal, Error> {
    let sent = coordinator.etcd.keep_alive(lease).await?;
    Ok(Renewal { sent, snapshot: coordinator.snapshot().await? })
}

/// Records the holder's epoch or floor, and fails unless `rw` is still its own.
async fn write(
    coordinator: &Coordinator,
    claim: Claim,
    puts: Result<Vec<TxnOp>, Error>,
    result: oneshot::Sender<Result<(), Error>>,
) {
    let written = async { if if_own(coordinator, &claim, puts?).await? { Ok(()) } else { Err(Error::Over) } };
    // The send fails only if the caller was cancelled.
    let _ = result.send(written.await);
}

/// Returns whether `rw` was still this holder's, and so the `operations` were executed.
async fn if_own(coordinator: &Coordinator, claim: &Claim, operations: Vec<TxnOp>) -> Result<bool, Error> {
    let own = Compare::lease(claim.keys.rw.as_str(), CompareOp::Equal, claim.lease);
    coordinator
        .etcd
        .txn(Txn::new().when([own]).and_then(operations))
        .await
        .map(|response| response.succeeded())
}

/// Returns when the lease has expired.
async fn expired(validity: &Validity) {
    while validity.holds() {
        tokio::time::sleep(validity.until().remaining()).await;
    }
}

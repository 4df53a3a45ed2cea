//! Acquiring, checking and releasing the etcd leader lease.

use std::sync::Arc;

use etcd_client::{Compare, CompareOp, KeyValue, PutOptions, Txn, TxnOp, TxnOpResponse};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::info;

use crate::clock::Validity;
use crate::etcd::Task;
use crate::keep_alive::{Claim, Command, KeepAlive};
use crate::preemption::{Fencing, LOST_LEASE};
use crate::record::from_kv;
use crate::scope::Snapshot;
use crate::{Boottime, Coordinator, Error, Holder, Holding, NotAcquired, Previous};
use headwater_protocol::Epoch;
use headwater_protocol::status::ElectionFloor;

/// The etcd leader lease. If dropped, it is left to expire: no other node acquires it before the TTL has
/// passed.
///
/// It ends permanently when etcd has been unreachable for seven eighths of the TTL, when another node holds
/// the key, or when it is released. From then on [`Leadership::holds`] is false and [`Leadership::lost`] returns.
pub struct Leadership {
    previous: Previous,
    predecessor: Option<Holder>,
    floor: Option<ElectionFloor>,
    validity: Arc<Validity>,
    /// Closed when the lease has ended.
    ended: watch::Receiver<()>,
    commands: mpsc::Sender<Command>,
    _keep_alive: Task,
}

impl Coordinator {
    /// Acquires `rw` for `candidate` if it is vacant, and records that in `reign`. A task on the current
    /// runtime then renews the lease.
    ///
    /// See [`Leadership::previous`] for what the holder must do before it acts.
    pub async fn acquire(&self, candidate: Holder) -> Result<Leadership, NotAcquired> {
        self.take(candidate, None).await
    }

    /// Like [`Coordinator::acquire`], but also takes `rw` from `holding`, atomically and only if that is still the
    /// current one. Returns once the preempted holder has stopped: after its next renewal, or at most a TTL.
    pub async fn replace(&self, holding: &Holding, candidate: Holder) -> Result<Leadership, NotAcquired> {
        self.take(candidate, Some(holding)).await
    }

    async fn take(&self, candidate: Holder, preempt: Option<&Holding>) -> Result<Leadership, NotAcquired> {
        let (acquired, fencing) = self.take_unfenced(candidate, preempt).await?;
        fencing.wait(self, &acquired).await;
        Ok(acquired)
    }

    /// Takes `rw`, and returns while a preempted holder may still serve.
    pub(crate) async fn take_unfenced(
        &self,
        candidate: Holder,
        preempt: Option<&Holding>,
    ) -> Result<(Leadership, Fencing), NotAcquired> {
        let preempted = preempt.map(|holding| holding.lease);
        loop {
            let snapshot = self.snapshot().await?;
            if let Some(rw) = snapshot.leader_keys().find(|rw| Some(rw.lease()) != preempted) {
                return Err(NotAcquired::Held(from_kv(rw)?));
            }
            let predecessor = snapshot.last()?;
            let previous = predecessor.as_ref().map_or(Previous::None, |last| Previous::Epoch(last.epoch));
            let (sent, lease) = self.etcd.grant().await?;
            let (holder, keys) = (candidate.clone(), snapshot.keys().clone());
            let preempt = preempt.filter(|_| snapshot.leader_keys().next().is_some());
            let preempted_leases = preempt.map(|holding| holding.unfenced.clone()).unwrap_or_default();
            let mut unfenced = preempted_leases.clone();
            unfenced.extend(predecessor.is_none().then_some(LOST_LEASE));
            let claim = Claim {
                holder,
                epoch_min: previous.epoch(),
                lease,
                keys,
                unfenced,
                floor: snapshot.floor()?,
            };
            // If the keys have changed since the snapshot, `create` returns false, and the loop reads them again.
            if self.create(&claim, &snapshot).await? {
                let (Holder { name, address, .. }, key) = (&candidate, &claim.keys.rw);
                info!(name, address, key, previous_epoch = %previous.epoch(), "etcd leader lease acquired");
                let acquired = self.start_keep_alive(claim, previous, predecessor, sent);
                return Ok((acquired, Fencing { preempted: preempted_leases, own: lease }));
            }
        }
    }

    /// The last holder, whether or not it still holds the lease; `None` if there never was one.
    pub async fn last(&self) -> Result<Option<Holder>, Error> {
        self.snapshot().await?.last()
    }

    /// Writes `rw` unless a node has done so since `before` was read. Returns whether `rw` has this lease afterwards,
    /// which also covers a request that was executed twice.
    pub(crate) async fn create(&self, claim: &Claim, before: &Snapshot) -> Result<bool, Error> {
        let rw = claim.keys.rw.as_str();
        let mut when = before.unchanged();
        when.push(Compare::mod_revision(
            rw,
            CompareOp::Equal,
            before.get(rw).map_or(0, KeyValue::mod_revision),
        ));
        let mut create = self.puts(claim)?;
        create.push(TxnOp::get(rw, None));
        let txn = Txn::new().when(when).and_then(create).or_else([TxnOp::get(rw, None)]);
        let after = self.etcd.txn(txn).await?.op_responses().pop().and_then(only_kv);
        Ok(after.is_some_and(|rw| rw.lease() == claim.lease))
    }

    /// Writes `rw`, `reign` and `floor`.
    pub(crate) fn puts(&self, claim: &Claim) -> Result<Vec<TxnOp>, Error> {
        let Claim { holder, epoch_min, lease, keys, unfenced, .. } = claim;
        let last = Holder { epoch: holder.epoch.max(*epoch_min), ..holder.clone() };
        let leased = PutOptions::new().with_lease(*lease);
        let mut puts = vec![
            TxnOp::put(keys.rw.as_str(), self.to_json(holder, unfenced)?, Some(leased)),
            TxnOp::put(keys.last_holder.as_str(), self.to_json(&last, &[])?, None),
        ];
        puts.extend(self.put_floor(claim)?);
        Ok(puts)
    }

    /// Writes only `floor`, if there is one.
    pub(crate) fn put_floor(&self, claim: &Claim) -> Result<Vec<TxnOp>, Error> {
        let put = |floor| Ok(TxnOp::put(claim.keys.floor.as_str(), self.to_json(floor, &[])?, None));
        claim.floor.iter().map(put).collect()
    }

    /// Starts to renew a lease whose grant was requested at `sent`.
    fn start_keep_alive(
        &self,
        claim: Claim,
        previous: Previous,
        predecessor: Option<Holder>,
        sent: Boottime,
    ) -> Leadership {
        let validity = Arc::new(Validity::new(self.etcd.valid_until(sent)));
        let (end, ended) = watch::channel(());
        let (commands, receiver) = mpsc::channel(1);
        let floor = claim.floor;
        let keep_alive = KeepAlive {
            coordinator: self.clone(),
            claim,
            validity: validity.clone(),
            commands: receiver,
            ended: Some(end),
        };
        Leadership {
            previous,
            predecessor,
            floor,
            validity,
            ended,
            commands,
            _keep_alive: Task(tokio::spawn(keep_alive.run())),
        }
    }
}

/// The result of a single-key get.
fn only_kv(reply: TxnOpResponse) -> Option<KeyValue> {
    match reply {
        TxnOpResponse::Get(mut got) => got.take_kvs().pop(),
        _ => None,
    }
}

impl Leadership {
    /// What etcd had recorded about earlier holders. After [`Previous::None`], a node that knows of an epoch
    /// must wait [`Coordinator::ttl`] before it acts.
    pub fn previous(&self) -> Previous {
        self.previous
    }

    /// The value of [`Coordinator::last`] that this acquisition replaced.
    pub fn predecessor(&self) -> Option<&Holder> {
        self.predecessor.as_ref()
    }

    /// Whether the lease is valid now. Call it before each acknowledgement, from any thread; it costs an
    /// atomic load and a clock read.
    ///
    /// If true, no other node holds the lease, unless this thread then stalls for an eighth of the TTL.
    pub fn holds(&self) -> bool {
        self.validity.holds()
    }

    /// When the lease expires unless it is renewed. Renewals happen every twentieth of the TTL.
    pub fn valid_until(&self) -> Boottime {
        self.validity.until()
    }

    /// Returns when the lease has ended. This is immediate, unless the host was suspended.
    pub async fn lost(&self) {
        // No value is ever sent, so this returns only when the sender is dropped.
        let _ = self.ended.clone().changed().await;
    }

    /// Records the epoch that has started in `rw` and `reign`. Fails with [`Error::Over`] if `rw` is no longer this
    /// holder's. After [`Error::Unavailable`] the outcome is unknown.
    pub async fn set_epoch(&self, epoch: Epoch) -> Result<(), Error> {
        self.write(|reply| Command::SetEpoch(epoch, reply)).await
    }

    /// The floor that the earlier holders have left.
    pub fn floor(&self) -> Option<ElectionFloor> {
        self.floor
    }

    /// Records the position that the next RW needs. It is restored with `rw` if etcd loses its data.
    ///
    /// After a success, every later holder sees it.
    pub async fn set_floor(&self, floor: ElectionFloor) -> Result<(), Error> {
        self.write(|reply| Command::SetFloor(floor, reply)).await
    }

    async fn write(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<(), Error>>) -> Command,
    ) -> Result<(), Error> {
        let (reply, result) = oneshot::channel();
        self.commands.send(command(reply)).await.map_err(|_| Error::Over)?;
        result.await.map_err(|_| Error::Over)?
    }

    /// Releases the lease, so that another node can acquire it at once. The caller must acknowledge nothing
    /// more.
    ///
    /// The lease ends whatever the result; after an error, `rw` may remain until the TTL has passed. Does
    /// nothing if the lease has already ended.
    pub async fn resign(&self) -> Result<(), Error> {
        let (reply, result) = oneshot::channel();
        if self.commands.send(Command::Resign(reply)).await.is_err() {
            return Ok(());
        }
        result.await.unwrap_or(Ok(()))
    }
}

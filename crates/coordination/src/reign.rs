use std::sync::Arc;

use etcd_client::{Client, Compare, CompareOp, KeyValue, PutOptions, Txn, TxnOp, TxnOpResponse};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::info;

use crate::clock::Validity;
use crate::etcd::Task;
use crate::keeper::{Keeper, Order};
use crate::record::{from_kv, to_json};
use crate::{Boottime, Coordinator, Error, Holder, NotAcquired, Previous};
use headwater_protocol::Epoch;

/// The etcd leader lease. If dropped, it is left to expire: no other node acquires it before the TTL has
/// passed.
///
/// It ends permanently when etcd has been unreachable for seven eighths of the TTL, when another node holds
/// the key, or when it is released. From then on [`Reign::holds`] is false and [`Reign::lost`] returns.
pub struct Reign {
    previous: Previous,
    predecessor: Option<Holder>,
    validity: Arc<Validity>,
    /// Closed when the keeper has ended.
    over: watch::Receiver<()>,
    orders: mpsc::Sender<Order>,
    _keeper: Task,
}

impl Coordinator {
    /// Acquires `rw` for `candidate` if it is vacant, and records that in `reign`. A task on the current
    /// runtime then renews the lease.
    ///
    /// See [`Reign::previous`] for what the holder must do before it acts.
    pub async fn acquire(&self, candidate: Holder) -> Result<Reign, NotAcquired> {
        loop {
            let (rw, last) = self.reigns().await?;
            if let Some(rw) = rw {
                return Err(NotAcquired::Held(from_kv(&rw)?));
            }
            let predecessor: Option<Holder> = last.as_ref().map(from_kv).transpose()?;
            let previous = predecessor.as_ref().map_or(Previous::None, |last| Previous::Epoch(last.epoch));
            let seconds = self.etcd.lease_seconds();
            let grant = |client: Client| async move {
                let sent = Boottime::now();
                Ok((sent, client.lease_client().grant(seconds, None).await?.id()))
            };
            let (sent, lease) = self.etcd.call(grant).await?;
            let unchanged = last.map_or(0, |last| last.mod_revision());
            match self.create(&candidate, previous.epoch(), lease, Some(unchanged)).await? {
                Some(rw) if rw.lease() != lease => return Err(NotAcquired::Held(from_kv(&rw)?)),
                Some(_) => {
                    let Holder { name, address, .. } = &candidate;
                    info!(name, address, previous_epoch = %previous.epoch(), "etcd leader lease acquired");
                    return Ok(self.begin(candidate, previous, predecessor, lease, sent));
                }
                // Somebody came and went meanwhile.
                None => {}
            }
        }
    }

    /// The last holder, whether or not it still holds the lease; `None` if there never was one.
    pub async fn last(&self) -> Result<Option<Holder>, Error> {
        let (_, last) = self.reigns().await?;
        last.as_ref().map(from_kv).transpose()
    }

    /// Who has `rw`, and who reigned last.
    async fn reigns(&self) -> Result<(Option<KeyValue>, Option<KeyValue>), Error> {
        let keys = &self.keys;
        let ask = |client: Client| async move {
            let gets = [TxnOp::get(keys.rw.as_str(), None), TxnOp::get(keys.reign.as_str(), None)];
            client.kv_client().txn(Txn::new().and_then(gets)).await
        };
        let answer = self.etcd.call(ask).await?;
        let mut kvs = answer.op_responses().into_iter().map(only_kv);
        Ok((kvs.next().flatten(), kvs.next().flatten()))
    }

    /// Creates `rw` unless somebody has it (or `reign` is no longer of the revision `unchanged`), and returns who has it then.
    ///
    /// The epoch in `reign` never falls, so not below `epoch_min` either.
    pub(crate) async fn create(
        &self,
        holder: &Holder,
        epoch_min: Epoch,
        lease: i64,
        unchanged: Option<i64>,
    ) -> Result<Option<KeyValue>, Error> {
        let keys = &self.keys;
        let mut when = vec![Compare::create_revision(keys.rw.as_str(), CompareOp::Equal, 0)];
        when.extend(unchanged.map(|at| Compare::mod_revision(keys.reign.as_str(), CompareOp::Equal, at)));
        // In an answer the last is `rw` as it is then, created or not.
        let look = TxnOp::get(keys.rw.as_str(), None);
        let mut create = self.puts(holder, epoch_min, lease)?;
        create.push(look.clone());
        let txn = Txn::new().when(when).and_then(create).or_else([look]);
        let ask = |client: Client| {
            let txn = txn.clone();
            async move { client.kv_client().txn(txn).await }
        };
        let answer = self.etcd.call(ask).await?;
        Ok(answer.op_responses().pop().and_then(only_kv))
    }

    /// Writes `rw` and `reign`.
    pub(crate) fn puts(&self, holder: &Holder, epoch_min: Epoch, lease: i64) -> Result<Vec<TxnOp>, Error> {
        let last = Holder { epoch: holder.epoch.max(epoch_min), ..holder.clone() };
        let leased = PutOptions::new().with_lease(lease);
        Ok(vec![
            TxnOp::put(self.keys.rw.as_str(), to_json(holder)?, Some(leased)),
            TxnOp::put(self.keys.reign.as_str(), to_json(&last)?, None),
        ])
    }

    /// Keeps `rw`, granted in answer to what was sent at `sent`.
    fn begin(
        &self,
        holder: Holder,
        previous: Previous,
        predecessor: Option<Holder>,
        lease: i64,
        sent: Boottime,
    ) -> Reign {
        let validity = Arc::new(Validity::new(self.etcd.valid_until(sent)));
        let (end, over) = watch::channel(());
        let (orders, taken) = mpsc::channel(1);
        let keeper = Keeper {
            coordinator: self.clone(),
            holder,
            epoch_min: previous.epoch(),
            lease,
            validity: validity.clone(),
            orders: taken,
            over: Some(end),
        };
        Reign { previous, predecessor, validity, over, orders, _keeper: Task(tokio::spawn(keeper.run())) }
    }
}

/// What a get of one key has found.
fn only_kv(answer: TxnOpResponse) -> Option<KeyValue> {
    match answer {
        TxnOpResponse::Get(mut got) => got.take_kvs().pop(),
        _ => None,
    }
}

impl Reign {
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
        // Nothing is ever sent: it changes by being closed.
        let _ = self.over.clone().changed().await;
    }

    /// Records the epoch that has started in `rw` and `reign`. After [`Error::Unavailable`] the outcome is
    /// unknown.
    pub async fn set_epoch(&self, epoch: Epoch) -> Result<(), Error> {
        let (answer, answered) = oneshot::channel();
        self.orders.send(Order::SetEpoch(epoch, answer)).await.map_err(|_| Error::Over)?;
        answered.await.map_err(|_| Error::Over)?
    }

    /// Releases the lease, so that another node can acquire it at once. The caller must acknowledge nothing
    /// more.
    ///
    /// The lease ends whatever the result; after an error, `rw` may remain until the TTL has passed. Does
    /// nothing if the lease has already ended.
    pub async fn resign(&self) -> Result<(), Error> {
        let (answer, answered) = oneshot::channel();
        if self.orders.send(Order::Resign(answer)).await.is_err() {
            return Ok(());
        }
        answered.await.unwrap_or(Ok(()))
    }
}

//! Lets a statement read bounds in several requests, as of one LSN.
//!
//! Other clients write between two requests. The entries' LSNs undo their appends (R8). A [`Pin`] keeps the earlier
//! bounds of the shards that they change in any other way.

use headwater_protocol::{Consistency, Lsn, ShardName};
use headwater_shard_log::Pin;

use super::Transaction;
use crate::error::SqlError;
use crate::node::{LogInstance, Node, State};
use crate::rows::Held;

/// The limit on one statement's before-images.
const PIN_BYTES_MAX: u64 = 64 << 20;

pub(crate) struct Pinned {
    pub(super) lsn: Lsn,
    pub(super) pin: Option<Pin>,
    /// The log that all responses must come from.
    pub(super) instance: LogInstance,
}

impl Pinned {
    /// The transaction's snapshot, if it has one. A single request needs no images.
    pub(crate) fn at_snapshot(transaction: &Transaction) -> Option<Pinned> {
        Some(Pinned { lsn: transaction.snapshot?, pin: None, instance: transaction.instance.clone() })
    }

    /// Pins the shards that `selects` accepts. The account pays for each image before it is saved.
    pub(super) async fn new(
        transaction: &Transaction,
        node: &mut Node,
        level: Consistency,
        selects: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<Pinned, SqlError> {
        let instance =
            if transaction.has_snapshot() { transaction.instance.clone() } else { LogInstance::of(node) };
        let log = instance.log();
        let loads = log.as_ref().map(|log| log.loads());
        let (_, barrier) = node.states(&[], transaction.snapshot.map_or(level, Consistency::AtLeast)).await?;
        // The other half is for the statement's pages and rows.
        let (bytes_max, mut held) = ((node.account.room() / 2).min(PIN_BYTES_MAX), Held::new(&node.account));
        let reserve = move |bytes| bytes as u64 <= bytes_max && held.resize(bytes).is_ok();
        let pin = match &log {
            Some(log) => Some(log.pin(selects, reserve).await),
            None => None,
        };
        // The barrier shows that the log is at one LSN, unless a checkpoint has been loaded since.
        let pin = pin.filter(|_| log.as_ref().map(|log| log.loads()) == loads);
        let lsn = transaction.snapshot.unwrap_or(pin.as_ref().map_or(barrier, |pin| pin.lsn().max(barrier)));
        Ok(Pinned { lsn, pin, instance })
    }

    /// A shard's pinned state. Returns `now` if that is lost, or if the transaction's snapshot remembers it.
    pub(super) async fn state(
        &self,
        node: &mut Node,
        shard: &ShardName,
        now: State,
        transaction: &Transaction,
    ) -> Result<State, SqlError> {
        if now.lsn() <= self.lsn || transaction.has_snapshot() && transaction.seen.contains_key(shard) {
            return Ok(now);
        }
        let earlier = self.instance.state_at(node, shard, self.lsn).await?;
        // The pin can be later than a transaction's snapshot. The state's own LSN then shows whether it is too new.
        Ok(earlier.or_else(|| State::earlier(self.pin.as_ref()?.before(shard)?)).unwrap_or(now))
    }

    /// Fails if the result of [`Pinned::state`] is too new. A transaction with a snapshot checks that itself.
    pub(super) fn check_state(&self, state: State, transaction: &Transaction) -> Result<(), SqlError> {
        if state.lsn() > self.lsn && transaction.snapshot.is_none() {
            return Err(SqlError::moved("too many shards changed while the table was listed"));
        }
        Ok(())
    }
}

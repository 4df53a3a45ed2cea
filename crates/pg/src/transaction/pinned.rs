//! Lets a statement read bounds in several requests, as of one LSN.
//!
//! Other clients write between two requests. A [`Pin`] keeps the earlier bounds of the shards that they change.

use std::sync::Arc;

use headwater_protocol::{Consistency, Lsn, ShardName};
use headwater_shard_log::{Pin, ShardLog};

use super::Transaction;
use crate::error::SqlError;
use crate::node::{Node, State};
use crate::rows::Held;

/// The limit on one statement's before-images.
const PIN_BYTES_MAX: u64 = 64 << 20;

pub(crate) struct Pinned {
    pub(super) lsn: Lsn,
    pub(super) pin: Option<Pin>,
    /// The log that all responses must come from.
    log: Option<Arc<ShardLog>>,
}

impl Pinned {
    /// Pins the shards that `selects` accepts. The account pays for each image before it is saved.
    pub(super) async fn new(
        transaction: &Transaction,
        node: &mut Node,
        level: Consistency,
        selects: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<Pinned, SqlError> {
        let log = node.shared.current.shard_log();
        let loads = log.as_ref().map(|log| log.loads());
        let (_, barrier) = node.states(&[], transaction.snapshot.map_or(level, Consistency::AtLeast)).await?;
        // The other half is for the statement's pages and rows.
        let (bytes_max, mut held) = ((node.account.room() / 2).min(PIN_BYTES_MAX), Held::new(&node.account));
        let reserve = move |bytes| bytes as u64 <= bytes_max && held.resize(bytes).is_ok();
        let pin = log.as_ref().map(|log| log.pin(selects, reserve));
        // The barrier shows that the log is at one LSN, unless a checkpoint has been loaded since.
        let pin = pin.filter(|_| log.as_ref().map(|log| log.loads()) == loads);
        let lsn = transaction.snapshot.unwrap_or(pin.as_ref().map_or(barrier, |pin| pin.lsn().max(barrier)));
        Ok(Pinned { lsn, pin, log })
    }

    /// A shard's pinned state, if it has changed and there is one; otherwise `now`.
    pub(super) fn state(&self, shard: &ShardName, now: State) -> State {
        match self.pin.as_ref().filter(|_| now.lsn() > self.lsn).and_then(|pin| pin.before(shard)) {
            Some(before) => before.as_ref().map_or(State::Unwritten, State::of),
            None => now,
        }
    }

    /// Fails if the result of [`Pinned::state`] is too new. A transaction with a snapshot checks that itself.
    pub(super) fn check_state(&self, state: State, transaction: &Transaction) -> Result<(), SqlError> {
        if state.lsn() > self.lsn && transaction.snapshot.is_none() {
            return Err(SqlError::moved("too many shards changed while the table was listed"));
        }
        Ok(())
    }

    /// Fails unless the responses so far have come from the pinned log.
    pub(super) fn check_role(&self, node: &Node) -> Result<(), SqlError> {
        if node.shared.current.shard_log().as_ref().map(Arc::as_ptr) != self.log.as_ref().map(Arc::as_ptr) {
            return Err(SqlError::moved("the node changed its role while the table was listed"));
        }
        Ok(())
    }
}

//! Keeps reads that belong together within one history of the log.
//!
//! A [`ShardLog`] only moves forward, also through a promotion or a checkpoint's load. A node that may have to
//! discard records, because it has stepped down or diverged, builds a new one.

use std::sync::{Arc, Weak};

use headwater_protocol::ShardName;
use headwater_shard_log::{Shard, ShardLog};

use super::Node;
use crate::error::SqlError;

/// Identifies the node's log. It is weak, so that an idle session does not keep a replaced log in memory.
#[derive(Clone, Default)]
pub(crate) struct History(Option<Weak<ShardLog>>);

impl History {
    pub(crate) fn of(node: &Node) -> History {
        History(node.shared.current.shard_log().as_ref().map(Arc::downgrade))
    }

    pub(crate) fn log(&self) -> Option<Arc<ShardLog>> {
        self.0.as_ref()?.upgrade()
    }

    /// Fails unless all responses since [`History::of`] have come from this log.
    pub(crate) fn check(&self, node: &Node) -> Result<(), SqlError> {
        if node.shared.current.shard_log().as_ref().map(Arc::as_ptr) != self.0.as_ref().map(Weak::as_ptr) {
            return Err(SqlError::moved(
                "the snapshot is lost, because the node changed its role or reloaded its data",
            )
            .hint("Retry the transaction."));
        }
        Ok(())
    }

    /// Reads a live shard, in a state at least as new as any earlier response. See [`ShardLog::read`].
    pub(super) async fn read<R>(
        &self,
        shard: &ShardName,
        read: impl FnOnce(&Shard) -> Option<R>,
    ) -> Option<R> {
        let log = self.log()?;
        log.ready_for(Some(shard)).await;
        log.read(shard.as_str(), read)?
    }
}

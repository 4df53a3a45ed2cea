//! Keeps reads that belong together within one instance of the log.
//!
//! A node's log only moves forward, also through a change of role or a checkpoint's load. A node that may have to
//! discard records, because it has diverged or stepped down with uncommitted writes, builds a new one.

use headwater_protocol::ShardName;
use headwater_shard_log::{AsyncLog, Shard, WeakLog};

use super::Node;
use crate::error::SqlError;

/// Identifies the node's log. It is weak, so that an idle session does not keep a replaced log in memory.
#[derive(Clone, Default)]
pub(crate) struct LogInstance(Option<WeakLog>);

impl LogInstance {
    pub(crate) fn of(node: &Node) -> LogInstance {
        LogInstance(node.shared.current.log().as_ref().map(AsyncLog::downgrade))
    }

    pub(crate) fn log(&self) -> Option<AsyncLog> {
        self.0.as_ref()?.upgrade()
    }

    /// Fails unless all responses since [`LogInstance::of`] have come from this log.
    pub(crate) fn check(&self, node: &Node) -> Result<(), SqlError> {
        if LogInstance::of(node).0 != self.0 {
            return Err(SqlError::moved(
                "the snapshot is lost, because the node changed its role or reloaded its data",
            )
            .hint("Retry the transaction."));
        }
        Ok(())
    }

    /// Reads a live shard, in a state at least as new as any earlier response. `read` holds its lock.
    pub(super) async fn read<R>(
        &self,
        shard: &ShardName,
        read: impl FnOnce(&Shard) -> Option<R>,
    ) -> Option<R> {
        self.log()?.view(shard).await.read(read)?
    }
}

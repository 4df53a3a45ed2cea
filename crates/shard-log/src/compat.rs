//! Superseded public items. The product does not call them.

use headwater_protocol::{Lsn, ShardName};

use crate::{PrefixWatch, ShardLog, Step, Violation};

#[doc(hidden)]
pub use crate::view::LogView as View;

impl ShardLog {
    #[deprecated(note = "use `record(lsn, None).commit(steps)`")]
    #[doc(hidden)]
    pub fn apply_commit(&self, steps: Vec<Step>, lsn: Lsn) -> Result<(), Violation> {
        self.record(lsn, None).commit(steps)
    }

    #[deprecated(note = "use `record(lsn, None).replaying().commit(steps)`")]
    #[doc(hidden)]
    pub fn replay_commit(&self, steps: Vec<Step>, lsn: Lsn) -> Result<(), Violation> {
        self.record(lsn, None).replaying().commit(steps)
    }

    /// A subscription that only tells whether a shard with the prefix [has changed](PrefixWatch::is_quiet).
    #[deprecated(note = "use `watch_prefix`")]
    pub fn flag_prefix(&self, prefix: &str) -> PrefixWatch {
        PrefixWatch::new(self.watches.clone(), prefix, None)
    }

    #[deprecated(note = "use `last_name`, which includes deleted shards")]
    #[doc(hidden)]
    pub fn last_shard(&self) -> Option<ShardName> {
        self.names.read().last(&self.packed.read(), false)
    }

    #[deprecated(note = "use `view`")]
    #[doc(hidden)]
    pub async fn ready_for(&self, shard: Option<&ShardName>) {
        if self.blocks(shard) {
            self.idle().await;
        }
    }

    #[deprecated(note = "use `view`")]
    #[doc(hidden)]
    pub async fn ready(&self) {
        self.idle().await;
    }
}

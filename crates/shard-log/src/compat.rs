//! Superseded public items. The product does not call them.

use headwater_protocol::ShardName;

use crate::ShardLog;

impl ShardLog {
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

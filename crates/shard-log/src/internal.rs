//! Shared between this workspace's crates, without any promise of stability.

use headwater_protocol::receipt::producer::is_receipt;
use headwater_protocol::{Lsn, ShardName};

pub use crate::change_index::Wanted;
pub use crate::log::index::{Blocks, changed_names, schedule, take_due};
use crate::retention::{Aged, Limits, Plan};
use crate::{AsyncLog, ShardLog};

/// Makes `limits` ignore the entries' times: exactly those up to the LSN `end` exceed the age limit (T5). Entries
/// without an LSN count as written at `undated`. It does not apply to tombstones.
pub fn aged_up_to(mut limits: Limits, end: Lsn, undated: Lsn) -> Limits {
    limits.aged = Some(Aged { end, undated });
    limits
}

/// When a shard that needed no cut can need one without a change: a time or, under [`aged_up_to`], an LSN.
pub fn next_due(plan: &Plan) -> u64 {
    plan.kept_lsn().map_or_else(|| plan.valid_until_ms(), Lsn::get)
}

/// Waits until a shard is deleted or a tombstone expires after `lsn`. Returns the LSN of the latest such record.
pub async fn deletion_after(log: &AsyncLog, lsn: Lsn) -> Lsn {
    loop {
        let deletion = log.0.deletions.notified();
        match log.0.deleted() {
            deleted if deleted > lsn => return deleted,
            _ => deletion.await,
        }
    }
}

/// The shards whose heads are producers' receipts. Its time follows the number of active shards.
pub fn producers(log: &ShardLog) -> Vec<ShardName> {
    // H1: such a head is never evicted.
    log.shards_where(|shard| is_receipt(shard.head_data()))
}

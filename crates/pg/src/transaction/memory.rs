//! Charges and frees a transaction's memory.

use headwater_node::memory::Account;
use headwater_node::pace;
use headwater_protocol::ShardName;
use headwater_protocol::commit::{Condition, Operation};

use super::Transaction;
use super::pending::{Pending, Undo};
use crate::catalog::Change;
use crate::cost::ALLOCATION_BYTES;
use crate::error::SqlError;

// Lists grow by doubling and the nodes of maps are about half full, so each slot counts twice. A commit that is
// forwarded uses its second slots for a copy.

/// A write, besides its slot in the undo log: the allocations of its name and data, and its operation in the commit.
const EDIT_BYTES: usize = 4 * ALLOCATION_BYTES + 2 * size_of::<Operation>();
/// A written shard and its condition.
const PENDING_BYTES: usize =
    2 * (size_of::<(ShardName, Pending)>() + size_of::<Condition>()) + ALLOCATION_BYTES;
/// A change of the catalog, with its names, its table and its effect on the transaction's catalog.
const CHANGE_BYTES: usize = 1 << 10;
/// The number of entries that are dropped between two pauses.
const DROPPED_AT_ONCE: usize = 128;

impl Transaction {
    /// An estimate of the memory of its writes and its commit, whose record copies the names and data.
    fn peak_bytes(&self) -> u64 {
        let writes = 2 * self.bytes
            + self.edits.capacity() * size_of::<(ShardName, usize, Undo)>()
            + self.edits.len() * EDIT_BYTES
            + self.pending.len() * PENDING_BYTES;
        let reads = self.seen.len() * 2 * size_of::<Condition>();
        let catalog = self.changes.capacity() * size_of::<Change>() + self.changes.len() * CHANGE_BYTES;
        (writes + reads + catalog) as u64
    }

    /// Adjusts the charge to the transaction's size. After a failure, the caller must undo what has grown.
    pub(crate) fn charge(&mut self, account: &Account) -> Result<(), SqlError> {
        let bytes = self.peak_bytes();
        if bytes > 0 || self.charge.is_some() {
            let charge = self.charge.get_or_insert_with(|| account.charge());
            charge.raise_to(bytes)?;
            charge.set(bytes);
        }
        Ok(())
    }

    /// Like [`Transaction::charge`], for what cannot be undone.
    pub(crate) fn force_charge(&mut self, account: &Account) {
        let bytes = self.peak_bytes();
        self.charge.get_or_insert_with(|| account.charge()).set(bytes);
    }

    /// Drops it without delaying other sessions.
    pub(crate) async fn discard(self) {
        drop_each(self.edits).await;
        drop_each(self.pending).await;
        drop_each(self.seen).await;
        drop_each(self.changes).await;
    }
}

async fn drop_each(items: impl IntoIterator) {
    let mut items = items.into_iter();
    while items.by_ref().take(DROPPED_AT_ONCE).count() == DROPPED_AT_ONCE {
        pace().await;
    }
}

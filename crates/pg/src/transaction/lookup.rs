//! Reads the groups of a set of shards a batch at a time, in key order and as of one LSN.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use headwater_protocol::{Consistency, ShardName};
use headwater_shard_log::Pin;

use super::pinned::Pinned;
use super::{Group, Transaction};
use crate::cost::ALLOCATION_BYTES;
use crate::error::SqlError;
use crate::node::Node;
use crate::rows::Held;
use crate::table::{MARKERS, Table};

const BATCH_SHARDS: usize = 128;

pub(crate) struct Lookup {
    shards: Arc<BTreeSet<ShardName>>,
    /// The length of the table's prefix, which a key omits.
    prefix_bytes: usize,
    with_markers: bool,
    pinned: Pinned,
    batch: std::vec::IntoIter<Group>,
    /// Where the next batch starts.
    next: Bound<ShardName>,
    /// Covers `batch`.
    held: Held,
    _shards_held: Held,
}

impl Lookup {
    /// `shards` comes with the charge for its memory.
    pub(crate) async fn start(
        transaction: &Transaction,
        node: &mut Node,
        table: &Table,
        (shards, shards_held): (BTreeSet<ShardName>, Held),
        with_markers: bool,
        level: Consistency,
    ) -> Result<Lookup, SqlError> {
        let shards = Arc::new(shards);
        let selected = shards.clone();
        let selects = move |name: &str| selected.contains(name.strip_prefix(MARKERS).unwrap_or(name));
        Ok(Lookup {
            shards,
            prefix_bytes: table.prefix.len(),
            with_markers,
            pinned: Pinned::new(transaction, node, level, selects).await?,
            batch: Default::default(),
            next: Bound::Unbounded,
            held: Held::new(&node.account),
            _shards_held: shards_held,
        })
    }

    pub(crate) fn pin(&self) -> Option<&Pin> {
        self.pinned.pin.as_ref()
    }

    /// The next group. It may have no rows.
    pub(crate) async fn next(
        &mut self,
        transaction: &mut Transaction,
        node: &mut Node,
    ) -> Result<Option<Group>, SqlError> {
        if self.batch.as_slice().is_empty() {
            let key =
                |shard: &ShardName| Bytes::copy_from_slice(&shard.as_str().as_bytes()[self.prefix_bytes..]);
            let shards = self.shards.range::<ShardName, _>((self.next.as_ref(), Bound::Unbounded));
            let keys: Vec<_> = shards.take(BATCH_SHARDS).map(|shard| (key(shard), shard.clone())).collect();
            let Some((_, last)) = keys.last() else { return Ok(None) };
            self.next = Bound::Excluded(last.clone());
            // The key and the marker each have a copy of the name.
            let names: usize = keys.iter().map(|(_, shard)| shard.as_str().len() + ALLOCATION_BYTES).sum();
            self.held.resize(keys.len() * size_of::<Group>() + 2 * names)?;
            let level = Consistency::AtLeast(self.pinned.lsn);
            self.batch = transaction
                .groups(node, keys, self.with_markers, level, Some(&self.pinned))
                .await?
                .into_iter();
        }
        Ok(self.batch.next())
    }
}

//! The sorted index of shard names, and the tombstones of deleted shards.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use headwater_protocol::{Lsn, Seqno, ShardName};

/// What remains of a deleted shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Tombstone {
    /// The head at the deletion.
    pub head: Seqno,
    /// The LSN of the deletion.
    pub lsn: Lsn,
}

/// Invariant: a name that was ever written is in exactly one of the two collections.
#[derive(Default)]
pub(crate) struct Names {
    pub(crate) live: BTreeSet<ShardName>,
    pub(crate) deleted: BTreeMap<ShardName, Tombstone>,
}

impl Names {
    /// Up to `limit` sorted names that start with `prefix` and follow `after`, and whether there are more.
    pub(crate) fn page(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
        with_deleted: bool,
    ) -> (Vec<ShardName>, bool) {
        let first = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let range = (first, Bound::Unbounded);
        let mut live = self.live.range::<str, _>(range).peekable();
        let deleted = with_deleted.then(|| self.deleted.range::<str, _>(range).map(|(name, _)| name));
        let mut deleted = deleted.into_iter().flatten().peekable();
        let merged = std::iter::from_fn(|| {
            deleted.next_if(|name| live.peek().is_none_or(|next| name < next)).or_else(|| live.next())
        });
        let mut matching = merged.take_while(|name| name.as_str().starts_with(prefix));
        let page = matching.by_ref().take(limit as usize).cloned().collect();
        (page, matching.next().is_some())
    }
}

//! The sorted index of shard names.

use std::collections::BTreeSet;
use std::ops::Bound;

use headwater_protocol::{Lsn, Seqno, ShardName};

use crate::change_index::Span;
use crate::packed::Packed;

/// What remains of a deleted shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tombstone {
    /// The head at the deletion.
    pub head: Seqno,
    /// The LSN of the deletion.
    pub lsn: Lsn,
}

/// Invariant: the name of a shard or tombstone is in exactly one of `active` and the two [`Packed`] tables.
#[derive(Default)]
pub(crate) struct Names {
    /// The shards whose heads are in memory.
    pub(crate) active: BTreeSet<ShardName>,
}

impl Names {
    /// Up to `limit` sorted names that start with `prefix` and follow `after`, and whether there are more.
    pub(crate) fn page(
        &self,
        packed: &Packed,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
        with_deleted: bool,
    ) -> (Vec<ShardName>, bool) {
        let merged = self.starting_at(packed, first_of_page(prefix, after), with_deleted);
        let mut matching = merged.take_while(|name| name.as_str().starts_with(prefix));
        let page = matching.by_ref().take(limit as usize).collect();
        (page, matching.next().is_some())
    }

    /// The sorted names from `first` on.
    pub(crate) fn starting_at<'a>(
        &'a self,
        packed: &'a Packed,
        first: Bound<&str>,
        with_deleted: bool,
    ) -> impl Iterator<Item = ShardName> + use<'a> {
        let deleted = with_deleted.then(|| packed.deleted.names(first)).into_iter().flatten();
        let packed = merge(packed.idle.names(first), deleted).map(name_of);
        merge(self.active.range::<str, _>((first, Bound::Unbounded)).cloned(), packed)
    }

    /// The names of a block's shards and tombstones.
    pub(crate) fn within<'a>(&'a self, packed: &'a Packed, span: Span<'_>) -> Vec<&'a str> {
        let first = Bound::Included(span.start);
        let active = self.active.range::<str, _>((first, Bound::Unbounded)).map(ShardName::as_str);
        merge(active, merge(packed.idle.names(first), packed.deleted.names(first))).take(span.names).collect()
    }

    /// The number of shards and tombstones.
    pub(crate) fn count(&self, packed: &Packed) -> usize {
        self.active.len() + packed.idle.len() + packed.deleted.len()
    }

    /// The last name in sort order.
    pub(crate) fn last(&self, packed: &Packed, with_deleted: bool) -> Option<ShardName> {
        let packed = packed.idle.last_name().max(packed.deleted.last_name().filter(|_| with_deleted));
        self.active.last().cloned().max(packed.map(name_of))
    }
}

/// Where the names start that have `prefix` and follow `after`.
pub(crate) fn first_of_page<'a>(prefix: &'a str, after: Option<&'a str>) -> Bound<&'a str> {
    match after {
        Some(after) if after >= prefix => Bound::Excluded(after),
        _ => Bound::Included(prefix),
    }
}

fn name_of(packed: &str) -> ShardName {
    ShardName::new(packed).expect("only valid names are packed")
}

fn merge<T: Ord>(a: impl Iterator<Item = T>, b: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    let mut a = a.peekable();
    let mut b = b.peekable();
    std::iter::from_fn(move || b.next_if(|item| a.peek().is_none_or(|next| item < next)).or_else(|| a.next()))
}

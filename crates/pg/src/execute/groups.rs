//! The groups that a statement's `WHERE` clause selects, one at a time.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_node::pace;
use headwater_protocol::ShardName;
use headwater_security::Role;
use headwater_shard_log::Pin;

use super::Executor;
use crate::array;
use crate::cost::ALLOCATION_BYTES;
use crate::error::SqlError;
use crate::filter::{Keys, Pattern, Selection};
use crate::rows::Held;
use crate::table::{MARKER, RESERVED, Shape, Table};
use crate::transaction::{Group, Listing, Lookup, Pinned};

/// The remaining groups, in key order. Read them with [`Executor::next`], then call [`Executor::finish`].
pub(super) struct Groups {
    /// The selected seqnos, inclusive.
    pub(super) range: (i64, i64),
    source: Source,
}

enum Source {
    One(Option<Group>),
    Lookup(Box<Lookup>),
    Listing(Box<Listing>, Pattern),
}

impl Groups {
    pub(super) fn pin(&self) -> Option<&Pin> {
        match &self.source {
            Source::One(_) => None,
            Source::Lookup(lookup) => lookup.pin(),
            Source::Listing(listing, _) => listing.pin(),
        }
    }
}

impl Executor<'_> {
    /// Starts to read the groups of a selection. A pattern or range matches only what the user may access.
    pub(super) async fn groups(
        &mut self,
        table: &Table,
        selection: Option<Selection>,
        role: Role,
    ) -> Result<Groups, SqlError> {
        let mut groups = Groups { range: (0, 0), source: Source::One(None) };
        let Some(Selection { keys, from, to }) = selection else { return Ok(groups) };
        groups.range = (from, to);
        let with_markers = table.shape == Shape::Log && from == MARKER;
        match keys {
            Keys::One(key) => {
                let Some(shard) = table.shard(&key) else { return Ok(groups) };
                self.node.permit(role, shard.as_str())?;
                let pinned = Pinned::at_snapshot(self.transaction);
                let read = self.transaction.groups(
                    self.node,
                    vec![(key, shard)],
                    with_markers,
                    self.consistency,
                    pinned.as_ref(),
                );
                groups.source = Source::One(read.await?.pop());
            }
            Keys::Many { pattern, range, list: Some(list) } => {
                let shards =
                    self.shards(table, list, |key| range.contains(key) && pattern.matches(key), role).await?;
                let lookup =
                    Lookup::start(self.transaction, self.node, table, shards, with_markers, self.consistency);
                groups.source = Source::Lookup(Box::new(lookup.await?));
            }
            Keys::Many { pattern, range, list: None } => {
                self.node.permit_role(role)?;
                let mut prefixes =
                    self.node.gate.user().narrow(&(table.prefix.clone() + &pattern.prefix()))?;
                prefixes.retain(|prefix| !table.prefix.is_empty() || !prefix.starts_with(RESERVED));
                if !prefixes.is_empty() {
                    let listing = Listing::start(
                        self.transaction,
                        self.node,
                        table,
                        &prefixes,
                        &range,
                        self.consistency,
                    );
                    groups.source = Source::Listing(Box::new(listing.await?), pattern);
                }
            }
        }
        Ok(groups)
    }

    /// The shards for the keys in `list` that `selects` accepts, and their charge. The user must have access to each.
    async fn shards(
        &self,
        table: &Table,
        list: Vec<Bytes>,
        selects: impl Fn(&str) -> bool,
        role: Role,
    ) -> Result<(BTreeSet<ShardName>, Held), SqlError> {
        let (mut shards, mut held) = (BTreeSet::new(), Held::new(&self.node.account));
        held.add(list.capacity() * size_of::<Bytes>())?;
        for packed in &list {
            for key in array::elements(packed) {
                if let Some(shard) = table.shard(key).filter(|_| selects(&String::from_utf8_lossy(key))) {
                    self.node.permit(role, shard.as_str())?;
                    held.add(2 * size_of::<ShardName>() + ALLOCATION_BYTES + shard.as_str().len())?;
                    shards.insert(shard);
                }
                self.node.check_interrupts()?;
                pace().await;
            }
        }
        Ok((shards, held))
    }

    pub(super) async fn next(&mut self, groups: &mut Groups) -> Result<Option<Group>, SqlError> {
        let (listing, pattern) = match &mut groups.source {
            Source::One(group) => return Ok(group.take()),
            Source::Lookup(lookup) => return lookup.next(self.transaction, self.node).await,
            Source::Listing(listing, pattern) => (listing, pattern),
        };
        while let Some(group) = listing.next(self.transaction, self.node).await? {
            if pattern.matches(&String::from_utf8_lossy(&group.key)) {
                return Ok(Some(group));
            }
        }
        Ok(None)
    }

    /// See [`Listing::finish`].
    pub(super) async fn finish(&mut self, groups: &mut Groups) -> Result<(), SqlError> {
        match &mut groups.source {
            Source::Listing(listing, _) => Box::pin(listing.finish(self.transaction, self.node)).await,
            _ => Ok(()),
        }
    }
}

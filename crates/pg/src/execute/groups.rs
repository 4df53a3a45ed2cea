//! The groups that a statement's `WHERE` clause selects, one at a time.

use headwater_security::Role;
use headwater_shard_log::Pin;

use super::Executor;
use crate::error::SqlError;
use crate::filter::{Keys, Pattern, Selection};
use crate::table::{MARKER, RESERVED, Shape, Table};
use crate::transaction::{Group, Listing};

/// The remaining groups, in key order. Read them with [`Executor::next`], then call [`Executor::finish`].
pub(super) struct Groups {
    /// The selected seqnos, inclusive.
    pub(super) range: (i64, i64),
    one: Option<Group>,
    listing: Option<Box<(Listing, Pattern)>>,
}

impl Groups {
    pub(super) fn pin(&self) -> Option<&Pin> {
        self.listing.as_ref()?.0.pin()
    }
}

impl Executor<'_> {
    /// Starts to read the groups of a selection. A pattern matches only what the user may access.
    pub(super) async fn groups(
        &mut self,
        table: &Table,
        selection: Option<Selection>,
        role: Role,
    ) -> Result<Groups, SqlError> {
        let mut groups = Groups { range: (0, 0), one: None, listing: None };
        let Some(Selection { keys, from, to }) = selection else { return Ok(groups) };
        groups.range = (from, to);
        match keys {
            Keys::One(key) => {
                let Some(shard) = table.shard(&key) else { return Ok(groups) };
                self.node.permit(role, shard.as_str())?;
                let (keys, with_markers) = (vec![(key, shard)], table.shape == Shape::Log && from == MARKER);
                groups.one =
                    self.transaction.groups(self.node, keys, with_markers, self.consistency).await?.pop();
            }
            Keys::Like(pattern) => {
                let mut prefix = table.prefix.clone() + &pattern.prefix();
                if self.node.principal.shards.starts_with(&prefix) {
                    prefix.clone_from(&self.node.principal.shards);
                }
                self.node.permit(role, &prefix)?;
                if !table.prefix.is_empty() || !prefix.starts_with(RESERVED) {
                    let listing =
                        Listing::start(self.transaction, self.node, table, &prefix, self.consistency);
                    groups.listing = Some(Box::new((listing.await?, pattern)));
                }
            }
        }
        Ok(groups)
    }

    pub(super) async fn next(&mut self, groups: &mut Groups) -> Result<Option<Group>, SqlError> {
        let Some((listing, pattern)) = groups.listing.as_deref_mut() else { return Ok(groups.one.take()) };
        while let Some(group) = listing.next(self.transaction, self.node).await? {
            if pattern.matches(&String::from_utf8_lossy(&group.key)) {
                return Ok(Some(group));
            }
        }
        Ok(None)
    }

    /// See [`Listing::finish`].
    pub(super) async fn finish(&mut self, groups: &mut Groups) -> Result<(), SqlError> {
        match groups.listing.as_deref_mut() {
            Some((listing, _)) => Box::pin(listing.finish(self.transaction, self.node)).await,
            None => Ok(()),
        }
    }
}

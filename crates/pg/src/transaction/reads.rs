//! How a transaction reads the bounds of shards: at its snapshot, with its own writes, recorded for validation.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, Lsn, ShardName};

use super::{Transaction, View};
use crate::error::SqlError;
use crate::node::{Node, State};
use crate::settings::Isolation;
use crate::table::{MARKER, MARKERS, Shape, Table, covers, marker_of};

/// Bounds `seen`. Past it, or past [`PREFIXES_MAX`], validation requires that no shard at all has changed.
const SEEN_MAX: usize = 5_000;
const PREFIXES_MAX: usize = 100;

/// The rows of a table that have the same key.
pub(crate) struct Group {
    pub(crate) key: Bytes,
    pub(crate) entries: View,
    /// The marker's shard; `None` if it was not read or not listed.
    pub(crate) marker: Option<View>,
}

impl Group {
    pub(crate) fn has_marker(&self) -> bool {
        self.marker.as_ref().is_some_and(|marker| marker.span.is_some())
    }

    /// The largest seqno of any row.
    pub(crate) fn head(&self) -> Option<i64> {
        self.entries.span.map(|(_, head)| head).or(self.has_marker().then_some(MARKER))
    }

    /// Whether the marker is in the inclusive range, and the first and last entry that are.
    pub(crate) fn within(&self, shape: Shape, from: i64, to: i64) -> (bool, Option<(i64, i64)>) {
        let span = self.entries.span.map(|(lo, head)| match shape {
            Shape::Log => (lo.max(from), head.min(to)),
            Shape::Oracle => (head, head),
        });
        ((from..=to).contains(&MARKER) && self.has_marker(), span.filter(|(first, last)| first <= last))
    }
}

impl Transaction {
    /// Takes the snapshot, if the isolation level needs one and there is none yet.
    pub(crate) async fn take_snapshot(
        &mut self,
        node: &mut Node,
        level: Consistency,
    ) -> Result<(), SqlError> {
        if self.isolation != Isolation::ReadCommitted && self.snapshot.is_none() {
            self.snapshot = Some(node.states(&[], level).await?.1);
        }
        Ok(())
    }

    /// Reads the groups with these keys and shards, in the same order.
    pub(crate) async fn groups(
        &mut self,
        node: &mut Node,
        keys: Vec<(Bytes, ShardName)>,
        with_markers: bool,
        level: Consistency,
    ) -> Result<Vec<Group>, SqlError> {
        let mut names = Vec::with_capacity(2 * keys.len());
        for (_, shard) in &keys {
            names.push(shard.clone());
            names.extend(with_markers.then(|| marker_of(shard)).flatten());
        }
        let (states, lsn) = node.states(&names, self.snapshot.map_or(level, Consistency::AtLeast)).await?;
        let mut groups: Vec<Group> = Vec::with_capacity(keys.len());
        let mut keys = keys.into_iter().peekable();
        for (name, state) in names.into_iter().zip(states) {
            let view = self.view(name, state)?;
            self.remember(&view, lsn);
            match (keys.next_if(|(_, shard)| *shard == view.shard), groups.last_mut()) {
                (Some((key, _)), _) => groups.push(Group { key, entries: view, marker: None }),
                (None, Some(group)) => group.marker = Some(view),
                (None, None) => unreachable!("a marker follows its shard"),
            }
        }
        Ok(groups)
    }

    /// Lists, as of one LSN and in key order, the groups of a table whose shards start with `prefix`.
    ///
    /// With `keys_only`, only the set of groups is exact, so appends cannot make a long listing fail. With
    /// `drops`, the commit requires that none of them has changed, and that no other has appeared.
    pub(crate) async fn list(
        &mut self,
        node: &mut Node,
        (table, prefix): (&Table, &str),
        keys_only: bool,
        drops: bool,
        level: Consistency,
    ) -> Result<Vec<Group>, SqlError> {
        let mut prefixes = vec![prefix.to_owned()];
        prefixes.extend((table.shape == Shape::Log).then(|| format!("{MARKERS}{prefix}")));
        let is_written = |shard: &ShardName| self.pending.contains_key(shard);
        let (listed, lsn) = node.list(&prefixes, self.snapshot, is_written, level).await?;
        if self.snapshot.is_none() && listed.iter().any(|(_, state)| state.lsn() > lsn) {
            // Two equal sets of names were both the set at a moment between the two listings.
            let names = |(name, state): &(ShardName, State)| (name.clone(), state.span().is_some());

            if !keys_only
                || !node
                    .list(&prefixes, Some(lsn), is_written, level)
                    .await?
                    .0
                    .iter()
                    .map(names)
                    .eq(listed.iter().map(names))
            {
                return Err(SqlError::moved("the table changed while its shards were listed"));
            }
        }
        let mut states: BTreeMap<ShardName, State> = listed.into_iter().collect();
        for prefix in &prefixes {
            let written = self.pending.range::<str, _>((Bound::Included(&**prefix), Bound::Unbounded));
            let written = written.map(|(name, _)| name).take_while(|name| name.as_str().starts_with(prefix));
            for name in written.filter(|name| covers(prefix, name.as_str())) {
                states.entry(name.clone()).or_insert(State::Unwritten);
            }
        }
        let keeps = self.snapshot.is_some()
            && self.seen.len() + states.len() <= SEEN_MAX
            && self.fully_seen.len() < PREFIXES_MAX;
        let mut groups: BTreeMap<ShardName, Group> = BTreeMap::new();
        for (name, state) in states {
            let view = self.view(name, state)?;
            if keeps {
                self.seen.entry(view.shard.clone()).or_insert(view.stored);
            }
            let owner = view.shard.as_str().strip_prefix(MARKERS).map(ShardName::new);
            let Ok(shard) = owner.clone().unwrap_or_else(|| Ok(view.shard.clone())) else { continue };
            let key = Bytes::copy_from_slice(&shard.as_str().as_bytes()[table.prefix.len()..]);
            let entries = View::of(shard.clone(), State::Unwritten);
            let group = groups.entry(shard).or_insert(Group { key, entries, marker: None });
            if owner.is_some() { group.marker = Some(view) } else { group.entries = view }
        }
        for prefix in prefixes {
            if drops {
                self.dropped.push((prefix.clone(), lsn));
            }
            if keeps && !self.fully_seen.contains(&prefix) {
                self.fully_seen.push(prefix.clone());
            }
            self.remember_prefix(prefix, lsn);
        }
        Ok(groups.into_values().filter(|group| group.head().is_some()).collect())
    }

    /// Whether this transaction writes to a shard with the prefix.
    pub(crate) fn writes_under(&self, prefix: &str) -> bool {
        self.pending.keys().any(|name| covers(prefix, name.as_str()))
    }

    /// What the transaction sees of a shard whose current state is `state`.
    fn view(&self, shard: ShardName, mut state: State) -> Result<View, SqlError> {
        let conflict = || SqlError::conflict(format_args!("shard {}", Name(shard.as_str())));
        if self.snapshot.is_some_and(|snapshot| state.lsn() > snapshot) {
            let is_new = || self.fully_seen.iter().any(|prefix| covers(prefix, shard.as_str()));
            let earlier = self.seen.get(&shard).copied().or_else(|| is_new().then_some(State::Unwritten));
            state = earlier.ok_or_else(conflict)?;
        }
        match self.pending.get(&shard) {
            None => Ok(View::of(shard, state)),
            Some(pending) if pending.fits(state) => Ok(pending.view(shard, state)),
            Some(_) => Err(conflict()),
        }
    }

    fn remember(&mut self, view: &View, lsn: Lsn) {
        if self.snapshot.is_none() && !self.validates() || self.seen.contains_key(&view.shard) {
            return;
        }
        if self.seen.len() < SEEN_MAX {
            self.seen.insert(view.shard.clone(), view.stored);
        } else {
            self.remember_prefix(String::new(), self.snapshot.unwrap_or(lsn));
        }
    }

    fn remember_prefix(&mut self, prefix: String, since: Lsn) {
        if self.validates() {
            let has_room = self.listed.len() < PREFIXES_MAX || self.listed.contains_key(&prefix);
            self.listed.entry(if has_room { prefix } else { String::new() }).or_insert(since);
        }
    }
}

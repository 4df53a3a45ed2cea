//! How a transaction reads the bounds of shards: at its snapshot, with its own writes, recorded for validation.

use bytes::Bytes;
use headwater_node::memory::Account;
use headwater_node::pace;
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, Lsn, ShardName};

use super::pinned::Pinned;
use super::{Transaction, VisibleShard};
use crate::error::SqlError;
use crate::node::{LogInstance, Node, State};
use crate::rows::Held;
use crate::settings::Isolation;
use crate::table::{MARKER, Shape, covers, marker_of};

/// Bounds `seen`. Past it, or past [`PREFIXES_MAX`], validation requires that no shard at all has changed.
const SEEN_MAX: usize = 5_000;
const PREFIXES_MAX: usize = 100;
/// The memory of a remembered shard or prefix, without its name.
const READ_BYTES: usize = 128;

/// The rows of a table that have the same key.
pub(crate) struct Group {
    pub(crate) key: Bytes,
    pub(crate) entries: VisibleShard,
    /// The marker's shard; `None` if it was not read or not listed.
    pub(crate) marker: Option<VisibleShard>,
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

    /// The first and last entry in the inclusive range that are not in the transaction's buffer.
    pub(crate) fn committed(&self, shape: Shape, (from, to): (i64, i64)) -> Option<(i64, i64)> {
        let (first, last) = self.within(shape, from, to).1?;
        let last = self.entries.buffered_from.map_or(last, |buffered| last.min(buffered - 1));
        (first <= last).then_some((first, last))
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
            let instance = LogInstance::of(node);
            let (_, lsn) = node.states(&[], level).await?;
            instance.check(node)?;
            let (catalog, written) = node.load_version(Consistency::AtLeast(lsn), true).await?;
            instance.check(node)?;
            let tables = catalog.digest().await;
            self.read_charge.get_or_insert_with(|| Held::new(&node.account)).add(tables.bytes())?;
            // The snapshot includes any DDL that committed between the two reads.
            (self.snapshot, self.instance, self.tables) = (Some(lsn.max(written)), instance, Some(tables));
        }
        Ok(())
    }

    /// Fails if the node has replaced the log of the snapshot.
    pub(crate) fn check_history(&self, node: &Node) -> Result<(), SqlError> {
        self.snapshot.map_or(Ok(()), |_| self.instance.check(node))
    }

    /// Reads the groups with these keys and shards, in the same order; with `pinned`, as of its LSN.
    /// Without it, a shard that changed between the snapshot and its first read is a conflict.
    pub(crate) async fn groups(
        &mut self,
        node: &mut Node,
        keys: Vec<(Bytes, ShardName)>,
        with_markers: bool,
        level: Consistency,
        pinned: Option<&Pinned>,
    ) -> Result<Vec<Group>, SqlError> {
        let mut held = Held::new(&node.account);
        held.add(keys.len() * (size_of::<Group>() + 2 * size_of::<(ShardName, State)>()))?;
        let mut names = Vec::with_capacity(2 * keys.len());
        for (_, shard) in &keys {
            pace().await;
            names.push(shard.clone());
            names.extend(with_markers.then(|| marker_of(shard)).flatten());
        }
        let (states, mut lsn) =
            node.states(&names, self.snapshot.map_or(level, Consistency::AtLeast)).await?;
        if let Some(pinned) = pinned {
            pinned.instance.check(node)?;
            lsn = pinned.lsn;
        } else {
            self.check_history(node)?;
        }
        let mut groups: Vec<Group> = Vec::with_capacity(keys.len());
        let mut keys = keys.into_iter().peekable();
        for (name, mut state) in names.into_iter().zip(states) {
            if let Some(pinned) = pinned {
                state = pinned.state(node, &name, state, self).await?;
                pinned.check_state(state, self)?;
            }
            if let Some(lsn) =
                pinned.map(|pinned| pinned.lsn).or(self.snapshot).filter(|_| state.span().is_none())
            {
                node.check_expiry(name.as_str(), lsn)?;
            }
            let view = self.view(name, state)?;
            self.remember(&view, lsn, &node.account)?;
            pace().await;
            match (keys.next_if(|(_, shard)| *shard == view.shard), groups.last_mut()) {
                (Some((key, _)), _) => groups.push(Group { key, entries: view, marker: None }),
                (None, Some(group)) => group.marker = Some(view),
                (None, None) => unreachable!("a marker follows its shard"),
            }
        }
        Ok(groups)
    }

    /// Whether all states of a listing of this many shards can be remembered.
    pub(super) fn can_remember(&self, shards: usize) -> bool {
        self.snapshot.is_some()
            && self.seen.len() + shards <= SEEN_MAX
            && self.fully_seen.len() < PREFIXES_MAX
    }

    /// Remembers listed states. They include those of all shards with the prefixes.
    pub(super) async fn remember_listing(
        &mut self,
        prefixes: Vec<String>,
        states: Vec<(ShardName, State)>,
        account: &Account,
    ) -> Result<(), SqlError> {
        for (shard, state) in states {
            if !self.seen.contains_key(&shard) {
                self.charge_read(shard.as_str(), account)?;
                self.seen.insert(shard, state);
            }
            pace().await;
        }
        for prefix in prefixes {
            if !self.fully_seen.contains(&prefix) {
                self.charge_read(&prefix, account)?;
                self.fully_seen.push(prefix);
            }
        }
        Ok(())
    }

    /// Whether this transaction writes to a shard with the prefix.
    pub(crate) fn writes_under(&self, prefix: &str) -> bool {
        self.written_under(prefix).next().is_some()
    }

    /// What the transaction sees of a shard whose current state is `state`.
    pub(super) fn view(&self, shard: ShardName, mut state: State) -> Result<VisibleShard, SqlError> {
        let conflict = || SqlError::conflict(format_args!("shard {}", Name(shard.as_str())));
        if self.snapshot.is_some_and(|snapshot| state.lsn() > snapshot) {
            let is_new = || self.fully_seen.iter().any(|prefix| covers(prefix, shard.as_str()));
            let earlier = self.seen.get(&shard).copied().or_else(|| is_new().then_some(State::Unwritten));
            state = earlier.ok_or_else(conflict)?;
        }
        match self.pending.get(&shard) {
            None => Ok(VisibleShard::of(shard, state)),
            Some(pending) if pending.fits(state) => Ok(pending.view(shard, state)),
            Some(_) => Err(conflict()),
        }
    }

    fn remember(&mut self, view: &VisibleShard, lsn: Lsn, account: &Account) -> Result<(), SqlError> {
        if self.snapshot.is_none() && !self.validates() || self.seen.contains_key(&view.shard) {
            return Ok(());
        }
        if self.seen.len() >= SEEN_MAX {
            return self.remember_prefix(String::new(), self.snapshot.unwrap_or(lsn), account);
        }
        self.charge_read(view.shard.as_str(), account)?;
        self.seen.insert(view.shard.clone(), view.stored);
        Ok(())
    }

    pub(super) fn remember_prefix(
        &mut self,
        prefix: String,
        since: Lsn,
        account: &Account,
    ) -> Result<(), SqlError> {
        let has_room = self.listed.len() < PREFIXES_MAX || self.listed.contains_key(&prefix);
        let prefix = if has_room { prefix } else { String::new() };
        if self.validates() && !self.listed.contains_key(&prefix) {
            self.charge_read(&prefix, account)?;
            self.listed.insert(prefix, since);
        }
        Ok(())
    }

    fn charge_read(&mut self, name: &str, account: &Account) -> Result<(), SqlError> {
        self.read_charge.get_or_insert_with(|| Held::new(account)).add(READ_BYTES + name.len())
    }
}

//! Lists a table's groups a page at a time, in key order and as of one LSN.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use headwater_node::pace;
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::{Consistency, ShardName};
use headwater_shard_log::Pin;

use super::pinned::Pinned;
use super::{Group, Transaction, VisibleShard};
use crate::error::{Cause, SqlError};
use crate::filter::KeyRange;
use crate::node::{Node, State};
use crate::rows::Held;
use crate::table::{MARKERS, RESERVED, Shape, Table, covers};

/// The shards in the first page. Most statements with a `LIMIT` need no more.
const FIRST_PAGE_SHARDS: u32 = 64;
/// The shards in a later page. Nothing is applied while the node reads one.
const PAGE_SHARDS: u32 = 512;

pub(crate) struct Listing {
    entries: Pages,
    /// `None` if the table's shape has no markers.
    markers: Option<Pages>,
    /// The entries and markers of the prefixes that follow.
    later: VecDeque<(Pages, Option<Pages>)>,
    /// The prefixes of all entries and markers.
    prefixes: Vec<String>,
    pinned: Pinned,
    /// Every listed state, as long as the transaction could remember them all.
    seen: Option<Vec<(ShardName, State)>>,
    held: Held,
}

/// The shards that one prefix [covers], within a range of keys.
struct Pages {
    prefix: String,
    /// Where the key starts in a name.
    key_start: usize,
    range: KeyRange,
    page: VecDeque<(ShardName, State)>,
    /// The name after which the next page starts; `None` after the last page.
    after: Option<String>,
    /// The shards that the transaction has written. The node may not have them.
    written: VecDeque<ShardName>,
}

impl Listing {
    /// Starts to list the groups of a table whose shards start with one of `prefixes`, and whose keys are in `range`.
    /// There must be at least one prefix, and they must be sorted and disjoint.
    pub(crate) async fn start(
        transaction: &mut Transaction,
        node: &mut Node,
        table: &Table,
        prefixes: &[String],
        range: &KeyRange,
        level: Consistency,
    ) -> Result<Listing, SqlError> {
        let pages = |start: &str, prefix: &str| {
            Pages::new([start, prefix].concat(), start.len() + table.prefix.len(), range.clone(), transaction)
        };
        let both = |prefix: &String| {
            (pages("", prefix), (table.shape == Shape::Log).then(|| pages(MARKERS, prefix)))
        };
        let mut later = VecDeque::from_iter(prefixes.iter().map(both));
        let prefixes = Vec::from_iter(flatten(&later).map(|pages| pages.prefix.clone()));
        let (entries, markers) = later.pop_front().expect("there is a prefix");
        let selected = prefixes.clone();
        let selects = move |name: &str| selected.iter().any(|prefix| covers(prefix, name));
        let pinned = Pinned::new(transaction, node, level, selects).await?;
        // Even an error can show the client something about the rows.
        for prefix in &prefixes {
            transaction.remember_prefix(prefix.clone(), pinned.lsn, &node.account)?;
        }
        let seen = transaction.can_remember(0).then(Vec::new);
        let held = Held::new(&node.account);
        Ok(Listing { entries, markers, later, prefixes, pinned, seen, held })
    }

    pub(crate) fn pin(&self) -> Option<&Pin> {
        self.pinned.pin.as_ref()
    }

    /// The next group that has rows. Call [`Listing::finish`] after the last one that is used.
    pub(crate) async fn next(
        &mut self,
        transaction: &Transaction,
        node: &mut Node,
    ) -> Result<Option<Group>, SqlError> {
        loop {
            pace().await;
            while self.current_pages().any(Pages::needs_page) {
                for pages in std::iter::once(&mut self.entries).chain(&mut self.markers) {
                    pages.read(node, &self.pinned, transaction).await?;
                }
                self.pinned.instance.check(node)?;
                self.held.resize(self.bytes())?;
                pace().await;
            }
            let owner =
                self.markers.as_ref().and_then(Pages::peek).map(|name| &name.as_str()[MARKERS.len()..]);
            let (has_entries, has_marker) = match (self.entries.peek().map(ShardName::as_str), owner) {
                (None, None) => {
                    let Some(next) = self.later.pop_front() else { return Ok(None) };
                    (self.entries, self.markers) = next;
                    continue;
                }
                (Some(shard), Some(owner)) => (shard <= owner, owner <= shard),
                (shard, owner) => (shard.is_some(), owner.is_some()),
            };
            let entries = has_entries.then(|| self.entries.pop()).flatten();
            let marker = self.markers.as_mut().filter(|_| has_marker).and_then(Pages::pop);
            let (entries, marker) = (self.view(transaction, entries)?, self.view(transaction, marker)?);
            let only_marker = || {
                let owner = ShardName::new(&marker.as_ref()?.shard.as_str()[MARKERS.len()..]).ok()?;
                Some(VisibleShard::of(owner, State::Unwritten))
            };
            if let Some(entries) = entries.or_else(only_marker) {
                let key =
                    Bytes::copy_from_slice(&entries.shard.as_str().as_bytes()[self.entries.key_start..]);
                let group = Group { key, entries, marker };
                if group.head().is_some() {
                    return Ok(Some(group));
                }
            }
        }
    }

    /// What the transaction sees of a listed shard; `None` for an earlier tombstone that it has not written to.
    fn view(
        &mut self,
        transaction: &Transaction,
        listed: Option<(ShardName, State)>,
    ) -> Result<Option<VisibleShard>, SqlError> {
        let Some((name, state)) = listed else { return Ok(None) };
        if state.lsn() <= self.pinned.lsn
            && state.span().is_none()
            && !transaction.pending.contains_key(&name)
        {
            return Ok(None);
        }
        self.pinned.check_state(state, transaction)?;
        let view = transaction.view(name, state)?;
        self.seen.take_if(|seen| !transaction.can_remember(seen.len() + 1));
        self.seen.iter_mut().for_each(|seen| seen.push((view.shard.clone(), view.stored)));
        Ok(Some(view))
    }

    /// Lets a snapshot remember the listed states, even if not all groups were used.
    pub(crate) async fn finish(
        &mut self,
        transaction: &mut Transaction,
        node: &mut Node,
    ) -> Result<(), SqlError> {
        let is_whole = self.entries.range == KeyRange::default();
        // A snapshot can repeat the listing after concurrent deletions only if it remembers every shard.
        while is_whole && self.seen.is_some() {
            match self.next(transaction, node).await {
                Ok(Some(_)) => {}
                Ok(None) => break,
                // The statement did not use this shard.
                Err(error) if error.cause == Cause::Conflict => self.seen = None,
                Err(error) => return Err(error),
            }
        }
        let Some(seen) = self.seen.take() else { return Ok(()) };
        let prefixes = if is_whole { self.prefixes.clone() } else { Vec::new() };
        transaction.remember_listing(prefixes, seen, &node.account).await
    }

    /// Makes the commit require that no listed shard has changed, and that no other has appeared.
    pub(crate) fn guard_drop(&self, transaction: &mut Transaction) {
        transaction.dropped.extend(self.prefixes.iter().map(|prefix| (prefix.clone(), self.pinned.lsn)));
    }

    fn current_pages(&self) -> impl Iterator<Item = &Pages> {
        std::iter::once(&self.entries).chain(&self.markers)
    }

    fn bytes(&self) -> usize {
        let states = self.current_pages().map(|pages| pages.page.capacity()).sum::<usize>()
            + self.seen.as_ref().map_or(0, Vec::capacity);
        let written = self
            .current_pages()
            .chain(flatten(&self.later))
            .map(|pages| pages.written.capacity())
            .sum::<usize>();
        states * size_of::<(ShardName, State)>() + written * size_of::<ShardName>()
    }
}

impl Pages {
    fn new(prefix: String, key_start: usize, range: KeyRange, transaction: &Transaction) -> Pages {
        let written = transaction
            .written_under(&prefix)
            .filter(|name| range.contains(&name.as_str()[key_start..]))
            .cloned()
            .collect();
        let after =
            range.before_start().map_or_else(String::new, |key| [&prefix[..key_start], &key].concat());
        let after = (prefix.len() <= SHARD_NAME_BYTES_MAX).then_some(after);
        Pages { prefix, key_start, range, page: VecDeque::new(), after, written }
    }

    fn needs_page(&self) -> bool {
        self.page.is_empty() && self.after.is_some()
    }

    /// Reads the next page, if it is needed.
    async fn read(
        &mut self,
        node: &mut Node,
        pinned: &Pinned,
        transaction: &Transaction,
    ) -> Result<(), SqlError> {
        let Some(after) = self.after.take_if(|_| self.page.is_empty()) else { return Ok(()) };
        let is_first = self.page.capacity() == 0;
        let is_short = is_first || node.account.room() < 1 << 20;
        let limit = if is_short { FIRST_PAGE_SHARDS } else { PAGE_SHARDS };
        let (page, more, _) =
            node.list_page(&self.prefix, after, limit, Consistency::AtLeast(pinned.lsn)).await?;
        let last = page.last().map(|last| last.name.as_str());
        let last = last.filter(|last| more && !self.range.ends_before(&last[self.key_start..]));
        self.after = last.map(|last| resume_after(&self.prefix, last));
        self.page.reserve_exact(page.len());
        let is_selected =
            |name: &str| covers(&self.prefix, name) && self.range.contains(&name[self.key_start..]);
        for info in page.into_iter().filter(|info| is_selected(info.name.as_str())) {
            let state = pinned.state(node, &info.name, State::of(&info), transaction).await?;
            self.page.push_back((info.name, state));
        }
        node.check_expiry(&self.prefix, pinned.lsn)
    }

    fn peek(&self) -> Option<&ShardName> {
        self.page.front().map(|(name, _)| name).into_iter().chain(self.written.front()).min()
    }

    fn pop(&mut self) -> Option<(ShardName, State)> {
        let order = match (self.page.front(), self.written.front()) {
            (Some((stored, _)), Some(written)) => stored.cmp(written),
            (Some(_), None) => std::cmp::Ordering::Less,
            (None, _) => std::cmp::Ordering::Greater,
        };
        let written = if order.is_ge() { self.written.pop_front() } else { None };
        if order.is_le() { self.page.pop_front() } else { Some((written?, State::Unwritten)) }
    }
}

impl Transaction {
    /// The shards that this transaction has written and the prefix [covers], in order.
    pub(super) fn written_under(&self, prefix: &str) -> impl Iterator<Item = &ShardName> {
        let names =
            self.pending.range::<str, _>((Bound::Included(prefix), Bound::Unbounded)).map(|(name, _)| name);
        names
            .take_while(move |name| name.as_str().starts_with(prefix))
            .filter(move |name| covers(prefix, name.as_str()))
    }
}

fn flatten(pages: &VecDeque<(Pages, Option<Pages>)>) -> impl Iterator<Item = &Pages> {
    pages.iter().flat_map(|(entries, markers)| std::iter::once(entries).chain(markers))
}

/// Where a listing continues after `last`. It skips the other tables that lie within the native table's range.
fn resume_after(prefix: &str, last: &str) -> String {
    if covers(prefix, last) {
        return last.into();
    }
    let markers = if prefix.starts_with(MARKERS) { MARKERS } else { "" };
    format!("{markers}{RESERVED}{}", char::MAX).max(last.into())
}

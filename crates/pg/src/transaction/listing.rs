//! Lists a table's groups a page at a time, in key order and as of one LSN.
//!
//! Other clients write between two pages. A [`Pin`] keeps the earlier bounds of the shards that they change.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use headwater_node::memory::Account;
use headwater_node::pace;
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::{Consistency, Lsn, ShardName};
use headwater_shard_log::{Pin, ShardLog};

use super::{Group, Transaction, View};
use crate::error::{Cause, SqlError};
use crate::node::{Node, State};
use crate::rows::Held;
use crate::table::{MARKERS, RESERVED, Shape, Table, covers};

/// The shards in the first page. Most statements with a `LIMIT` need no more.
const FIRST_PAGE_SHARDS: u32 = 64;
/// The shards in a later page. Nothing is applied while the node reads one.
const PAGE_SHARDS: u32 = 512;
/// The limit on one listing's before-images.
const PIN_BYTES_MAX: u64 = 64 << 20;

pub(crate) struct Listing {
    /// The length of the table's prefix, which a key omits.
    prefix_bytes: usize,
    entries: Pages,
    /// `None` if the table's shape has no markers.
    markers: Option<Pages>,
    lsn: Lsn,
    /// The log that all pages must come from.
    log: Option<Arc<ShardLog>>,
    pin: Option<Pin>,
    /// Every listed state, as long as the transaction could remember them all.
    seen: Option<Vec<(ShardName, State)>>,
    held: Held,
}

/// The shards that one prefix [covers].
struct Pages {
    prefix: String,
    page: VecDeque<(ShardName, State)>,
    /// The name after which the next page starts; `None` after the last page.
    after: Option<String>,
    /// The shards that the transaction has written. The node may not have them.
    written: VecDeque<ShardName>,
}

impl Listing {
    /// Starts to list the groups of a table whose shards start with `prefix`.
    pub(crate) async fn start(
        transaction: &mut Transaction,
        node: &mut Node,
        table: &Table,
        prefix: &str,
        level: Consistency,
    ) -> Result<Listing, SqlError> {
        let entries = Pages::new(prefix.into(), transaction);
        let markers =
            (table.shape == Shape::Log).then(|| Pages::new(format!("{MARKERS}{prefix}"), transaction));
        let prefixes: Vec<_> =
            std::iter::once(&entries).chain(&markers).map(|pages| pages.prefix.clone()).collect();
        let log = node.shared.current.shard_log();
        let loads = log.as_ref().map(|log| log.loads());
        let (_, barrier) = node.states(&[], transaction.snapshot.map_or(level, Consistency::AtLeast)).await?;
        let pin = log.as_ref().map(|log| pin(log, prefixes.clone(), &node.account));
        // The barrier shows that the log is at one LSN, unless a checkpoint has been loaded since.
        let pin = pin.filter(|_| log.as_ref().map(|log| log.loads()) == loads);
        let lsn = transaction.snapshot.unwrap_or(pin.as_ref().map_or(barrier, |pin| pin.lsn().max(barrier)));
        // Even an error can show the client something about the rows.
        for prefix in prefixes {
            transaction.remember_prefix(prefix, lsn, &node.account)?;
        }
        let seen = transaction.can_remember(0).then(Vec::new);
        let held = Held::new(&node.account);
        Ok(Listing { prefix_bytes: table.prefix.len(), entries, markers, lsn, log, pin, seen, held })
    }

    pub(crate) fn pin(&self) -> Option<&Pin> {
        self.pin.as_ref()
    }

    /// The next group that has rows. Call [`Listing::finish`] after the last one that is used.
    pub(crate) async fn next(
        &mut self,
        transaction: &Transaction,
        node: &mut Node,
    ) -> Result<Option<Group>, SqlError> {
        loop {
            pace().await;
            while self.all_pages().any(Pages::needs_page) {
                for pages in std::iter::once(&mut self.entries).chain(&mut self.markers) {
                    pages.read(node, self.lsn, self.pin.as_ref()).await?;
                }
                if node.shared.current.shard_log().as_ref().map(Arc::as_ptr)
                    != self.log.as_ref().map(Arc::as_ptr)
                {
                    return Err(SqlError::moved("the node changed its role while the table was listed"));
                }
                self.held.resize(self.bytes())?;
                pace().await;
            }
            let owner =
                self.markers.as_ref().and_then(Pages::peek).map(|name| &name.as_str()[MARKERS.len()..]);
            let (has_entries, has_marker) = match (self.entries.peek().map(ShardName::as_str), owner) {
                (None, None) => return Ok(None),
                (Some(shard), Some(owner)) => (shard <= owner, owner <= shard),
                (shard, owner) => (shard.is_some(), owner.is_some()),
            };
            let entries = has_entries.then(|| self.entries.pop()).flatten();
            let marker = self.markers.as_mut().filter(|_| has_marker).and_then(Pages::pop);
            let (entries, marker) = (self.view(transaction, entries)?, self.view(transaction, marker)?);
            let only_marker = || {
                let owner = ShardName::new(&marker.as_ref()?.shard.as_str()[MARKERS.len()..]).ok()?;
                Some(View::of(owner, State::Unwritten))
            };
            if let Some(entries) = entries.or_else(only_marker) {
                let key = Bytes::copy_from_slice(&entries.shard.as_str().as_bytes()[self.prefix_bytes..]);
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
    ) -> Result<Option<View>, SqlError> {
        let Some((name, state)) = listed else { return Ok(None) };
        if state.lsn() <= self.lsn && state.span().is_none() && !transaction.pending.contains_key(&name) {
            return Ok(None);
        }
        if state.lsn() > self.lsn && transaction.snapshot.is_none() {
            return Err(SqlError::moved("too many shards changed while the table was listed"));
        }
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
        // A snapshot can repeat the listing after concurrent changes only if it remembers every shard.
        while self.seen.is_some() {
            match self.next(transaction, node).await {
                Ok(Some(_)) => {}
                Ok(None) => break,
                // The statement did not use this shard.
                Err(error) if error.cause == Cause::Conflict => self.seen = None,
                Err(error) => return Err(error),
            }
        }
        let Some(seen) = self.seen.take() else { return Ok(()) };
        let prefixes = self.all_pages().map(|pages| pages.prefix.clone()).collect();
        transaction.remember_listing(prefixes, seen, &node.account).await
    }

    /// Makes the commit require that no listed shard has changed, and that no other has appeared.
    pub(crate) fn guard_drop(&self, transaction: &mut Transaction) {
        transaction.dropped.extend(self.all_pages().map(|pages| (pages.prefix.clone(), self.lsn)));
    }

    fn all_pages(&self) -> impl Iterator<Item = &Pages> {
        std::iter::once(&self.entries).chain(&self.markers)
    }

    fn bytes(&self) -> usize {
        let states = self.all_pages().map(|pages| pages.page.capacity()).sum::<usize>()
            + self.seen.as_ref().map_or(0, Vec::capacity);
        let written = self.all_pages().map(|pages| pages.written.capacity()).sum::<usize>();
        states * size_of::<(ShardName, State)>() + written * size_of::<ShardName>()
    }
}

impl Pages {
    fn new(prefix: String, transaction: &Transaction) -> Pages {
        let written = transaction.written_under(&prefix).cloned().collect();
        let after = (prefix.len() <= SHARD_NAME_BYTES_MAX).then(String::new);
        Pages { prefix, page: VecDeque::new(), after, written }
    }

    fn needs_page(&self) -> bool {
        self.page.is_empty() && self.after.is_some()
    }

    /// Reads the next page, if it is needed. A shard that changed after `lsn` has its pinned state, if there is one.
    async fn read(&mut self, node: &mut Node, lsn: Lsn, pin: Option<&Pin>) -> Result<(), SqlError> {
        let Some(after) = self.after.take_if(|_| self.page.is_empty()) else { return Ok(()) };
        let is_short = after.is_empty() || node.account.room() < 1 << 20;
        let limit = if is_short { FIRST_PAGE_SHARDS } else { PAGE_SHARDS };
        let (page, more, _) = node.list_page(&self.prefix, after, limit, Consistency::AtLeast(lsn)).await?;
        self.after = page.last().filter(|_| more).map(|last| resume_after(&self.prefix, last.name.as_str()));
        self.page.reserve_exact(page.len());
        for info in page.into_iter().filter(|info| covers(&self.prefix, info.name.as_str())) {
            let state = match pin.filter(|_| info.lsn > lsn).and_then(|pin| pin.before(&info.name)) {
                Some(pinned) => pinned.as_ref().map_or(State::Unwritten, State::of),
                None => State::of(&info),
            };
            self.page.push_back((info.name, state));
        }
        Ok(())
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

/// Pins the shards that the prefixes [cover](covers). The account pays for each image before it is saved.
fn pin(log: &Arc<ShardLog>, prefixes: Vec<String>, account: &Account) -> Pin {
    // The other half is for the statement's pages and rows.
    let (bytes_max, mut held) = ((account.room() / 2).min(PIN_BYTES_MAX), Held::new(account));
    log.pin(
        move |name| prefixes.iter().any(|prefix| covers(prefix, name)),
        move |bytes| bytes as u64 <= bytes_max && held.resize(bytes).is_ok(),
    )
}

/// Where a listing continues after `last`. It skips the other tables that lie within the native table's range.
fn resume_after(prefix: &str, last: &str) -> String {
    if covers(prefix, last) {
        return last.into();
    }
    let markers = if prefix.starts_with(MARKERS) { MARKERS } else { "" };
    format!("{markers}{RESERVED}{}", char::MAX).max(last.into())
}

//! Brings the copies of all shards to one LSN.
//!
//! Each round copies what is missing of one snapshot. If entries were removed first, the next round takes a later
//! snapshot. Those rounds buffer the difference in memory, so that a slow disk does not make them lose the race again.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::mem;

use futures_util::{StreamExt, stream};
use headwater_client::{Client, ClientError, Snapshot, SnapshotReader};
use headwater_protocol::{Lsn, ShardName};
use thiserror::Error;

use super::destination::Destination;
use super::shard::ShardCopy;
use super::{SHARDS_AT_ONCE, is_exported};
use crate::output::Progress;

/// The memory for entries that are not written yet.
const BUFFER_BYTES_MAX: usize = 128 << 20;
/// Consecutive rounds that may fail to lower the number of pending shards.
const STALLS_MAX: u32 = 100;
/// How many of those may be slow, because they wrote to the disk or lost their node. A round that copies a
/// page before it loses its node restarts this count.
const SLOW_STALLS_MAX: u32 = 4;

/// Why an export is not a snapshot.
#[derive(Debug, Error)]
pub(super) enum NoSnapshot {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("entries were repeatedly truncated or deleted before they could be copied")]
    Overtaken,
}

#[derive(Default)]
pub(super) struct Copies {
    /// The copies that match the latest snapshot, or have failed.
    pub(super) done: BTreeMap<ShardName, ShardCopy>,
    pub(super) pending: BTreeMap<ShardName, ShardCopy>,
}

impl Copies {
    /// Makes a shard pending, and adds it if it is new.
    pub(super) fn reopen(&mut self, name: ShardName, destination: &Destination) -> &mut ShardCopy {
        let count = self.len();
        self.pending.entry(name).or_insert_with_key(|name| {
            let new = || ShardCopy::new(name.clone(), destination.shard_dir(count));
            self.done.remove(name).unwrap_or_else(new)
        })
    }

    fn len(&self) -> usize {
        self.done.len() + self.pending.len()
    }

    /// Runs rounds until no shard is pending. Returns the LSN of the last snapshot.
    ///
    /// After an error, copies remain done only if the cluster still has their history.
    pub(super) async fn converge(
        &mut self,
        client: &Client,
        prefix: &str,
        (mut reader, mut snapshot): (SnapshotReader, Snapshot),
        destination: &Destination<'_>,
        progress: &Progress,
    ) -> Result<Lsn, NoSnapshot> {
        let (mut fewest, mut stalls, mut slow_stalls) = (usize::MAX, 0, 0);
        let room = Cell::new(0);
        loop {
            let (lsn, pages) = (snapshot.lsn, self.pages());
            self.set_goals(snapshot, destination);
            let error = self.fetch(&reader, &room, progress).await;
            if self.pending.is_empty() {
                return Ok(lsn);
            }
            stalls += 1;
            slow_stalls += u32::from(error.is_some() || room.get() == 0);
            if self.pending.len() < fewest {
                (fewest, stalls, slow_stalls) = (self.pending.len(), 0, 0);
            } else if error.is_some() && self.pages() > pages {
                slow_stalls = 0;
            }
            if stalls == STALLS_MAX || slow_stalls == SLOW_STALLS_MAX {
                self.reconnect(client, prefix, &reader, &room).await?;
                return Err(error.map_or(NoSnapshot::Overtaken, NoSnapshot::Client));
            }
            // Before the next snapshot, so that these writes do not delay its scans.
            room.set(self.make_room(BUFFER_BYTES_MAX).await);
            if error.is_none()
                && let Ok(later) = reader.advance().await
            {
                snapshot = later;
            } else {
                (reader, snapshot) = self.reconnect(client, prefix, &reader, &room).await?;
            }
        }
    }

    /// Opens a new reader. Unless it confirms the history of `earlier`, all copies start again: a failover may have
    /// replaced their entries.
    async fn reconnect(
        &mut self,
        client: &Client,
        prefix: &str,
        earlier: &SnapshotReader,
        room: &Cell<usize>,
    ) -> Result<(SnapshotReader, Snapshot), ClientError> {
        let opened = earlier.reopen(client, prefix).await;
        if !opened.as_ref().is_ok_and(|(reader, _)| reader.continues(earlier)) {
            self.pending.append(&mut self.done);
            for copy in self.pending.values_mut() {
                copy.reset();
                copy.is_unconfirmed = true;
            }
            room.set(0);
        }
        opened
    }

    /// Writes out the completed copies if the buffer is more than half full. Returns its free bytes.
    pub(super) async fn make_room(&mut self, capacity: usize) -> usize {
        if self.buffered_bytes() > capacity / 2 {
            stream::iter(self.done.values_mut()).for_each_concurrent(SHARDS_AT_ONCE, ShardCopy::write).await;
        }
        capacity.saturating_sub(self.buffered_bytes())
    }

    fn buffered_bytes(&self) -> usize {
        self.all().map(ShardCopy::buffered_bytes).sum()
    }

    fn pages(&self) -> u64 {
        self.all().map(|copy| copy.pages).sum()
    }

    fn all(&self) -> impl Iterator<Item = &ShardCopy> {
        self.done.values().chain(self.pending.values())
    }

    fn set_goals(&mut self, snapshot: Snapshot, destination: &Destination) {
        for (name, state) in snapshot.shards.into_iter().filter(|(name, _)| is_exported(name)) {
            if !state.deleted || self.done.contains_key(&name) || self.pending.contains_key(&name) {
                self.reopen(name, destination).set_goal(state);
            }
        }
    }

    /// Fetches the pending shards. Stops at the reader's first error, and returns it.
    async fn fetch(
        &mut self,
        reader: &SnapshotReader,
        room: &Cell<usize>,
        progress: &Progress,
    ) -> Option<ClientError> {
        let (first_error, count) = (&OnceCell::new(), self.len());
        let mut fetched = stream::iter(mem::take(&mut self.pending))
            .map(|(name, mut copy)| async move {
                if first_error.get().is_none()
                    && let Err(error) = copy.fetch(reader, room).await
                {
                    first_error.get_or_init(|| error);
                }
                (name, copy)
            })
            .buffer_unordered(SHARDS_AT_ONCE);
        while let Some((name, copy)) = fetched.next().await {
            let copies = if copy.is_done() { &mut self.done } else { &mut self.pending };
            copies.insert(name, copy);
            progress.set_of(self.done.len() as u64, count as u64);
        }
        first_error.get().cloned()
    }
}

//! The copy of one shard, which follows the shard from snapshot to snapshot.

use std::cell::Cell;
use std::mem;
use std::path::PathBuf;

use bytes::Bytes;
use headwater_client::{ClientError, SnapshotReader};
use headwater_protocol::{Entry, Seqno, ShardInfo, ShardName};
use tokio::task::spawn_blocking;

use super::files::{self, Written};
use crate::failure::Failure;

pub(super) struct ShardCopy {
    pub(super) name: ShardName,
    pub(super) dir: PathBuf,
    /// Whether the shard is known only from a history that the cluster may have lost.
    pub(super) is_unconfirmed: bool,
    /// The number of pages scanned so far.
    pub(super) pages: u64,
    /// The lowest seqno and the head to export; none if the shard is deleted or unconfirmed.
    goal: Option<(Seqno, Seqno)>,
    /// Files below the goal stay until the copy is finished.
    written: Result<Option<Written>, Failure>,
    /// Contiguous entries that are newer than the files.
    buffered: Vec<Entry>,
}

/// A shard's part of the export.
pub(super) struct Exported {
    pub(super) name: ShardName,
    pub(super) dir: PathBuf,
    /// Whether the cluster no longer has the shard or its tombstone.
    pub(super) is_lost: bool,
    /// None if the shard was deleted or lost.
    pub(super) result: Result<Option<Written>, Failure>,
}

impl Exported {
    /// Removes the directory of a shard that is left out.
    pub(super) async fn new(
        name: ShardName,
        dir: PathBuf,
        result: Result<Option<Written>, Failure>,
    ) -> Exported {
        if !matches!(result, Ok(Some(_))) {
            files::discard(&dir).await;
        }
        Exported { name, dir, is_lost: false, result }
    }
}

impl ShardCopy {
    pub(super) fn new(name: ShardName, dir: PathBuf) -> ShardCopy {
        ShardCopy {
            name,
            dir,
            is_unconfirmed: false,
            pages: 0,
            goal: None,
            written: Ok(None),
            buffered: Vec::new(),
        }
    }

    /// Forgets the goal and all entries.
    pub(super) fn reset(&mut self) {
        (self.goal, self.written, self.buffered) = (None, Ok(None), Vec::new());
    }

    /// `state` must be of the same history as the previous goal, and not older.
    pub(super) fn set_goal(&mut self, state: ShardInfo) {
        self.is_unconfirmed = false;
        if state.deleted {
            return self.reset();
        }
        self.goal = Some((state.lo, state.head));
        self.buffered.retain(|entry| entry.seqno >= state.lo);
        if let Some(data) = state.head_data
            && self.missing() == Some((state.head, state.head))
        {
            self.buffered.push(Entry { seqno: state.head, data });
        }
    }

    /// Whether the copy has every entry of its goal, or has failed.
    pub(super) fn is_done(&self) -> bool {
        let is_copied = |(lo, head)| self.copied().is_some_and(|(first, last)| first <= lo && last == head);
        self.written.is_err() || self.goal.is_none_or(is_copied)
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        memory(&self.buffered)
    }

    /// Copies what the node still has of the goal. Entries stay in memory until `room` bytes are used up.
    pub(super) async fn fetch(
        &mut self,
        reader: &SnapshotReader,
        room: &Cell<usize>,
    ) -> Result<(), ClientError> {
        // The last entry may have come with the goal.
        let mut added = self.buffered.last().map_or(0, entry_memory);
        loop {
            room.set(room.get().saturating_sub(added));
            if room.get() == 0 {
                self.write().await;
            }
            let Some((first, last)) = self.missing() else { return Ok(()) };
            let page = reader.scan(&self.name, first, last).await?;
            match page.first() {
                None => return Ok(()),
                Some(entry) if entry.seqno != first => self.buffered.clear(),
                Some(_) => {}
            }
            self.pages += 1;
            added = memory(&page);
            // A copy, because the original keeps a whole receive buffer alive.
            let detach = |entry: Entry| Entry { data: Bytes::copy_from_slice(&entry.data), ..entry };
            self.buffered.extend(page.into_iter().map(detach));
        }
    }

    /// Leaves exactly the goal's entries in the directory. The copy must be done.
    pub(super) async fn finish(mut self) -> Exported {
        self.write().await;
        let ShardCopy { name, dir, goal, written, .. } = self;
        let result = match (written, goal) {
            (Ok(Some(written)), Some((lo, _))) if written.first < lo => {
                let (name, dir) = (name.clone(), dir.clone());
                let truncate = spawn_blocking(move || files::truncate(&name, &dir, &written, lo));
                truncate.await.expect("truncating does not panic").map(Some)
            }
            (written, _) => written,
        };
        Exported { is_lost: self.is_unconfirmed, ..Exported::new(name, dir, result).await }
    }

    /// Moves the buffered entries to the disk.
    pub(super) async fn write(&mut self) {
        let page = mem::take(&mut self.buffered);
        if !page.is_empty()
            && let Ok(so_far) = &mut self.written
        {
            let (name, dir, so_far) = (self.name.clone(), self.dir.clone(), so_far.take());
            let write = spawn_blocking(move || files::write_page(&name, &dir, so_far, &page));
            self.written = write.await.expect("writing a page does not panic").map(Some);
            if self.written.is_err() {
                // On a full disk, this leaves space for the other shards.
                files::discard(&self.dir).await;
            }
        }
    }

    /// The newest contiguous range of entries in the files and the buffer.
    fn copied(&self) -> Option<(Seqno, Seqno)> {
        let written = self.written.as_ref().ok()?.as_ref().map(|written| (written.first, written.last));
        let (Some(first), Some(last)) = (self.buffered.first(), self.buffered.last()) else { return written };
        let adjacent = written.filter(|(_, end)| end.next() == Some(first.seqno));
        Some((adjacent.map_or(first.seqno, |(start, _)| start), last.seqno))
    }

    /// The part of the goal after the copied entries.
    fn missing(&self) -> Option<(Seqno, Seqno)> {
        let (lo, head) = self.goal.filter(|_| self.written.is_ok())?;
        let next = self.copied().map_or(Some(lo), |(_, last)| last.next())?.max(lo);
        (next <= head).then_some((next, head))
    }
}

fn memory(entries: &[Entry]) -> usize {
    entries.iter().map(entry_memory).sum()
}

fn entry_memory(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len()
}

//! The interface to the storage of evicted entries.

use std::any::Any;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use headwater_protocol::{Entry, Lsn, PackedMeta, Seqno, ShardName};
use tokio::sync::oneshot;

use crate::feed::Window;
use crate::retention::Search;
use crate::{Cold, ShardLog};

/// A read of evicted entries. It is planned under the shard's lock, and executed without it (H4).
#[derive(Clone, Debug)]
pub struct ColdRead {
    /// The shard.
    pub shard: ShardName,
    /// Its evicted entries when the read was planned.
    pub cold: Cold,
    /// Those that are wanted.
    pub seqnos: Range<u64>,
    /// Whether it starts with the last one.
    pub is_descending: bool,
    /// The read ends with the entry that takes its [memory](crate::entries_memory) to this size.
    pub memory_max: u64,
    /// The read ends before a larger entry, or fails with [`LargeEntry`] if that is the first. Entries of up to 64 KiB pass.
    pub entry_bytes_max: u64,
}

/// The payload of the error of a read whose first entry has this size, which exceeds its limit.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the entry has {bytes} bytes")]
pub struct LargeEntry {
    /// The size of its data.
    pub bytes: u64,
}

impl LargeEntry {
    /// The error for an entry of `bytes`.
    pub fn error(bytes: u64) -> io::Error {
        io::Error::other(LargeEntry { bytes })
    }
}

impl ColdRead {
    /// Reads one evicted entry, whose LSN is known.
    pub fn of_entry(shard: &ShardName, seqno: Seqno, lsn: Lsn) -> ColdRead {
        let mut cold = Cold::starting_at(seqno.get(), lsn);
        cold.extend(1, 0, lsn..=lsn);
        ColdRead::new(shard, &cold, cold.seqnos(), false, 1)
    }

    /// Reads the evicted ones among `seqnos`.
    pub fn new(
        shard: &ShardName,
        cold: &Cold,
        seqnos: Range<u64>,
        is_descending: bool,
        memory_max: u64,
    ) -> ColdRead {
        let seqnos = seqnos.start.max(cold.seqnos().start)..seqnos.end.min(cold.seqnos().end);
        ColdRead {
            shard: shard.clone(),
            cold: cold.clone(),
            seqnos,
            is_descending,
            memory_max,
            entry_bytes_max: u64::MAX,
        }
    }
}

/// The first entries of a [`ColdRead`], without gaps. There are none only if a committed record has removed the first.
pub type ColdEntries = io::Result<Vec<(Entry, PackedMeta)>>;

/// Whether eviction will free memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Relief {
    /// Too little can be evicted, or eviction is off.
    None,
    /// Entries are being evicted.
    Coming,
    /// The entries come from a checkpoint, and can be evicted once the log has been applied up to them.
    AfterReplay,
    /// Entries could be evicted, but writing them fails with this error.
    Blocked(String),
}

/// Holds the entries that a log has evicted.
pub trait ColdStore: Any + Send + Sync {
    /// Reads on the calling thread.
    fn read(&self, read: &ColdRead) -> ColdEntries;

    /// Reads on another thread. Dropping the receiver cancels a read that has not started.
    fn submit(self: Arc<Self>, read: ColdRead) -> oneshot::Receiver<ColdEntries>;

    /// Adds the live entries of `log` under `prefixes` to `window`, and ends that where it stopped reading. None of them is
    /// below the LSN `first`. It reads on the calling thread.
    fn collect(
        &self,
        log: &ShardLog,
        prefixes: &[String],
        first: Lsn,
        window: &mut Window<'_>,
    ) -> io::Result<()>;

    /// Advances searches, which are sorted by shard, on the calling thread. One stays incomplete if its next entry has been
    /// removed or is unreadable, or once `should_stop`. An error holds up only those that need its file.
    fn search(&self, searches: &mut [Search], should_stop: &dyn Fn(&[Search]) -> bool) -> io::Result<()>;

    /// The LSN up to which it has all entries, and the LSN from which a state that uses it is complete (H3). `None` if
    /// checkpoints cannot refer to it.
    fn coverage(&self) -> Option<(Lsn, Lsn)> {
        None
    }

    /// Announces a checkpoint that needs the entries up to this LSN. Those that it lacks count as lost (H7).
    fn expect_entries_to(&self, _: Lsn) {}

    /// Evicts heads that it already has, if `log` is short of memory. Call it while a checkpoint is loaded or replayed.
    fn evict_stored_heads(&self, _: &ShardLog) {}

    /// Whether the memory usage may rise to this for a head that has been read.
    fn may_restore_head(&self, _: u64) -> bool {
        false
    }

    /// The LSN after which no read waits for the archive.
    fn offloaded_end(&self) -> Lsn;

    /// Reports the log's memory usage after changes. It does not block.
    fn observe(&self, used: u64);

    /// Requests an eviction, because the usage `used` leaves too little room.
    fn relieve(&self, used: u64) -> Relief;

    /// The memory that eviction could not free when it last checked.
    fn unevictable(&self) -> u64;
}

/// The error for a read of evicted entries from a log without a store. It has some only if they were lost (H7).
pub fn not_loaded() -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        "one was corrupt or missing when this node joined; repair it, then restart this node",
    )
}

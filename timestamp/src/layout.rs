use std::ops::RangeInclusive;

use headwater_protocol::Seqno;
use headwater_protocol::regions::BELL_WORDS;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The maximum number of shard slots or page slots: 16 Mi, which take 128 MiB.
pub const SLOTS_MAX: u32 = 16 << 20;

/// Word index of the epoch whose timestamps the table holds (R6).
const EPOCH: usize = BELL_WORDS;
/// Word index of the global timestamp.
const GLOBAL: usize = EPOCH + 1;
/// Word index of the first shard slot.
const SHARDS: usize = GLOBAL + 1;

/// Seed of the hash of a shard's name for its pages, so that shards which share a slot do not also share their pages'.
const PAGE_SEED: u64 = 1;

/// The layout of the timestamp table. The RW sends it in the handshake, so both sides agree.
///
/// The region consists of these 64-bit words:
///
/// | words | contents |
/// | --- | --- |
/// | [`BELL_WORDS`] | the transport's doorbell |
/// | 1 | epoch |
/// | 1 | global timestamp |
/// | `shard_slots` | shard timestamps |
/// | `page_slots` | page timestamps |
///
/// ```text
/// shard slot = XXH3-64(name) mod shard_slots
/// page       = seqno / page_entries
/// page slot  = (XXH3-64(name, seed 1) mod page_slots + page mod page_slots) mod page_slots
/// ```
///
/// A timestamp is at least the LSN of the last change stamped into its word.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Layout {
    /// The number of slots shared by shards; 1 to [`SLOTS_MAX`].
    pub shard_slots: u32,
    /// The number of slots shared by pages; 1 to [`SLOTS_MAX`].
    pub page_slots: u32,
    /// The number of seqnos per page; at least 1.
    pub page_entries: u32,
}

/// Why a layout is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum InvalidLayout {
    /// `shard_slots` is out of bounds.
    #[error("shard_slots must be 1 to {SLOTS_MAX}, not {0}")]
    ShardSlots(u32),
    /// `page_slots` is out of bounds.
    #[error("page_slots must be 1 to {SLOTS_MAX}, not {0}")]
    PageSlots(u32),
    /// `page_entries` is 0.
    #[error("page_entries must be at least 1")]
    PageEntries,
}

impl Layout {
    /// Checks the bounds. Validate a layout from a file or a peer before calling any other method.
    pub fn validate(&self) -> Result<(), InvalidLayout> {
        let slots = 1..=SLOTS_MAX;
        if !slots.contains(&self.shard_slots) {
            Err(InvalidLayout::ShardSlots(self.shard_slots))
        } else if !slots.contains(&self.page_slots) {
            Err(InvalidLayout::PageSlots(self.page_slots))
        } else if self.page_entries == 0 {
            Err(InvalidLayout::PageEntries)
        } else {
            Ok(())
        }
    }

    /// The size of the region, in words.
    pub fn words(&self) -> usize {
        self.pages() + self.page_slots as usize
    }

    /// The index of the word that holds the table's epoch (R6).
    pub fn epoch(&self) -> usize {
        EPOCH
    }

    /// The index of the global timestamp, the LSN of the last change to any shard.
    pub fn global(&self) -> usize {
        GLOBAL
    }

    /// The index of a shard's timestamp. Other shards may share it (R4).
    pub fn shard(&self, shard: &str) -> usize {
        SHARDS + slot(xxh3_64(shard.as_bytes()), self.shard_slots)
    }

    /// The index of a page's timestamp. Other pages may share it (R4). Consecutive pages have consecutive
    /// words, wrapping around at the end.
    pub fn page(&self, shard: &str, page: u64) -> usize {
        self.pages() + slot(self.page_base(shard) + page % u64::from(self.page_slots), self.page_slots)
    }

    /// The indexes for a range of a shard's pages, without duplicates.
    pub fn page_words(&self, shard: &str, pages: RangeInclusive<u64>) -> impl Iterator<Item = usize> {
        let layout = *self;
        let base = self.page_base(shard) + pages.start() % u64::from(self.page_slots);
        let count = (pages.end() - pages.start() + 1).min(u64::from(self.page_slots));
        (base..base + count).map(move |n| layout.pages() + slot(n, layout.page_slots))
    }

    /// The page of a shard's seqno.
    pub fn page_of(&self, seqno: Seqno) -> u64 {
        seqno.get() / u64::from(self.page_entries)
    }

    /// The pages that a scan can touch, given the RO's own `(lo, head)` (R3). If none of them is stamped past
    /// the RO's applied LSN, no unapplied change affects the scan's entries or whether there are more.
    ///
    /// They are the pages of `[max(from, lo), min(max(from, lo) + limit, head + 1)]`. This range includes the
    /// scan's first entry, which any truncate that affects the result removes. It also includes the next
    /// append, unless the limit ends the scan earlier. Nothing follows [`Seqno::MAX`].
    ///
    /// For a scan from beyond `head + 1` that interval is empty, and checking nothing could miss acknowledged
    /// entries. The result stays empty until `head + 1` is appended, so the scan checks that page.
    pub fn scan_pages(&self, bounds: (Seqno, Seqno), from: Seqno, limit: u32) -> RangeInclusive<u64> {
        let (lo, head) = bounds;
        debug_assert!(lo <= head, "a shard's bounds are [{lo}, {head}]");
        let next = head.next().unwrap_or(head);
        let first = from.max(lo).min(next);
        let last = Seqno::new(first.get() + u64::from(limit)).map_or(next, |last| last.min(next));
        self.page_of(first)..=self.page_of(last)
    }

    /// The pages that a read of the head can touch: those of `[head, head + 1]` (R3).
    pub fn head_pages(&self, head: Seqno) -> RangeInclusive<u64> {
        self.page_of(head)..=self.page_of(head.next().unwrap_or(head))
    }

    /// The word of the first page slot.
    fn pages(&self) -> usize {
        SHARDS + self.shard_slots as usize
    }

    /// The slot of a shard's page 0.
    fn page_base(&self, shard: &str) -> u64 {
        xxh3_64_with_seed(shard.as_bytes(), PAGE_SEED) % u64::from(self.page_slots)
    }
}

fn slot(n: u64, slots: u32) -> usize {
    (n % u64::from(slots)) as usize
}

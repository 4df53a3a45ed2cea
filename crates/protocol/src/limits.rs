//! The limits that both sides of a connection rely on.

use std::ops::RangeInclusive;

use crate::PackedMeta;

/// The maximum length of a shard name.
pub const SHARD_NAME_BYTES_MAX: usize = 1024;

/// The default maximum entry size: 16 MiB.
pub const ENTRY_BYTES_MAX_DEFAULT: usize = 16 << 20;

/// The maximum entry size in any configuration: 64 MiB.
pub const ENTRY_BYTES_MAX: usize = 64 << 20;

/// The maximum length of a cluster name; the minimum is 1.
pub const CLUSTER_NAME_BYTES_MAX: usize = 64;

/// The valid sizes of a segment's log data. The size must be a power of two.
pub const SEGMENT_BYTES: RangeInclusive<u64> = 64 << 10..=1 << 30;

/// The maximum size of a frame between client and node, excluding the length word.
pub const FRAME_BYTES_MAX: usize = 80 << 20;

/// The maximum number of entries in a scan response.
pub const SCAN_ENTRIES_MAX: u32 = 100_000;

/// The maximum data size of a scan response. The first entry is returned whatever its size.
pub const SCAN_BYTES_MAX: u32 = 8 << 20;

/// The maximum number of names in a shard listing.
pub const SHARDS_NAMES_MAX: u32 = 10_000;

/// The maximum number of operations in an atomic commit.
pub const COMMIT_OPERATIONS_MAX: usize = 10_000;

/// The maximum number of conditions in an atomic commit.
pub const COMMIT_CONDITIONS_MAX: usize = 10_000;

/// The maximum number of an atomic commit's conditions that concern a prefix. Each can visit many shards.
pub const COMMIT_PREFIXES_MAX: usize = 100;

/// The maximum number of shards in one read of heads.
pub const HEADS_MAX: usize = 10_000;

/// The maximum data size of one read of heads.
pub const HEADS_BYTES_MAX: usize = ENTRY_BYTES_MAX;

const _: () =
    assert!(HEADS_MAX * (SHARD_NAME_BYTES_MAX + 64 + PackedMeta::BYTES) + HEADS_BYTES_MAX < FRAME_BYTES_MAX);

// A frame carries one entry of the largest size beside a name and a few words, or a scan's worth of entries whose
// last one may exceed the byte cap.
const _: () = assert!(
    ENTRY_BYTES_MAX + SCAN_BYTES_MAX as usize + SCAN_ENTRIES_MAX as usize * (12 + PackedMeta::BYTES) + 4096
        < FRAME_BYTES_MAX
);
const _: () = assert!(SHARDS_NAMES_MAX as usize * (SHARD_NAME_BYTES_MAX + 2) < FRAME_BYTES_MAX);

/// How long a node serves a block of a history file from its cache (H9).
pub const CACHE_AGE_MAX: std::time::Duration = std::time::Duration::from_secs(5);

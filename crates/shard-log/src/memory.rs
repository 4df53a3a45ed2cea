//! The memory that entries and shards take, as the memory quota counts it.
//!
//! The figures are upper bounds for a 64-bit glibc heap. They depend only on what is in memory.

use headwater_protocol::{PackedMeta, ShardName};

/// A slot in a queue that has just grown (48), the allocation's header and padding (32), and the reference count
/// that the first read allocates (32).
const ENTRY_BYTES: u64 = 112;
/// A slot in the queue of metadata that has just grown.
const META_BYTES: u64 = 24;
/// A slot in a map that has just grown, the name's index entry and allocation, and the queues' header, less the
/// slots that the head does not use.
///
/// A truncate must never raise the usage, so a shard's removal counts as part of it. That is an exception to the upper
/// bounds: it fits only because a shard's slots and allocations are rarely all at their worst.
const SHARD_BYTES: u64 = 320;
/// A row of a packed table with a removal, and its share of a block. Deleting a shard never raises the usage.
const TOMBSTONE_BYTES: u64 = 80;
/// The same for an idle shard, and each of its marks. Most take far less. A long, truncated one can take a little more.
const IDLE_BYTES: u64 = 80;
const IDLE_MARK_BYTES: u64 = 6;

/// The memory of `entries` entries with `data_bytes` of data in total.
#[inline]
pub const fn entries_memory(entries: u64, data_bytes: u64) -> u64 {
    entries.saturating_mul(ENTRY_BYTES).saturating_add(data_bytes)
}

/// The additional memory of `entries` entries that have an LSN and a time.
#[inline]
pub const fn metas_memory(entries: u64) -> u64 {
    entries.saturating_mul(META_BYTES)
}

/// The memory of a shard, without its entries.
#[inline]
pub fn shard_memory(name: &ShardName) -> u64 {
    shards_memory(1, name.as_str().len() as u64)
}

/// The memory of `shards` shards with `name_bytes` of names in total, without their entries.
#[inline]
pub const fn shards_memory(shards: u64, name_bytes: u64) -> u64 {
    shards.saturating_mul(SHARD_BYTES).saturating_add(name_bytes)
}

/// The memory of an idle shard without its name.
pub(crate) const fn idle_memory(marks: u64) -> u64 {
    IDLE_BYTES + marks * IDLE_MARK_BYTES
}

/// The memory of a tombstone.
pub fn tombstone_memory(name: &ShardName) -> u64 {
    TOMBSTONE_BYTES + name.as_str().len() as u64
}

/// About what a checkpoint takes beside the data, if all shards and tombstones take `names_memory`. In it, an entry has its
/// metadata and length, and each of the `active` shards takes as much as an idle one.
pub(crate) const fn checkpoint_overhead(entries: u64, active: u64, names_memory: u64) -> u64 {
    entries * (PackedMeta::BYTES as u64 + 4)
        + names_memory.saturating_sub(active * (SHARD_BYTES - IDLE_BYTES))
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use bytes::Bytes;
    use headwater_protocol::{Lsn, Seqno};

    use super::*;
    use crate::{ShardLog, Step, StepKind};

    #[test]
    fn a_removal_adds_nothing_to_the_usage() {
        let (log, name, seqno) =
            (ShardLog::new(), ShardName::new("name").unwrap(), |n| Seqno::new(n).unwrap());
        let adding = |kind, n| Step::adding(kind, name.clone(), seqno(n), Bytes::new());
        let removing = |kind, n| Step::removing(kind, name.clone(), seqno(n), seqno(n));
        let replace =
            |kind, n| vec![adding(kind, n), adding(StepKind::Append, n + 1), removing(StepKind::Truncate, n)];
        let one_entry = SHARD_BYTES + 4 + ENTRY_BYTES + META_BYTES;
        log.record(Lsn::ZERO, None).start_meta();
        for (lsn, (steps, expected)) in (1..).zip([
            (replace(StepKind::Append, 0), one_entry),
            (vec![removing(StepKind::Delete, 1)], TOMBSTONE_BYTES + 4),
            (replace(StepKind::Recreate, 2), one_entry),
        ]) {
            log.record(Lsn::new(lsn), Some(0)).commit(steps).unwrap();
            assert_eq!(log.memory_bytes(), expected, "{lsn}");
        }
    }

    #[test]
    fn usage_follows_the_contents_however_they_came_about() {
        let (log, name) = (ShardLog::new(), ShardName::new("name").unwrap());
        let (seqno, data) = (|n| Seqno::new(n).unwrap(), Bytes::from_static(b"abc"));
        let adding = |kind, n| Step::adding(kind, name.clone(), seqno(n), data.clone());
        let removing = |kind, n| Step::removing(kind, name.clone(), seqno(n), seqno(n));
        let (one_entry, tombstone) = (SHARD_BYTES + 4 + ENTRY_BYTES + 3, TOMBSTONE_BYTES + 4);
        for (lsn, (step, expected)) in (1..).zip([
            (adding(StepKind::Append, 0), one_entry),
            (adding(StepKind::Append, 1), one_entry + ENTRY_BYTES + 3),
            (removing(StepKind::Truncate, 0), one_entry),
            (removing(StepKind::Delete, 1), tombstone),
            (adding(StepKind::Recreate, 5), one_entry),
        ]) {
            log.record(Lsn::new(lsn), None).commit(vec![step]).unwrap();
            assert_eq!(log.memory_bytes(), expected, "{lsn}");
        }
        for log in [log, ShardLog::new()] {
            for lsn in [10, 11] {
                log.install_tombstone(name.clone(), seqno(lsn), Lsn::new(lsn));
                assert_eq!(log.memory_bytes(), tombstone);
            }
            for lsn in [12, 13] {
                log.install(name.clone(), seqno(lsn), Lsn::new(lsn), VecDeque::from([data.clone()]));
                assert_eq!(log.memory_bytes(), one_entry);
            }
        }
    }
}

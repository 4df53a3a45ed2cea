//! Decides what to evict and what to compact, without I/O.

use std::ops::Range;

use headwater_protocol::Lsn;
use headwater_protocol::status::DiskStatus;
use headwater_shard_log::{Census, HeadCensus};

/// The memory of the entries in one new layer, roughly.
pub(super) const LAYER_BYTES_MAX: u64 = 64 << 20;
/// Layers are merged up to this size because they are small.
const MERGED_BYTES_MAX: u64 = 16 << 20;
/// What one request to the archive reads in any case.
const REQUEST_BYTES: u64 = 64 << 10;
const MERGED_MIN: usize = 8;
pub(super) const MERGED_MAX: usize = 32;
/// The free disk space that optional work leaves to the log in any case.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// When a node evicts entries. By default it never does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    quota: u64,
    evict_above: Option<u64>,
    /// The usage up to which heads that are read return to memory.
    restore_below: u64,
    pub(super) offload_above: Option<u64>,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::new(u64::MAX, None)
    }
}

impl Limits {
    /// Keeps the state within `quota`, and the entries below the heads within `evict_above`.
    pub fn new(quota: u64, evict_above: Option<u64>) -> Limits {
        let limits = Limits { quota, evict_above, restore_below: 0, offload_above: None };
        // Reads leave the last of the quota to writes.
        Limits { restore_below: quota.saturating_sub(limits.batch_min()), ..limits }
    }

    /// Evicts nothing. A checkpoint can still have idle shards, whose heads then take up to half of `quota` for good.
    pub fn without_eviction(quota: u64) -> Limits {
        Limits { restore_below: quota / 2, ..Limits::default() }
    }

    pub(super) fn evicts(self) -> bool {
        self.quota < u64::MAX || self.evict_above.is_some()
    }

    /// Also keeps the layers on the disk within `offload_above`, as far as the archive has them.
    #[must_use]
    pub fn offloading(self, offload_above: Option<u64>) -> Limits {
        Limits { offload_above, ..self }
    }

    /// The size of the read cache. It comes out of the memory that the node leaves beside its quota.
    pub(super) fn cache_bytes(self) -> u64 {
        if self.quota == u64::MAX { 8 << 20 } else { (self.quota / 32).clamp(1 << 20, 64 << 20) }
    }

    /// The size from which layers are clustered. Writing one takes up to a tenth of its size in memory. `None` if
    /// offloading such a layer would take the recent history from the disk.
    pub(super) fn clustered_bytes(self) -> Option<u64> {
        let bytes = (self.quota / 2).clamp(MERGED_BYTES_MAX, 2 * LAYER_BYTES_MAX);
        self.offload_above.is_none_or(|local| local >= 4 * bytes).then_some(bytes)
    }

    /// The most shards that one pass over the indexes keeps a tally of. Each takes several times an idle shard's memory.
    pub(super) fn tallies_max(self) -> u64 {
        (self.quota / 8192).clamp(4096, 1 << 20)
    }

    /// The least evictable memory, in bytes, that justifies writing a layer.
    pub(super) fn batch_min(self) -> u64 {
        (self.quota / 64).min(LAYER_BYTES_MAX).min(self.evict_above.unwrap_or(u64::MAX)).max(256)
    }

    /// The evictable memory at which eviction starts. The rest of the quota takes the writes that arrive meanwhile.
    pub(super) fn threshold(self, unevictable: u64) -> u64 {
        let room = self.quota.saturating_sub(unevictable);
        self.evict_above.map_or(room / 2, |bytes| bytes.min(room / 4 * 3)).max(self.batch_min())
    }

    /// How much of the memory of evictable `heads` to free. `kept` is the usage without the entries below them.
    ///
    /// H11: heads may fill three quarters of what the idle shards leave of the quota, and are then reduced to half. For a
    /// write that waits, they are reduced to a quarter.
    pub(super) fn excess_heads(self, kept: u64, heads: u64, is_urgent: bool) -> u64 {
        let quarter = self.quota.saturating_sub(kept.saturating_sub(heads)) / 4;
        let target = if is_urgent { quarter } else { 2 * quarter };
        let is_due = (is_urgent || heads > 3 * quarter) && heads >= target + self.batch_min();
        if is_due { heads - target } else { 0 }
    }

    /// Whether any heads can be in excess at this usage.
    pub(super) fn may_evict_heads(self, kept: u64) -> bool {
        kept > self.quota / 4
    }

    pub(super) fn may_restore_head(self, used: u64) -> bool {
        used <= self.restore_below
    }

    /// Whether recovery evicts heads at the usage `used`. It was `before` after the previous time.
    pub(super) fn is_short_in_recovery(self, used: u64, before: u64) -> bool {
        used > self.quota && used > before + before / 16
    }
}

/// To free `bytes`, the heads to evict are those last used by this time. Also returns the LSN that the layers must reach.
pub(super) fn oldest_heads(census: &HeadCensus, bytes: u64) -> Option<(u64, Lsn)> {
    let oldest = census.samples.iter().take(bytes.div_ceil(census.sample_bytes.max(1)) as usize);
    oldest.copied().reduce(|(_, end), (used_at, lsn)| (used_at, end.max(lsn)))
}

/// Whether optional work may take `bytes` of a disk with `free` bytes.
pub(super) fn can_spare(free: u64, headroom: u64, bytes: u64) -> bool {
    bytes <= free.saturating_sub(headroom.max(FREE_BYTES_MIN)) / 2
}

/// The LSN up to which to evict, if that is due. The layers end at `end`.
pub(super) fn eviction_end(census: &Census, threshold: u64, end: Lsn) -> Option<Lsn> {
    // Evict from 3/4 of the threshold on. The estimate that triggers a census counts new heads as evictable, so just
    // below the threshold, every write could otherwise trigger a census that evicts nothing.
    if census.evictable < threshold / 4 * 3 {
        return None;
    }
    let (mut freed, mut written, mut last) = (0, 0, None);
    for (lsn, is_head) in &census.samples {
        freed += if *is_head { 0 } else { census.sample_bytes };
        written += if *lsn > end { census.sample_bytes } else { 0 };
        last = Some(*lsn);
        if freed >= census.evictable - threshold / 3 || written >= LAYER_BYTES_MAX {
            break;
        }
    }
    last
}

/// The uncompressed size of a layer's entries, and of those that are not removed.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Usage {
    pub(super) total: u64,
    pub(super) live: u64,
}

impl Usage {
    /// Whether to wait with a large or offloaded layer from which retention is removing entries. Rewriting it at each half
    /// would write all of it once more; at each quarter, a third.
    pub(super) fn awaits_expiry(self, is_offloaded: bool) -> bool {
        let cheap_bytes = if is_offloaded { REQUEST_BYTES } else { MERGED_BYTES_MAX };
        self.total > cheap_bytes && 4 * self.live >= self.total
    }
}

/// The groups of adjacent layers to rewrite as one each. `None` is a layer that must not be rewritten.
///
/// A group qualifies if over half of its data is removed, or if it has many layers and the result is at least twice the
/// largest one's live data. That bounds how often an entry is rewritten. On a nearly full disk, a smaller
/// removed part suffices. A merged layer is small enough for the headroom to hold its replacement (W12).
pub(super) fn compactions(layers: &[Option<Usage>], disk: DiskStatus) -> Vec<Range<usize>> {
    let (mut groups, mut start) = (Vec::new(), 0);
    let divisor = if disk.exhausted {
        256
    } else if disk.low {
        4
    } else {
        2
    };
    let merged_max = match disk.headroom_bytes.saturating_add(disk.available_bytes) {
        // There is no budget.
        0 => MERGED_BYTES_MAX,
        free => MERGED_BYTES_MAX.min(free / 8),
    };
    while start < layers.len() {
        let (mut sum, mut largest, mut best) = (Usage::default(), 0, None);
        for (count, layer) in (1..=MERGED_MAX).zip(layers[start..].iter().map_while(|layer| *layer)) {
            sum = Usage { total: sum.total + layer.total, live: sum.live + layer.live };
            largest = largest.max(layer.live);
            if count > 1 && sum.live > merged_max {
                break;
            }
            if (sum.total - sum.live) * divisor > sum.total
                || (count >= MERGED_MIN && 2 * largest <= sum.live)
            {
                best = Some(start..start + count);
            }
        }
        start = best.as_ref().map_or(start + 1, |group| group.end);
        groups.extend(best);
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn h9_optional_work_leaves_most_of_the_free_space() {
        let cases = [(200, 1), (456, 100), (456, 101)];
        assert_eq!(
            cases.map(|(free, mib): (u64, u64)| can_spare(free << 20, 0, mib << 20)),
            [false, true, false]
        );
        assert!(!can_spare(1 << 30, 1 << 30, 1));
    }

    #[test]
    fn h11_heads_are_evicted_only_when_they_crowd_the_quota() {
        let excess = |(idle, heads, is_urgent): (u64, u64, bool)| {
            Limits::new(128 << 20, None).excess_heads((idle + heads) << 20, heads << 20, is_urgent) >> 20
        };
        let cases =
            [(0, 96, false), (0, 97, false), (88, 31, false), (0, 33, true), (0, 40, true), (127, 1, true)];
        assert_eq!(cases.map(excess), [0, 33, 11, 0, 8, 0]);
        assert_eq!(Limits::default().excess_heads(1 << 50, 1 << 50, true), 0);
        assert_eq!([50, 51].map(|used| Limits::without_eviction(100).may_restore_head(used)), [true, false]);
    }

    #[test]
    fn only_half_removed_or_numerous_small_layers_are_rewritten() {
        let mib = |live: u64, total: u64| Some(Usage { live: live << 20, total: total << 20 });
        let plan = |parts: &[&[Option<Usage>]]| {
            Vec::from_iter(
                compactions(&parts.concat(), DiskStatus::default())
                    .iter()
                    .map(|group| (group.start, group.end)),
            )
        };
        assert_eq!(plan(&[&[mib(32, 64); 20], &[mib(1, 1); 7]]), []);
        assert_eq!(
            plan(&[&[mib(64, 64), mib(31, 64), mib(0, 64), mib(0, 64), None, mib(0, 1)]]),
            [(1, 2), (2, 4), (5, 6)]
        );
        assert_eq!(plan(&[&[mib(9, 9)], &[mib(1, 1); 8]]), [(1, 9)]);
        assert_eq!(plan(&[&[mib(0, 0)]]), []);
        let mut disk = DiskStatus::default();
        (disk.low, disk.headroom_bytes) = (true, 4 << 20);
        assert_eq!(compactions(&[mib(47, 64), mib(48, 64), mib(47, 64)], disk), [0..1, 2..3]);
        disk.exhausted = true;
        assert_eq!(
            compactions(&[mib(255, 256), mib(63, 64), mib(1, 3), mib(1, 3)], disk),
            [1..2, 2..3, 3..4]
        );
    }
}

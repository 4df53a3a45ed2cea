//! Decides which archived layers to restore, replace and delete. No I/O. All inputs are of one history.
//!
//! A layer is *superseded* if layers of a higher [`rank`] cover its range. The order depends only on names, so a prune
//! deletes neither a replacement that the RW has just uploaded, nor what a concurrent prune relies on.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use headwater_protocol::Lsn;
use headwater_wal::layers::{LayerName, cover};

use crate::{ArchivedLayer, Checkpoint};

/// A replacement must free this much, and a third of what it supersedes.
const FREED_BYTES_MIN: u64 = 64 << 10;

/// A later erasure or horizon leaves fewer removed entries, and a wider range fewer files.
fn rank(name: &LayerName) -> (Lsn, Lsn, u64) {
    (name.erasure, name.horizon, name.to.since(name.from))
}

pub(crate) fn overlaps(name: &LayerName, range: &Range<Lsn>) -> bool {
    name.from.max(range.start) < name.to.min(range.end)
}

/// The first range up to `end` that a replay which stops at `lsn` has no layer for (H3).
pub(crate) fn first_gap(layers: &[ArchivedLayer], end: Lsn, lsn: Lsn) -> Option<Range<Lsn>> {
    let usable = layers.iter().map(|layer| layer.name).filter(|name| name.horizon <= lsn);
    cover(usable, Lsn::ZERO..end).1.into_iter().next()
}

/// The earliest horizon at which the layers cover everything up to `end`, or else their first gap.
pub(crate) fn horizon(layers: &[ArchivedLayer], end: Lsn) -> Result<Lsn, Range<Lsn>> {
    if let Some(gap) = first_gap(layers, end, Lsn::new(u64::MAX)) {
        return Err(gap);
    }
    let mut horizons = Vec::from_iter(layers.iter().map(|layer| layer.name.horizon).chain([Lsn::ZERO]));
    horizons.sort_unstable();
    Ok(horizons[horizons.partition_point(|lsn| first_gap(layers, end, *lsn).is_some())])
}

/// The earliest LSN that a checkpoint can restore, or else the first range that it lacks.
pub(crate) fn restorable_from(layers: &[ArchivedLayer], checkpoint: &Checkpoint) -> Result<Lsn, Range<Lsn>> {
    match first_gap(layers, checkpoint.layers_end, checkpoint.whole) {
        None => Ok(checkpoint.whole),
        Some(_) => horizon(layers, checkpoint.layers_end),
    }
}

/// Splits the layers with a horizon up to `lsn` into the current ones, sorted by name, and those that they supersede.
pub(crate) fn split(layers: &[ArchivedLayer], lsn: Lsn) -> (Vec<&ArchivedLayer>, Vec<&ArchivedLayer>) {
    let mut usable = Vec::from_iter(layers.iter().filter(|layer| layer.name.horizon <= lsn));
    usable.sort_by_key(|layer| Reverse((rank(&layer.name), layer.dir, layer.name)));
    // The start and end of each covered range. No two touch.
    let mut covered = BTreeMap::<Lsn, Lsn>::new();
    let (mut current, superseded): (Vec<_>, Vec<_>) = usable.into_iter().partition(|layer| {
        let (mut from, mut to) = (layer.name.from, layer.name.to);
        let is_current = covered.range(..=from).next_back().is_none_or(|(_, end)| *end < to);
        while let Some((&start, &end)) = covered.range(..=to).next_back().filter(|(_, end)| **end >= from) {
            covered.remove(&start);
            (from, to) = (from.min(start), to.max(end));
        }
        covered.insert(from, to);
        is_current
    });
    current.sort_unstable();
    (current, superseded)
}

/// The layers of `range` for a replay that stops at `lsn`, in order, or else the first gap.
pub(crate) fn choose(
    layers: &[ArchivedLayer],
    range: Range<Lsn>,
    lsn: Lsn,
) -> Result<Vec<ArchivedLayer>, Range<Lsn>> {
    let (chosen, gaps) = available(layers, range, lsn);
    gaps.into_iter().next().map_or(Ok(chosen), Err)
}

/// The layers that cover the most of `range` for a replay that stops at `lsn`, and the gaps. Both are in order.
pub(crate) fn available(
    layers: &[ArchivedLayer],
    range: Range<Lsn>,
    lsn: Lsn,
) -> (Vec<ArchivedLayer>, Vec<Range<Lsn>>) {
    let (current, _) = split(layers, lsn);
    let (names, gaps) = cover(current.iter().map(|layer| layer.name), range);
    (current.into_iter().filter(|layer| names.binary_search(&layer.name).is_ok()).cloned().collect(), gaps)
}

/// The indexes of the `local` layers whose upload lets a prune free substantial space. `local` has the names and sizes
/// of a node's valid layers, in order. Different boundaries alone free nothing, so a failover uploads no history again.
pub(crate) fn replacements(archived: &[ArchivedLayer], local: &[(LayerName, u64)]) -> BTreeSet<usize> {
    let (current, _) = split(archived, Lsn::new(u64::MAX));
    let mut groups = Vec::from_iter(current.iter().map(|old| {
        local.partition_point(|(name, _)| name.to <= old.name.from)
            ..local.partition_point(|(name, _)| name.from < old.name.to)
    }));
    groups.dedup();
    groups.retain(|group| {
        let group = local.get(group.clone()).unwrap_or_default();
        let Some(((first, _), (last, _))) = group.first().zip(group.last()) else { return false };
        let lowest = group.iter().map(|(name, _)| rank(name)).min();
        let later = current[current.partition_point(|old| old.name.from < first.from)..].iter();
        let superseded: u64 = later
            .take_while(|old| old.name.from < last.to)
            .filter(|old| old.name.to <= last.to && Some(rank(&old.name)) < lowest)
            .map(|old| old.bytes)
            .sum();
        let freed = superseded.saturating_sub(group.iter().map(|(_, bytes)| bytes).sum());
        group.is_sorted_by(|(a, _), (b, _)| b.from <= a.to) && freed >= FREED_BYTES_MIN.max(superseded / 3)
    });
    let names = BTreeSet::from_iter(archived.iter().map(|layer| layer.name));
    groups.into_iter().flatten().filter(|index| !names.contains(&local[*index].0)).collect()
}

#[cfg(test)]
mod tests;

//! Finds the entries that only corrupt or missing layers have, and rewrites those layers once they have none.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::{Cold, ShardLog};

use super::source::Reach;
use super::{Layer, LayerStore, Worker};
use crate::error::FileError;

/// Which of a shard's evicted entries the valid layers lack.
struct Tally {
    cold: Cold,
    /// The entries below it were either found, or are in `gaps`.
    next: u64,
    gaps: Vec<Range<u64>>,
}

impl Tally {
    fn new(cold: &Cold) -> Tally {
        Tally { cold: cold.clone(), next: cold.seqnos().start, gaps: Vec::new() }
    }

    /// Notes a run of entries. Runs come in the order of their layers.
    fn add(&mut self, run: &Range<u64>) {
        let gap = self.next..run.start.min(self.cold.seqnos().end);
        self.gaps.extend(Some(gap).filter(|gap| !gap.is_empty()));
        self.next = self.next.max(run.end);
    }

    /// The gaps that may have an entry of a layer of `range`.
    fn gaps_in(&self, range: Range<Lsn>) -> impl Iterator<Item = &Range<u64>> {
        self.gaps.iter().filter(move |gap| {
            *self.cold.lsn_of(gap.start).start() <= range.end
                && (range.start == Lsn::ZERO || *self.cold.lsn_of(gap.end - 1).end() > range.start)
        })
    }
}

/// Where the entries of some corrupt layers can be.
#[derive(Default)]
struct Census {
    evicted: BTreeMap<ShardName, Tally>,
    /// The first resident seqno of each shard that may have such an entry in memory.
    resident: Vec<(ShardName, Seqno)>,
}

/// The LSNs from the first of `layers` to the last.
fn span(layers: &[Arc<Layer>]) -> Option<Range<Lsn>> {
    Some(layers.first()?.name.from..layers.last()?.name.to)
}

impl LayerStore {
    /// Whether neither the disk nor the archive can provide `layer`. A wrong archive is no evidence of that (A2).
    pub fn is_lost(&self, layer: &Layer) -> bool {
        layer.is_corrupt() && (!layer.is_offloaded() || self.offloading.is_confirmed.load(Relaxed))
    }

    /// The evicted entries of `log` that only corrupt or missing layers have, in order.
    ///
    /// It reads only the disk, so the result can include entries of offloaded layers whose stubs are empty.
    pub fn lost_entries(&self, log: &ShardLog) -> Vec<(ShardName, Range<u64>)> {
        let corrupt = self.corrupt_layers();
        let mut lost = Vec::new();
        let Some(span) = span(&corrupt) else { return lost };
        for (name, tally) in self.censuses(log, &corrupt).flat_map(|census| census.evicted) {
            lost.extend(tally.gaps_in(span.clone()).map(|gap| (name.clone(), gap.clone())));
        }
        lost
    }

    /// The first entry of each shard whose only valid copy is in memory, because its layer is corrupt or missing. It is
    /// lost if it is evicted before that layer is repaired or rewritten.
    pub fn endangered_entries(&self, log: &ShardLog) -> Vec<(ShardName, Seqno)> {
        let corrupt = self.corrupt_layers();
        let mut endangered = Vec::new();
        log.for_each_shard(|name, shard| {
            let mut resident = corrupt.iter().map(|layer| shard.resident_in(&layer.name.range()));
            let first =
                resident.find(|seqnos| !seqnos.is_empty()).and_then(|seqnos| Seqno::new(seqnos.start).ok());
            endangered.extend(first.map(|seqno| (name.clone(), seqno)));
        });
        endangered.sort();
        endangered
    }

    pub(super) fn corrupt_layers(&self) -> Vec<Arc<Layer>> {
        self.layers().iter().filter(|layer| layer.is_corrupt()).cloned().collect()
    }

    /// Covers all shards in name order, a bounded number at a time.
    ///
    /// Invariant: an entry that is evicted, and whose LSN is in a `corrupt` layer's range, is in a gap of a result.
    fn censuses(&self, log: &ShardLog, corrupt: &[Arc<Layer>]) -> impl Iterator<Item = Census> {
        let mut names = log.all_shards().peekable();
        std::iter::from_fn(move || names.peek().is_some().then(|| self.census(log, corrupt, &mut names)))
    }

    fn census(
        &self,
        log: &ShardLog,
        corrupt: &[Arc<Layer>],
        names: &mut impl Iterator<Item = ShardName>,
    ) -> Census {
        let mut census = Census::default();
        let span = span(corrupt).unwrap_or_default();
        while (census.evicted.len() as u64) < self.limits.tallies_max()
            && let Some(name) = names.next()
        {
            log.read(name.as_str(), |shard| {
                if let Some(cold) = shard.cold().filter(|_| shard.may_overlap(&span)) {
                    census.evicted.insert(name.clone(), Tally::new(cold));
                }
                if !shard.resident_in(&span).is_empty() {
                    census.resident.push((name.clone(), shard.first_resident()));
                }
            });
        }
        let is_apart = |layer: &&Arc<Layer>| {
            let next = corrupt.get(corrupt.partition_point(|other| other.name.to <= layer.name.from));
            next.is_none_or(|other| layer.name.to <= other.name.from)
        };
        for layer in self.layers().iter().filter(is_apart) {
            // An unreadable index only leaves more gaps. The survey reports its error.
            let _ = self.tally(layer, &mut census.evicted);
        }
        census.evicted.retain(|_, tally| {
            tally.add(&(u64::MAX..u64::MAX));
            !tally.gaps.is_empty()
        });
        census
    }

    fn tally(&self, layer: &Arc<Layer>, tallies: &mut BTreeMap<ShardName, Tally>) -> io::Result<()> {
        let mut cursor = self.cursor(layer, Reach::Disk)?;
        let Some((first, last)) = tallies.keys().next().zip(tallies.keys().next_back().cloned()) else {
            return Ok(());
        };
        let mut has_run = cursor.seek_prefix(first.as_str().as_bytes())?;
        while has_run && *cursor.run().shard <= *last.as_str().as_bytes() {
            if let Some(tally) = tallies.get_mut(str::from_utf8(&cursor.run().shard).unwrap_or_default())
                && tally.cold.may_overlap(&layer.name.range())
            {
                tally.add(&cursor.run().seqnos);
            }
            has_run = cursor.advance()?;
        }
        Ok(())
    }
}

impl Worker {
    /// Rewrites each corrupt layer whose entries are all removed or resident, such as heads. Returns the number of
    /// rewritten or postponed ones.
    pub(super) fn rewrite_corrupt(&self, corrupt: &[Arc<Layer>]) -> Result<usize, FileError> {
        let loads = self.log.loads();
        if corrupt.is_empty() {
            return Ok(0);
        }
        let Some(progress) = (self.progress)() else { return Ok(0) };
        let mut unneeded = corrupt.to_vec();
        let mut resident = Vec::new();
        for census in self.store.censuses(&self.log, corrupt) {
            self.check_stop()?;
            unneeded.retain(|layer| {
                census.evicted.values().all(|tally| tally.gaps_in(layer.name.range()).next().is_none())
            });
            resident.extend(census.resident);
            if unneeded.is_empty() {
                break;
            }
        }
        for layer in &unneeded {
            // H3: the new layer must have every live entry of its range. None was evicted at the census, and these
            // locks keep any from being evicted or loaded from here on.
            let _exclusive =
                (self.store.working.read(), self.store.replacing.lock(), self.store.extending.lock());
            let has_evicted = |(name, first): &(ShardName, Seqno)| {
                self.log.read(name.as_str(), |shard| shard.cold_from(*first).is_some()) == Some(true)
            };
            if progress.applied >= layer.name.to
                && loads == self.log.loads()
                && self.store.has(layer)
                && !resident.iter().any(has_evicted)
            {
                self.write(layer.name.range())?;
            }
        }
        Ok(unneeded.len())
    }
}

//! Frees the disk space of removed entries, clusters layers, and corrects the sizes and removals of truncated shards.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use headwater_protocol::{Lsn, ShardName};
use headwater_shard_log::{Cold, Removal, Shard, ShardLog};
use tracing::info;

use super::clustering::{self, Fragments};
use super::maintenance::TICK;
use super::policy::{self, Usage};
use super::source::Reach;
use super::{Layer, UNAVAILABLE, Worker};
use crate::error::FileError;
use crate::upkeep::plan::{DiskLevel, survey_pause};

/// About the size of an entry in a layer, without its data.
const ROW_BYTES: u64 = 16;
pub(super) const RETRY: Duration = Duration::from_secs(10);
/// Retention is passing through a layer if it has found entries to remove in it this recently.
const EXPIRY_PAUSE_MAX: Duration = Duration::from_secs(15);
/// Writes are heavy if the log grows by this fraction of a layer while that is clustered. Clustering then pauses for up
/// to a multiple of its duration, which leaves the CPU and the disk to them.
const BUSY_DIVISOR: u64 = 16;
const BUSY_PAUSE_FACTOR: u32 = 15;
const BUSY_PAUSE_MAX: Duration = Duration::from_secs(30);

fn live_bytes(usages: &[Option<Usage>]) -> u64 {
    usages.iter().flatten().map(|usage| usage.live).sum()
}

struct Survey {
    layers: Vec<Arc<Layer>>,
    /// The usage of each layer that can be rewritten.
    usages: Vec<Option<Usage>>,
    /// The fragments of each valid layer on the disk.
    fragments: Vec<Option<Fragments>>,
    /// Whether each layer counted as corrupt.
    were_corrupt: Vec<bool>,
    /// Why an offloaded layer, and possibly later ones, could not be surveyed.
    skipped: Option<FileError>,
    /// Further shards wait for the correction of their sizes.
    has_more: bool,
}

/// The result of a survey and its rewrites.
pub(super) struct Compacted {
    /// The number of new or postponed layers.
    pub(super) count: usize,
    /// The survey's duration.
    pub(super) took: Duration,
    /// The disk's level, and the ids of the corrupt layers, as it has acted on them (U1).
    pub(super) disk: DiskLevel,
    pub(super) corrupt: BTreeSet<u64>,
}

/// Sums the sizes of a shard's evicted entries. Those below `next` are counted.
struct Recount {
    cold: Cold,
    next: u64,
    data_bytes: u64,
}

/// The seqno below which the entries of a name in `layer` are removed. In log format 4, the state must have applied the
/// layer's range, because seqnos can repeat. Before that, it may be behind the layer.
///
/// Also returns the shard's latest removal, if the layer may have the last removed entry and its metadata is still needed.
pub(super) fn lowest(log: &ShardLog, layer: &Layer, shard: &[u8]) -> (u64, Option<Removal>) {
    let shard = str::from_utf8(shard).unwrap_or_default();
    let end = layer.name.to;
    // T6: no layer gets an entry of a name that has expired by its end, so it never mixes two shards of one name.
    let of = |shard: &Shard| if shard.is_newer_than(end) { u64::MAX } else { shard.bounds().lo.get() };
    let (lowest, removal) = log.read_with_removal(shard, |shard, removal| (shard.map(of), removal));
    let lowest = lowest.or((log.last_expiry() > Lsn::ZERO).then_some(u64::MAX));
    let lowest = lowest.or(removal.map(|removal| removal.last.get() + 1));
    let lowest = lowest.or_else(|| Some(log.tombstone(shard)?.head.get() + 1)).unwrap_or(0);
    (lowest, removal.filter(|removal| !removal.is_exact && *removal.lsns().start() <= end))
}

impl Worker {
    /// Surveys the layers, and rewrites those for which it pays. Returns the number of new or postponed ones, and the
    /// survey's duration.
    pub fn compact(&self) -> Result<(usize, Duration), FileError> {
        self.survey_and_rewrite().map(|compacted| (compacted.count, compacted.took))
    }

    pub(super) fn survey_and_rewrite(&self) -> Result<Compacted, FileError> {
        self.store.fill_stubs();
        let began = Instant::now();
        let applied = self.applied();
        let Survey { layers, mut usages, mut fragments, were_corrupt, skipped, has_more } = self.survey()?;
        let took = began.elapsed();
        // After a failure, the other rewrites may free the space for it.
        let erased = self.erase(&layers, &usages, applied);
        let disk = *self.store.scratch.budget.lock();
        if let Ok(count @ 1..) = erased {
            return Ok(Compacted { count, took, disk: DiskLevel::of(disk), corrupt: BTreeSet::new() });
        }
        let mut is_postponed = skipped.is_some();
        let mut awaits_expiry = false;
        for (layer, usage) in layers.iter().zip(&mut usages) {
            if disk.low {
                // W12: rewriting an offloaded layer takes disk space, so it gets no priority.
                usage.take_if(|usage| layer.is_offloaded() && 2 * usage.live >= usage.total);
            }
            let is_expiring = layer.last_expiry.lock().is_some_and(|at| at.elapsed() < EXPIRY_PAUSE_MAX);
            awaits_expiry |= usage
                .take_if(|usage| is_expiring && !disk.exhausted && usage.awaits_expiry(layer.is_offloaded()))
                .is_some();
        }
        let mut groups = policy::compactions(&usages, disk);
        // Rewrite the groups with the least live data first: on a nearly full disk, they free space for the others.
        groups.sort_by_key(|group| live_bytes(&usages[group.clone()]));
        let until = Instant::now() + RETRY.max(survey_pause(took));
        for group in &groups {
            fragments[group.clone()].fill(None);
            // These rewrites can free little each, so the next survey decides whether they are still needed.
            if disk.low && Instant::now() > until {
                continue;
            }
            let needs_archive = layers[group.clone()].iter().any(|layer| layer.is_offloaded());
            if needs_archive && (is_postponed || !self.wait_for_room()) {
                is_postponed = true;
                continue;
            }
            match self.rewrite(&layers[group.clone()], &usages[group.clone()]) {
                // The status reports the archive's errors separately.
                Err(error) if error.source.kind() == UNAVAILABLE => is_postponed = true,
                rewritten => rewritten?,
            }
        }
        let began = Instant::now();
        let corrupt_layers = self.store.corrupt_layers();
        let corrupt = BTreeSet::from_iter(corrupt_layers.iter().map(|layer| layer.id));
        // Both steps must have acted on the same state of each layer.
        let has_changed =
            layers.iter().zip(were_corrupt).any(|(layer, was)| was != corrupt.contains(&layer.id));
        let needs_survey = is_postponed || awaits_expiry || has_more || has_changed;
        let count = groups.len() + self.rewrite_corrupt(&corrupt_layers)? + usize::from(needs_survey);
        let took = took + began.elapsed();
        fragments
            .iter_mut()
            .zip(&usages)
            .filter(|(_, usage)| usage.is_none())
            .for_each(|(layer, _)| *layer = None);
        let clustered = self.cluster(&layers, &usages, &fragments, RETRY.max(survey_pause(took)))?;
        let error = erased.err().or(skipped.filter(|error| error.source.kind() != UNAVAILABLE));
        error
            .map_or(Ok(Compacted { count: count + clustered, took, disk: DiskLevel::of(disk), corrupt }), Err)
    }

    /// Brings the entries of shards together, and returns the number of new layers. It starts none after `limit`, so that
    /// it does not hold up the freeing of space.
    fn cluster(
        &self,
        layers: &[Arc<Layer>],
        usages: &[Option<Usage>],
        fragments: &[Option<Fragments>],
        limit: Duration,
    ) -> Result<usize, FileError> {
        let Some(bytes_min) = self.store.limits.clustered_bytes() else { return Ok(0) };
        let until = Instant::now() + limit;
        let mut count = 0;
        let awaited = self.awaited_bytes.swap(0, Relaxed);
        for group in clustering::groups(fragments, bytes_min) {
            let bytes = live_bytes(&usages[group.clone()]);
            let began = Instant::now();
            let before = self.applied();
            if began > until {
                break;
            }
            if !self.can_cluster(bytes) {
                if awaited == 0 {
                    info!(bytes, "clustering of history files waits for disk space");
                }
                self.awaited_bytes.store(bytes, Relaxed);
                break;
            }
            self.rewrite(&layers[group.clone()], &usages[group])?;
            count += 1;
            self.yield_to_writes(bytes, began.elapsed(), before);
        }
        Ok(count)
    }

    /// Pauses while writes are heavy. Clustering `bytes` has just taken `took`, and began at the LSN `before`.
    fn yield_to_writes(&self, bytes: u64, took: Duration, mut before: Lsn) {
        let until = Instant::now() + (took * BUSY_PAUSE_FACTOR).min(BUSY_PAUSE_MAX);
        let heavy_rate = (bytes / BUSY_DIVISOR) as f64 / took.as_secs_f64();
        let mut interval = took;
        while self.applied().since(before) as f64 > heavy_rate * interval.as_secs_f64() {
            before = self.applied();
            interval = TICK.min(until.saturating_duration_since(Instant::now()));
            if interval.is_zero() || !self.sleep(interval) {
                return;
            }
        }
    }

    pub(super) fn can_cluster(&self, bytes: u64) -> bool {
        self.store.has_room() && self.store.scratch.can_spare(bytes)
    }

    /// Replaces adjacent layers with one that has their live entries, unless any has been replaced since the survey.
    pub(super) fn rewrite(&self, layers: &[Arc<Layer>], usages: &[Option<Usage>]) -> Result<(), FileError> {
        let _exclusive = (self.store.working.read(), self.store.replacing.lock());
        if !layers.iter().all(|layer| self.store.has(layer)) {
            return Ok(());
        }
        let sources = layers.iter().zip(usages).filter(|(_, usage)| usage.is_none_or(|usage| usage.live > 0));
        let sources = Vec::from_iter(sources.map(|(layer, _)| layer.clone()));
        let began = self.applied();
        let range = layers[0].name.from..layers[layers.len() - 1].name.to;
        let lowest = |layer: &Layer, shard: &[u8]| {
            // O3: keep a truncate's last removed entry until its LSN is known, which feeds need to detect gaps.
            let (lowest, inexact) = lowest(&self.log, layer, shard);
            let inexact = inexact.filter(|removal| removal.meta.lsn() > self.log.erasure());
            self.check_stop().map(|()| inexact.map_or(lowest, |removal| lowest.min(removal.last.get())))
        };
        self.publish(self.store.merge(range, &sources, lowest)?, began).map(drop)
    }

    /// Waits up to [`RETRY`] for offloading to free disk space (A5). Returns whether there is room.
    pub(super) fn wait_for_room(&self) -> bool {
        let until = Instant::now() + RETRY;
        while !self.store.has_room() && Instant::now() < until && self.sleep(TICK) {}
        self.store.has_room()
    }

    /// Whether the state may still have an earlier shard under one of the layer's names, or none yet (T6).
    fn is_ahead(&self, layer: &Layer) -> bool {
        self.log.features().format_4_since.is_some()
            && (self.progress)().is_none_or(|progress| progress.applied < layer.name.to)
    }

    /// A3: only the RW rewrites an offloaded layer, and only if the result will supersede it in the archive.
    pub(super) fn may_rewrite(&self, layer: &Layer) -> bool {
        let is_older = || {
            layer.precedes_erasure(self.log.erasure())
                || (self.progress)().is_some_and(|progress| layer.name.horizon < progress.newest)
        };
        !layer.is_offloaded() || (self.store.rewrites_archive() && is_older())
    }

    /// A bounded number of the shards with inexact sizes. It starts where the previous survey ended, so that none starves.
    fn recounts(&self) -> BTreeMap<ShardName, Recount> {
        let after = self.last_recount.lock().take();
        let mut recounts = BTreeMap::new();
        let removals = self.log.cold_removals();
        if removals == self.exact_at.load(Relaxed) {
            return recounts;
        }
        let is_earlier = |name: &ShardName| Some(name) <= after.as_ref();
        for name in
            self.log.all_shards().skip_while(is_earlier).chain(self.log.all_shards().take_while(is_earlier))
        {
            let inexact =
                self.log.read(name.as_str(), |shard| shard.cold().filter(|cold| !cold.is_exact()).cloned());
            let Some(Some(cold)) = inexact else { continue };
            recounts.insert(name.clone(), Recount { next: cold.seqnos().start, cold, data_bytes: 0 });
            if recounts.len() as u64 == self.store.limits.tallies_max() {
                *self.last_recount.lock() = Some(name);
                break;
            }
        }
        if recounts.is_empty() {
            self.exact_at.store(removals, Relaxed);
        }
        recounts
    }

    fn survey(&self) -> Result<Survey, FileError> {
        let working = self.store.working.read();
        let loads = self.log.loads();
        let mut recounts = self.recounts();
        let end = self.store.end();
        let mut done = Lsn::ZERO;
        let mut skipped = None;
        let mut layers = Vec::new();
        let mut usages = Vec::new();
        let mut fragments = Vec::new();
        let mut were_corrupt = Vec::new();
        drop(working);
        while let Some(layer) = &self.store.layer_after(done).filter(|_| done < end) {
            self.check_stop()?;
            if self.is_ahead(layer) {
                break;
            }
            let reach = if skipped.is_some() { Reach::Disk } else { Reach::Mirror };
            let mut found = Fragments::default();
            let usage = self
                .survey_layer(layer, reach, &mut recounts, &mut found)
                .map_err(|error| self.store.failed(layer, error));
            if !self.store.has(layer) {
                continue;
            }
            done = layer.name.to;
            layers.push(layer.clone());
            let is_corrupt = layer.is_corrupt();
            were_corrupt.push(is_corrupt);
            fragments.push((!is_corrupt && !layer.is_offloaded()).then_some(found));
            usages.push(match usage {
                Ok(usage) if !is_corrupt => self.may_rewrite(layer).then_some(usage),
                Err(error) if layer.is_offloaded() && !is_corrupt => {
                    skipped.get_or_insert(error);
                    None
                }
                Err(error) if !is_corrupt => return Err(error),
                // A corrupt layer is dropped once all its entries are removed.
                usage => usage.is_ok_and(|usage| usage.live == 0).then_some(Usage { total: 1, live: 0 }),
            });
        }
        let _working = self.store.working.read();
        let is_partial = self.last_recount.lock().is_some();
        let mut has_more = false;
        for (name, Recount { cold, next, data_bytes }) in recounts {
            if next == cold.seqnos().end && loads == self.log.loads() {
                self.log.correct_size(&name, &cold, data_bytes);
                has_more = is_partial;
            }
        }
        Ok(Survey { layers, usages, fragments, were_corrupt, skipped, has_more })
    }

    fn survey_layer(
        &self,
        layer: &Arc<Layer>,
        reach: Reach,
        recounts: &mut BTreeMap<ShardName, Recount>,
        fragments: &mut Fragments,
    ) -> io::Result<Usage> {
        let mut cursor = self.store.cursor(layer, reach)?;
        let mut usage = Usage::default();
        while cursor.advance()? {
            let (lowest, inexact) = lowest(&self.log, layer, &cursor.run().shard);
            if let Some(removal) = inexact.filter(|removal| cursor.run().seqnos.contains(&removal.last.get()))
                && let Ok(name) = ShardName::from_bytes(&cursor.run().shard)
                && let Some((_, entry)) =
                    cursor.entries()?.iter().find(|(entry, _)| entry.seqno == removal.last)
            {
                self.log.correct_removal(&name, removal, *entry);
            }
            let run = cursor.run();
            let seqnos = run.seqnos.clone();
            let data_bytes = run.data_bytes;
            let count = seqnos.end - seqnos.start;
            let bytes = data_bytes + count * ROW_BYTES;
            let live = seqnos.end.saturating_sub(lowest);
            let live = bytes * live.min(count) / count;
            usage = Usage { total: usage.total + bytes, live: usage.live + live };
            fragments.add(&run.shard, live);
            let Some(recount) = recounts.get_mut(str::from_utf8(&run.shard).unwrap_or_default()) else {
                continue;
            };
            let counted = recount.next..seqnos.end.min(recount.cold.seqnos().end);
            if seqnos.contains(&recount.next)
                && !counted.is_empty()
                && recount.cold.may_overlap(&layer.name.range())
            {
                recount.data_bytes += if counted == seqnos {
                    data_bytes
                } else {
                    let entries = cursor
                        .entries()?
                        .into_iter()
                        .filter(|(entry, _)| counted.contains(&entry.seqno.get()));
                    entries.map(|(entry, _)| entry.data.len() as u64).sum()
                };
                recount.next = counted.end;
            }
        }
        Ok(usage)
    }
}

//! Verifies a checkpoint and loads its shards.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::Path;

use bytes::Bytes;
use headwater_protocol::limits::SHARD_NAME_BYTES_MAX;
use headwater_protocol::{Lsn, PackedMeta, Seqno, ShardName, formats};
use headwater_shard_log::{
    Cold, ColdRead, ColdStore, Expired, Removal, ShardLog, entries_memory, metas_memory, shard_memory,
    tombstone_memory,
};

use super::blocks::Blocks;
use super::budget::Budget;
use super::layout::{Opened, REMOVAL_HEADER, RUN_ENTRIES_MAX, RUN_HEADER_BYTES, RunHeader, corrupt, word};
use super::{Info, Metadata, expired, receipts};
use crate::error::{CheckpointFlaw, FileError, OpenError};
use crate::layers::{LayerStore, Limits};

/// About how many bytes of evicted entries are loaded between two checks of the memory budget.
const COLD_SLICE_BYTES: u64 = 1 << 20;

/// Loads a checkpoint's shards into `log`, except those of which it has a newer version. Call it from the
/// applying thread. Needs a few MiB of memory beyond the loaded data.
///
/// Each block is verified as it is read, so an error can occur after some shards were loaded; the caller must
/// then discard the state. The state is inconsistent until the log is replayed to [`Info::whole`].
///
/// A `log` without a store also receives the evicted entries, from the layers beside the checkpoint.
pub fn load(path: &Path, log: &ShardLog) -> Result<(Metadata, Info), OpenError> {
    load_within(path, log, &Budget::unlimited(), Missing::Fails)
}

/// Like [`load`], but a missing layer is no error for a `log` without a store. The entries of a shard up to its last one in
/// such a layer stay evicted, and cannot be read (H7).
pub fn load_available(path: &Path, log: &ShardLog) -> Result<(Metadata, Info), OpenError> {
    load_within(path, log, &Budget::unlimited(), Missing::StaysEvicted)
}

/// What a missing layer means for a log without a store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    Fails,
    StaysEvicted,
}

/// Like [`load`], within a memory budget.
pub(crate) fn load_within(
    path: &Path,
    log: &ShardLog,
    budget: &Budget<'_>,
    missing: Missing,
) -> Result<(Metadata, Info), OpenError> {
    let opened = Opened::open(path)?;
    // A log without a store loads the evicted entries too, from the layers beside the checkpoint.
    let beside = match (log.store(), opened.layers_end) {
        (None, Some(_)) => LayerStore::open(&path.with_file_name("."), Limits::default())?,
        _ => Default::default(),
    };
    let store = log.store().map_or(&*beside as &dyn ColdStore, |store| &**store);
    store.expect_entries_to(opened.layers_end.unwrap_or_default());
    Blocks::read_ahead(&opened, |blocks| install_all(blocks, &opened, log, &beside, budget, missing))?;
    let (_, horizon) = store.coverage().unwrap_or_default();
    // H3: a later compaction may have dropped entries, so replay must reach the layers' horizon to remove them too.
    Ok((opened.metadata, Info { whole: opened.info.whole.max(horizon), ..opened.info }))
}

fn install_all(
    mut blocks: Blocks<'_>,
    opened: &Opened,
    log: &ShardLog,
    store: &LayerStore,
    budget: &Budget<'_>,
    missing: Missing,
) -> Result<(), OpenError> {
    let mut shards = 0;
    let mut entries = 0;
    let mut data_bytes = 0;
    log.begin_load(if opened.format.has_commits { formats::COMMITS } else { formats::FIRST });
    if let Some(since) = opened.format.meta_since {
        log.record(since, None).start_meta();
    }
    if let Some(since) = opened.format.format_4_since {
        log.record(since, None).start_format(formats::EPOCH_IDS);
    }
    let mut previous = None;
    let mut sweep = expired::Sweep::new(log, opened);
    while !blocks.at_end() {
        let mut shard = match Item::read(&mut blocks, opened, budget, log.memory_bytes())? {
            Item::Shard(shard) => shard,
            Item::Receipts(page) => {
                page.install(log);
                continue;
            }
            Item::Expired((scope, expired)) => {
                log.install_expired(&scope, expired);
                continue;
            }
            Item::Erasure(lsn) => {
                log.record(lsn, None).start_erasure();
                continue;
            }
            Item::Removal(removal) => {
                let name = previous.take().ok_or_else(|| blocks.malformed("a removal has no shard"))?;
                log.install_removal(&name, removal);
                continue;
            }
        };
        sweep.advance_to(Some(&shard.name));
        previous = Some(shard.name.clone());
        if shard.is_tombstone() {
            log.install_tombstone(shard.name, shard.lo, shard.lsn);
            continue;
        }
        shards += 1;
        entries += shard.entries.len() as u64;
        data_bytes += shard.data_bytes;
        if log.store().is_none() {
            match shard.load_cold(store, budget, log.memory_bytes()) {
                Err(error)
                    if error.source.kind() == ErrorKind::NotFound && missing == Missing::StaysEvicted => {}
                loaded => loaded?,
            }
        }
        let (name, shard) = shard.into_state();
        log.install_shard(name, shard);
        if let Some(store) = log.store() {
            store.evict_stored_heads(log);
        }
    }
    let info = &opened.info;
    let path = &opened.info.path;
    if blocks.chain() != opened.chain {
        return Err(corrupt(
            path,
            opened.trailer,
            CheckpointFlaw::Content("the trailer does not match the last block"),
        ));
    }
    if (shards, entries, data_bytes) != (info.shards, info.entries, info.data_bytes) {
        return Err(corrupt(
            path,
            opened.trailer,
            CheckpointFlaw::Content("the trailer's counts do not match the contents"),
        ));
    }
    sweep.advance_to(None);
    Ok(())
}

/// Verifies all checksums of a checkpoint without loading it, and returns its metadata.
pub fn verify(path: &Path) -> Result<(Metadata, Info), OpenError> {
    let opened = Opened::open(path)?;
    Blocks::new(&opened).skip_while(&mut |_| true)?;
    Ok((opened.metadata, opened.info))
}

/// Like [`verify`], but passes each block's size to `proceed`, and succeeds early if that returns false.
pub(crate) fn verify_while(path: &Path, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), OpenError> {
    Blocks::new(&Opened::open(path)?).skip_while(proceed)
}

/// About the memory that a checkpoint's evicted entries take in a state without a store. Reads one shard at a time.
pub fn evicted_memory(path: &Path) -> Result<u64, OpenError> {
    let opened = Opened::open(path)?;
    let mut blocks = Blocks::new(&opened);
    let mut memory = 0u64;
    while opened.layers_end.is_some() && !blocks.at_end() {
        if let Item::Shard(Shard { cold: Some(cold), .. }) =
            Item::read(&mut blocks, &opened, &Budget::counting(), 0)?
        {
            // The sizes come from the file. Cap them, far above any real memory size, to prevent an overflow.
            let entries = (cold.seqnos().end - cold.seqnos().start).min(1 << 48);
            memory = memory.saturating_add(
                entries_memory(entries, cold.data_bytes().min(1 << 56)) + metas_memory(entries),
            );
        }
    }
    Ok(memory)
}

/// The memory that a checkpoint's shards take in a state with a store. It reads the whole file, but keeps no entry.
pub fn resident_memory(path: &Path) -> Result<u64, OpenError> {
    let opened = Opened::open(path)?;
    let mut blocks = Blocks::new(&opened);
    let Info { entries, data_bytes, .. } = &opened.info;
    let metas = opened.format.meta_since.map_or(0, |_| metas_memory(*entries));
    let mut memory = entries_memory(*entries, *data_bytes).saturating_add(metas);
    while !blocks.at_end() {
        memory = memory.saturating_add(match Item::read(&mut blocks, &opened, &Budget::counting(), 0)? {
            Item::Shard(shard) if shard.is_tombstone() => tombstone_memory(&shard.name),
            Item::Shard(Shard { name, idle: Some(idle), .. }) => name.as_str().len() as u64 + idle.overhead(),
            Item::Shard(Shard { name, cold, .. }) => {
                shard_memory(&name) + cold.as_ref().map_or(0, Cold::memory)
            }
            Item::Removal(_) | Item::Receipts(_) | Item::Expired(_) | Item::Erasure(_) => 0,
        });
    }
    Ok(memory)
}

#[allow(clippy::large_enum_variant, reason = "there is one at a time")]
enum Item {
    Shard(Shard),
    /// The latest removal from the previous shard.
    Removal(Removal),
    Receipts(receipts::Page),
    Erasure(Lsn),
    Expired((Vec<u8>, Expired)),
}

impl Item {
    fn read(
        blocks: &mut Blocks<'_>,
        opened: &Opened,
        budget: &Budget<'_>,
        used: u64,
    ) -> Result<Item, OpenError> {
        budget.check(used, &opened.info.path)?;
        let header = Shard::read_header(blocks)?;
        if header.head == receipts::MARK && opened.format.format_4_since.is_some() {
            return receipts::Page::read(header, blocks, opened.info.from.lsn).map(Item::Receipts);
        }
        if header == RunHeader::erasure(header.lsn) && opened.format.format_4_since.is_some() {
            let is_valid = header.lsn.is_possible() && header.lsn <= opened.info.whole;
            return is_valid
                .then_some(Item::Erasure(header.lsn))
                .ok_or_else(|| blocks.malformed("invalid erasure LSN"));
        }
        if header.head == expired::MARK && opened.format.format_4_since.is_some() {
            return expired::read(header, blocks, opened.info.whole).map(Item::Expired);
        }
        let Some(since) = opened.format.meta_since.filter(|_| header.encode() == REMOVAL_HEADER) else {
            return Shard::read(header, blocks, opened, budget, used).map(Item::Shard);
        };
        let removal = Removal::from_bytes(blocks.take(Removal::BYTES)?)
            .filter(|removal| since < removal.meta.lsn() && removal.meta.lsn() <= opened.info.whole);
        removal.map(Item::Removal).ok_or_else(|| blocks.malformed("invalid removal"))
    }
}

/// A shard as it is in the file. Without any entries it is a tombstone, and `lo` is its head.
struct Shard {
    name: ShardName,
    lo: Seqno,
    lsn: Lsn,
    entries: VecDeque<Bytes>,
    /// Starts at the first entry that has metadata.
    metas: VecDeque<PackedMeta>,
    data_bytes: u64,
    /// Describes the evicted entries, which precede `lo` and are stored in layers.
    cold: Option<Cold>,
    /// Set if they include the head.
    idle: Option<headwater_shard_log::Shard>,
}

impl Shard {
    fn is_tombstone(&self) -> bool {
        self.entries.is_empty() && self.idle.is_none()
    }

    /// Without a store, a shard stays idle if its head is lost, or if replay will remove that (H3).
    fn into_state(self) -> (ShardName, headwater_shard_log::Shard) {
        let Shard { name, lo, lsn, entries, metas, cold, idle, .. } = self;
        let idle = idle.filter(|_| entries.is_empty());
        (
            name,
            idle.unwrap_or_else(|| headwater_shard_log::Shard::of(lo, lsn, entries, metas).with_cold(cold)),
        )
    }

    fn read(
        header: RunHeader,
        blocks: &mut Blocks<'_>,
        opened: &Opened,
        budget: &Budget<'_>,
        used: u64,
    ) -> Result<Shard, OpenError> {
        let name = ShardName::from_bytes(blocks.take(usize::from(header.name_bytes))?);
        let name = name.map_err(|_| blocks.malformed("invalid shard name"))?;
        let head = Seqno::new(header.head).map_err(|_| blocks.malformed("invalid shard head"))?;
        if !header.lsn.is_possible() {
            return Err(blocks.malformed("invalid shard LSN"));
        }
        if header.lsn > opened.info.whole {
            return Err(blocks.malformed("a shard's LSN is past the consistency point"));
        }
        let mut shard = Shard {
            name,
            lo: Seqno::ZERO,
            lsn: header.lsn,
            entries: VecDeque::with_capacity(header.entries as usize),
            metas: VecDeque::new(),
            data_bytes: 0,
            cold: None,
            idle: None,
        };
        if (header.entries, header.cold_words, header.first) == (0, 0, header.head + 1)
            && let Some(end) = opened.layers_end.filter(|_| opened.format.format_4_since.is_some())
        {
            let has_valid_lsn =
                |lsn| lsn <= end && (lsn == Lsn::ZERO || Some(lsn) > opened.format.meta_since);
            let idle = headwater_shard_log::Shard::decode_idle(head, header.lsn, &blocks.entry()?)
                .filter(|idle| has_valid_lsn(idle.meta(head).lsn()))
                .ok_or_else(|| blocks.malformed("invalid idle shard"))?;
            return Ok(Shard {
                lo: idle.first_resident(),
                cold: idle.cold().cloned(),
                idle: Some(idle),
                ..shard
            });
        }
        if header.entries == 0
            && header.cold_words == 0
            && header.first == header.head
            && opened.format.has_commits
        {
            return Ok(Shard { lo: head, ..shard });
        }
        let mut run = header;
        // Runs must not overlap: `earliest` is the seqno after the previous run.
        let mut earliest = 0;
        let mut loaded = 0;
        loop {
            if run.entries == 0 {
                return Err(blocks.malformed("invalid run header"));
            }
            let first = Seqno::new(run.first).ok().filter(|first| first.get() >= earliest && *first <= head);
            let first = first.ok_or_else(|| blocks.malformed("invalid first seqno in a run"))?;
            if u64::from(run.entries) > head.get() - first.get() + 1 {
                return Err(blocks.malformed("a run extends past its shard's head"));
            }
            if run.first > earliest || shard.entries.is_empty() {
                shard.entries.clear();
                shard.metas.clear();
                shard.lo = first;
                shard.data_bytes = 0;
                loaded = 0;
                shard.read_cold(blocks, opened, run.cold_words)?;
            } else if run.cold_words > 0 {
                return Err(blocks.malformed("invalid run header"));
            }
            for seqno in run.first..run.first + u64::from(run.entries) {
                if budget.only_counts {
                    shard.entries.clear();
                    shard.metas.clear();
                }
                if let Some(since) = opened.format.meta_since {
                    shard.read_meta(blocks, since)?;
                }
                let data = blocks.entry()?;
                shard.data_bytes += data.len() as u64;
                let lsn = shard.metas.back().map_or(Lsn::ZERO, |meta| meta.lsn());
                let data = if budget.needs(&shard.name, seqno, lsn) { data } else { Bytes::new() };
                loaded +=
                    entries_memory(1, data.len() as u64) + metas_memory((!shard.metas.is_empty()).into());
                budget.check(used + loaded, &opened.info.path)?;
                shard.entries.push_back(data);
            }
            earliest = run.first + u64::from(run.entries);
            if earliest > head.get() {
                return Ok(shard);
            }
            run = Shard::read_header(blocks)?;
            if (run.lsn, run.head, run.name_bytes) != (header.lsn, header.head, 0) {
                return Err(blocks.malformed("a run does not continue its shard"));
            }
        }
    }

    fn read_cold(&mut self, blocks: &mut Blocks<'_>, opened: &Opened, words: u16) -> Result<(), OpenError> {
        self.cold = None;
        if words > 0 {
            let end = opened.layers_end.ok_or_else(|| blocks.malformed("invalid run header"))?;
            let words: Vec<u64> =
                (0..words).map(|_| blocks.take(8).map(|bytes| word(bytes, 0))).collect::<Result<_, _>>()?;
            let cold = Cold::from_words(&words, self.lo).filter(|cold| cold.last_lsn() <= end.min(self.lsn));
            self.cold = Some(cold.ok_or_else(|| blocks.malformed("invalid range of evicted entries"))?);
        }
        Ok(())
    }

    /// Loads the shard's evicted entries from the layers, newest first. The layers may lack the oldest ones, but only
    /// if the log removes those by the layers' horizon (H3). After an error, `cold` describes those that are left.
    fn load_cold(&mut self, store: &LayerStore, budget: &Budget<'_>, mut used: u64) -> Result<(), FileError> {
        while let Some(cold) = &self.cold {
            let read = ColdRead::new(&self.name, cold, 0..self.lo.get(), true, COLD_SLICE_BYTES);
            let entries = store.read(&read).map_err(FileError::of("load", store.dir()))?;
            let last_lsn = entries.last().map(|(_, meta)| meta.lsn());
            let mut bytes_left = cold.data_bytes();
            for (entry, meta) in entries {
                if !meta.is_none() {
                    self.metas.push_front(meta);
                }
                used += entries_memory(1, entry.data.len() as u64) + metas_memory(1);
                bytes_left = bytes_left.saturating_sub(entry.data.len() as u64);
                self.lo = entry.seqno;
                self.entries.push_front(entry.data);
            }
            self.cold = last_lsn.and_then(|lsn| cold.below(self.lo, lsn, bytes_left));
            budget.check(used, store.dir())?;
        }
        Ok(())
    }

    /// Reads the next entry's metadata. `since` is the LSN of the format record.
    #[inline]
    fn read_meta(&mut self, blocks: &mut Blocks<'_>, since: Lsn) -> Result<(), OpenError> {
        let bytes = blocks.take(PackedMeta::BYTES)?.first_chunk().expect("take returns the requested length");
        let lowest = self.metas.back().map_or(Lsn::ZERO, |meta| meta.lsn()).max(since.advance(8));
        let meta = PackedMeta::from_bytes(*bytes)
            .filter(|meta| meta.is_none() || (lowest..=self.lsn).contains(&meta.lsn()))
            .ok_or_else(|| blocks.malformed("invalid entry LSN"))?;
        if self.metas.is_empty() {
            if meta.is_none() {
                return Ok(());
            }
            self.metas.reserve_exact(self.entries.capacity() - self.entries.len());
        }
        self.metas.push_back(meta);
        Ok(())
    }

    fn read_header(blocks: &mut Blocks<'_>) -> Result<RunHeader, OpenError> {
        let bytes = blocks.take(RUN_HEADER_BYTES)?.first_chunk().expect("take returns the requested length");
        Some(RunHeader::decode(bytes))
            .filter(|run| usize::from(run.cold_words) <= Cold::WORDS_MAX)
            .filter(|run| run.entries <= RUN_ENTRIES_MAX)
            .filter(|run| usize::from(run.name_bytes) <= SHARD_NAME_BYTES_MAX)
            .ok_or_else(|| blocks.malformed("invalid run header"))
    }
}

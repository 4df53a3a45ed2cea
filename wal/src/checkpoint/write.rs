//! Writes a checkpoint while the node serves requests.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use headwater_protocol::{Lsn, PackedMeta, Seqno, ShardName};
use headwater_shard_log::{Bounds, Cold, Removal, Shard, ShardLog, Tombstone};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::layout::{
    BLOCK_BYTES, CHECKSUM_BYTES, REMOVAL_HEADER, RUN_ENTRIES_MAX, RunHeader, encode_head, encode_trailer,
    file_bytes, file_name,
};
use super::{Info, Metadata, expired, receipts};
use crate::durable::{flush_all, flush_data};
use crate::error::FileError;
use crate::record::now_ms;
use crate::segment::sync_dir;

const NAMES_PER_PAGE: u32 = 256;

/// About the most that is copied per acquisition of a shard's lock, which is then held for only microseconds.
const RUN_BYTES: usize = 64 << 10;
// Each entry takes at least the 4 bytes of its length.
const _: () = assert!(RUN_BYTES / size_of::<u32>() <= RUN_ENTRIES_MAX as usize);

/// Data of this size is shared by reference instead of copied under the lock. Smaller data is copied, because the first
/// clone of a `Bytes` allocates 32 bytes that last as long as the entry.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// The pause after a block is this multiple of its write time, which leaves the disk to the WAL. WAL flushes kept 0.7
/// of their rate with a factor of 2, and 0.87 with 5.
const PAUSE_FACTOR: u32 = 5;
/// Bounds how long a pause delays a stop request.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Writes a checkpoint of `log` into `dir` while changes are being applied. Uses a few MiB of memory whatever
/// the state's size, and pauses to leave most of the disk's time to others. Returns `None` if `stop` was set.
///
/// `metadata.from` is the last applied record, read before this call. `whole` is called after the last shard is
/// copied, and returns the last applied LSN. The log need not be durable up to that LSN yet, but the
/// checkpoint is useless with a log that ends earlier.
///
/// On success the file and its name are durable, and it replaces any checkpoint with the same `from`. After
/// an error, such as a full disk, or a stop, there is no incomplete file.
pub fn write(
    dir: &Path,
    metadata: &Metadata,
    log: &ShardLog,
    whole: impl FnOnce() -> Lsn,
    stop: &AtomicBool,
) -> Result<Option<Info>, FileError> {
    write_with_pauses(dir, metadata, log, whole, stop, &|took| {
        thread::sleep((took * PAUSE_FACTOR).min(PAUSE_MAX))
    })
}

/// Like [`write()`], without pauses, for a state that does not change meanwhile.
pub fn write_quiescent(dir: &Path, metadata: &Metadata, log: &ShardLog) -> Result<Info, FileError> {
    let written =
        write_with_pauses(dir, metadata, log, || metadata.from.lsn, &AtomicBool::new(false), &|_| {})?;
    Ok(written.expect("the stop flag is never set"))
}

/// Like [`write()`]. After each block it calls `pause` with the time that the block took, and holds no lock meanwhile.
pub fn write_with_pauses(
    dir: &Path,
    metadata: &Metadata,
    log: &ShardLog,
    whole: impl FnOnce() -> Lsn,
    stop: &AtomicBool,
    pause: &dyn Fn(Duration),
) -> Result<Option<Info>, FileError> {
    let name = file_name(metadata.from.lsn);
    let (path, temp) = (dir.join(&name), dir.join(name + ".creating"));
    match create(&temp, &path, metadata, log, whole, stop, pause) {
        Ok(info) => sync_dir(dir).map(|()| Some(info)),
        Err(abort) => {
            // If this fails, the next start removes the file.
            let _ = fs::remove_file(&temp);
            match abort {
                Abort::Stopped => Ok(None),
                Abort::Failed(error) => Err(error),
            }
        }
    }
}

/// Why a checkpoint is not written to its end.
enum Abort {
    Stopped,
    Failed(FileError),
}

impl From<FileError> for Abort {
    fn from(error: FileError) -> Abort {
        Abort::Failed(error)
    }
}

/// Writes and flushes the temporary file, and renames it to `path`. The caller flushes the directory.
fn create(
    temp: &Path,
    path: &Path,
    metadata: &Metadata,
    log: &ShardLog,
    whole: impl FnOnce() -> Lsn,
    stop: &AtomicBool,
    pause: &dyn Fn(Duration),
) -> Result<Info, Abort> {
    // A log without a store can have had an idle shard, whose removal it has since replayed.
    let uses_layers = || log.has_evicted() && (log.store().is_some() || log.evicted().0 > 0);
    let (created, has_layers, format) = (now_ms(), uses_layers(), log.features());
    let (head, header_checksum) = encode_head(metadata, created, format, has_layers);
    let file = File::create(temp).map_err(FileError::of("create", temp))?;
    file.write_all_at(&head, 0).map_err(FileError::of("write", temp))?;

    let blocks = BlockWriter {
        file: &file,
        path: temp,
        stop,
        pause,
        at: head.len() as u64,
        block: Vec::with_capacity(BLOCK_BYTES),
        chain: header_checksum,
    };
    let run = Run { has_meta: format.meta_since.is_some(), ..Run::default() };
    let newest = format.meta_since.unwrap_or_default();
    let mut shards = ShardWriter { log, blocks, run, shards: 0, entries: 0, data_bytes: 0, newest };
    receipts::write(log, metadata.from.lsn, |bytes| shards.blocks.put(bytes))?;
    shards.write_all()?;
    // T7: read after the shards, so that the scopes and the consistency point cover every name that was missing.
    for (scope, expired) in log.expired_scopes() {
        shards.newest = shards.newest.max(expired.lsn);
        shards.blocks.put(&expired::encode(&scope, expired))?;
    }
    if let Some(lsn) = Some(log.erasure()).filter(|lsn| *lsn > Lsn::ZERO) {
        shards.newest = shards.newest.max(lsn);
        shards.blocks.put(&RunHeader::erasure(lsn).encode())?;
    }
    // Start over if the log has begun to use a later format or eviction since the header was written, because the
    // header must declare them. Each begins only once, so there are at most four restarts.
    if (log.features(), uses_layers()) != (format, has_layers) {
        return create(temp, path, metadata, log, whole, stop, pause);
    }
    // Read the layers' end after copying the shards, so that it covers every entry that was found evicted (H2).
    let (layers_end, horizon) = log.store().filter(|_| has_layers).and_then(|store| store.coverage()).unzip();
    // The node advances its applied LSN after it changes a shard, so a copied shard can be ahead of `whole()`.
    let whole = whole().max(shards.newest).max(horizon.unwrap_or_default());
    let ShardWriter { mut blocks, shards, entries, data_bytes, .. } = shards;
    blocks.end()?;

    let bytes = file_bytes(blocks.at, has_layers);
    let info = Info {
        path: path.to_owned(),
        from: metadata.from,
        whole,
        bytes,
        shards,
        entries,
        data_bytes,
        created,
    };
    let trailer = encode_trailer(&info, blocks.chain, layers_end, header_checksum);
    file.write_all_at(&trailer, blocks.at).map_err(FileError::of("write", temp))?;
    flush_all(&file).map_err(FileError::of("flush", temp))?;
    fs::rename(temp, path).map_err(FileError::of("rename a file to", path))?;
    Ok(info)
}

/// Writes the shards in name order, and counts them for the trailer.
struct ShardWriter<'a> {
    log: &'a ShardLog,
    blocks: BlockWriter<'a>,
    run: Run,
    shards: u64,
    entries: u64,
    data_bytes: u64,
    /// The largest LSN that was seen in a shard, or that of the format record.
    newest: Lsn,
}

impl ShardWriter<'_> {
    /// Stops at the last name that existed at the start; replay creates the later shards. Otherwise a client that keeps
    /// creating ascending names could keep the checkpoint from ending.
    fn write_all(&mut self) -> Result<(), Abort> {
        let last = self.log.last_name();
        let mut after: Option<ShardName> = None;
        loop {
            let (mut names, more) = self.log.names("", after.as_ref().map(ShardName::as_str), NAMES_PER_PAGE);
            for name in &names {
                if Some(name) > last.as_ref() {
                    return Ok(());
                }
                self.blocks.check_stop()?;
                self.write(name)?;
            }
            if !more {
                return Ok(());
            }
            after = names.pop();
        }
    }

    /// Writes a shard with the head and LSN that it has when its first run is copied. Its lock is released between
    /// runs. Entries that are removed meanwhile are left out, and `newest` rises to cover the removal, so replay
    /// repeats it before the consistency point.
    fn write(&mut self, name: &ShardName) -> Result<(), Abort> {
        let run = &mut self.run;
        let (mut cold, mut older_bytes) = (None, 0);
        let mut first_run = |shard: &Shard| {
            let bounds = shard.bounds();
            if shard.is_idle() {
                run.take_idle(shard);
                return (bounds, None);
            }
            (cold, older_bytes) = (shard.cold().cloned(), shard.bytes_below_head());
            run.take_from(shard, shard.first_resident(), bounds.head);
            let has_more = u64::from(run.entries) <= bounds.head.get() - run.first.get();
            // Saves the head entry: the last run must end with it, even if it is removed meanwhile.
            (bounds, has_more.then(|| (shard.head_entry().data, shard.meta(bounds.head))))
        };
        // Both lookups miss if a deleted shard is recreated between them, so retry.
        let ((Bounds { head, lsn, .. }, last), removal) = loop {
            if let Some(found) =
                self.log.read_with_removal(name.as_str(), |shard, removal| Some((first_run(shard?), removal)))
            {
                break found;
            }
            if let Some(tombstone) = self.log.tombstone(name.as_str()) {
                self.write_tombstone(name, tombstone)?;
                return self.write_removal(self.log.removal(name.as_str()));
            }
            if self.log.snapshot().info(name, |_| false).is_none() {
                // Its tombstone has expired.
                return Ok(());
            }
        };
        self.newest = self.newest.max(lsn);
        let (mut entries, mut data_bytes) = (0, 0);
        let mut named = name.as_str();
        loop {
            let Run { first, entries: in_run, .. } = self.run;
            let cold_words = cold.take().as_ref().map(Cold::to_words).unwrap_or_default();
            let header = RunHeader {
                lsn,
                head: head.get(),
                first: first.get(),
                entries: in_run,
                name_bytes: named.len() as u16,
                cold_words: cold_words.len() as u16,
            };
            for part in [
                &header.encode(),
                named.as_bytes(),
                bytemuck::cast_slice(&cold_words),
                &self.run.copied,
                &self.run.shared,
            ] {
                self.blocks.put(part)?;
            }
            named = "";
            entries += u64::from(in_run);
            data_bytes += self.run.data_bytes;

            let end = first.get() + u64::from(in_run);
            let Some(next) = Seqno::new(end).ok().filter(|next| *next <= head) else { break };
            let run = &mut self.run;
            let next_run = |shard: &Shard| {
                if shard.is_newer_than(lsn) {
                    run.entries = 0;
                    return shard.bounds().lsn;
                }
                run.take_from(shard, next.max(shard.first_resident()), head);
                // Loading discards the runs before a gap, so the run after one describes all evicted entries again.
                cold = shard
                    .cold_from(next)
                    .filter(|_| next < head)
                    .and_then(|cold| cold.below(head, lsn, older_bytes));
                shard.bounds().lsn
            };
            let seen = self.log.read(name.as_str(), next_run);
            self.newest = self.newest.max(seen.unwrap_or_else(|| self.log.deleted()));
            if seen.is_none() || self.run.entries == 0 {
                self.run.take(head, head, last.iter().map(|(data, meta)| (data, *meta)));
            }
            if self.run.first != next {
                (entries, data_bytes) = (0, 0);
            }
        }
        self.shards += 1;
        self.entries += entries;
        self.data_bytes += data_bytes;
        // O3: the removal is read with or after the last run, so that it covers entries removed meanwhile.
        self.write_removal(if last.is_some() { self.log.removal(name.as_str()) } else { removal })
    }

    fn write_removal(&mut self, removal: Option<Removal>) -> Result<(), Abort> {
        let Some(removal) = removal else { return Ok(()) };
        self.newest = self.newest.max(removal.meta.lsn());
        self.blocks.put(&REMOVAL_HEADER)?;
        self.blocks.put(&removal.to_bytes())
    }

    /// A tombstone is a run without entries. It does not count as a shard.
    fn write_tombstone(
        &mut self,
        name: &ShardName,
        Tombstone { head, lsn, .. }: Tombstone,
    ) -> Result<(), Abort> {
        self.newest = self.newest.max(lsn);
        let (name, head) = (name.as_str().as_bytes(), head.get());
        let header =
            RunHeader { lsn, head, first: head, entries: 0, name_bytes: name.len() as u16, cold_words: 0 };
        self.blocks.put(&header.encode())?;
        self.blocks.put(name)
    }
}

/// Some entries of a shard, in order, as they go into the file.
#[derive(Default)]
struct Run {
    has_meta: bool,
    first: Seqno,
    entries: u32,
    data_bytes: u64,
    /// The encoded entries, without the last one's data if that is `shared`.
    copied: Vec<u8>,
    /// The last entry's data, by reference, if it has at least [`SHARED_BYTES_MIN`] bytes; otherwise empty.
    shared: Bytes,
}

impl Run {
    /// An idle shard is a run without entries, which starts after its head.
    fn take_idle(&mut self, shard: &Shard) {
        self.take(shard.first_resident(), Seqno::ZERO, std::iter::empty());
        shard.encode_idle(&mut self.copied);
        let length = self.copied.len() as u32;
        self.copied.splice(..0, length.to_le_bytes());
    }

    fn take_from(&mut self, shard: &Shard, first: Seqno, head: Seqno) {
        let seqnos = std::iter::successors(Some(first), |seqno| seqno.next());
        self.take(
            first,
            head,
            shard.entries_from(first).zip(seqnos).map(|(data, seqno)| (data, shard.meta(seqno))),
        );
    }

    /// Encodes entries from `first` on. Stops after `head`, [`RUN_BYTES`] or a shared entry.
    fn take<'a>(
        &mut self,
        first: Seqno,
        head: Seqno,
        mut entries: impl Iterator<Item = (&'a Bytes, PackedMeta)>,
    ) {
        let entries_max = (head.get() + 1).saturating_sub(first.get());
        *self = Run {
            has_meta: self.has_meta,
            first,
            copied: std::mem::take(&mut self.copied),
            ..Run::default()
        };
        self.copied.clear();
        while u64::from(self.entries) < entries_max && self.copied.len() < RUN_BYTES && self.shared.is_empty()
        {
            let Some((data, meta)) = entries.next() else { break };
            if self.has_meta {
                self.copied.extend(meta.to_bytes());
            }
            self.entries += 1;
            self.data_bytes += data.len() as u64;
            self.copied.extend((data.len() as u32).to_le_bytes());
            if data.len() < SHARED_BYTES_MIN {
                self.copied.extend_from_slice(data);
            } else {
                self.shared = data.clone();
            }
        }
    }
}

/// Splits a byte stream into checksummed blocks, and writes them.
struct BlockWriter<'a> {
    file: &'a File,
    path: &'a Path,
    stop: &'a AtomicBool,
    pause: &'a dyn Fn(Duration),
    /// The file offset of `block`.
    at: u64,
    /// The contents of the current block so far. It always has room for its checksum.
    block: Vec<u8>,
    /// The previous block's checksum.
    chain: u64,
}

impl BlockWriter<'_> {
    fn check_stop(&self) -> Result<(), Abort> {
        if self.stop.load(Ordering::Relaxed) { Err(Abort::Stopped) } else { Ok(()) }
    }

    fn put(&mut self, mut bytes: &[u8]) -> Result<(), Abort> {
        while !bytes.is_empty() {
            let room = BLOCK_BYTES - CHECKSUM_BYTES - self.block.len();
            let (part, rest) = bytes.split_at(room.min(bytes.len()));
            self.block.extend_from_slice(part);
            bytes = rest;
            if part.len() == room {
                self.end()?;
            }
        }
        Ok(())
    }

    /// Writes the current block, unless it is empty. It is flushed at once, because the WAL's next flush may have to
    /// wait for all dirty pages of the file system.
    fn end(&mut self) -> Result<(), Abort> {
        if self.block.is_empty() {
            return Ok(());
        }
        self.check_stop()?;
        self.chain = xxh3_64_with_seed(&self.block, self.chain);
        self.block.extend(self.chain.to_le_bytes());
        let started = Instant::now();
        self.file.write_all_at(&self.block, self.at).map_err(FileError::of("write", self.path))?;
        flush_data(self.file).map_err(FileError::of("flush", self.path))?;
        self.at += self.block.len() as u64;
        self.block.clear();
        (self.pause)(started.elapsed());
        Ok(())
    }
}

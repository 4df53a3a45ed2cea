//! Copies selected shards from one log to another, while the source changes.
//!
//! Like a checkpoint, the copy has each shard at its own LSN. It is consistent once the records from before its start
//! have been [replayed](ShardLog::replay) to its consistency point.
//!
//! # Format
//!
//! A sequence of items, each starting with a tag. Every number is a little-endian u64, and a length precedes names
//! and data.
//!
//! | Tag | Item | Fields |
//! | --- | --- | --- |
//! | 1 | An entry of the next shard, newest first | data |
//! | 2 | The shard of the preceding entries, lost or not; without any, a tombstone | name, head, LSN |
//! | 3 | The end | consistency point |
//! | 4 | The next shard's remaining entries, which a corrupt or missing layer cuts off (H7) | the words of a [`Cold`], as data |
//! | 5 | The next shard's bounds, if the selection requests them | lowest seqno, size or [`Cold::UNKNOWN_BYTES`] |

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::num::NonZero;

use bytes::Bytes;
use headwater_protocol::embedded::Selection;
use headwater_protocol::limits::{ENTRY_BYTES_MAX, SHARD_NAME_BYTES_MAX};
use headwater_protocol::{Lsn, PackedMeta, Seqno, ShardName};

use crate::{Cold, ColdRead, Entries, Shard, ShardLog, entries_memory, not_loaded};

const ENTRY: u64 = 1;
const SHARD: u64 = 2;
const END: u64 = 3;
const LOST: u64 = 4;
const BOUNDS: u64 = 5;

/// The names or entries that are read under one lock.
const SLICE: usize = 256;
/// The data that a slice keeps in memory, give or take an entry.
const SLICE_BYTES: usize = 256 << 10;

/// Writes the selected shards. `consistency_point` must return an LSN that no change in `log` exceeds.
pub fn write(
    log: &ShardLog,
    selection: &Selection,
    out: &mut impl Write,
    consistency_point: impl FnOnce() -> Lsn,
) -> io::Result<()> {
    for prefix in selection.prefixes() {
        let mut after: Option<ShardName> = None;
        loop {
            let (mut names, more) = log.names(prefix, after.as_ref().map(ShardName::as_str), SLICE as u32);
            for name in &names {
                let Some((head, lsn)) = write_entries(log, name, selection, out)? else { continue };
                write_bytes(out, SHARD, name.as_str().as_bytes())?;
                write_numbers(out, [head.get(), lsn.get()])?;
            }
            if !more {
                break;
            }
            after = names.pop();
        }
    }
    write_numbers(out, [END, consistency_point().get()])
}

/// Writes the selected entries, and returns the head and LSN of the shard or its tombstone, unless that has expired.
///
/// Entries never change, so later slices extend the first. Entries that are removed
/// meanwhile are left out: replay removes them before the consistency point.
fn write_entries(
    log: &ShardLog,
    name: &ShardName,
    selection: &Selection,
    out: &mut impl Write,
) -> io::Result<Option<(Seqno, Lsn)>> {
    let newest = selection.newest.map_or(u64::MAX, NonZero::get);
    let first = |shard: &Shard| {
        let (bounds, cold) = (shard.bounds(), shard.cold().filter(|_| shard.is_idle()));
        let wanted = (bounds.head.get() + 1).saturating_sub(newest)..u64::MAX;
        let idle = cold.map(|cold| ColdRead::new(name, cold, wanted, true, SLICE_BYTES as u64));
        (
            bounds,
            (shard.data_bytes(), shard.exact_bytes()),
            slice(shard.entries_from(Seqno::ZERO), 0, newest),
            idle,
        )
    };
    let (bounds, (mut bytes_left, exact_bytes), mut entries) = loop {
        if let Some((bounds, bytes, resident, idle)) = log.read(name.as_str(), first) {
            let Some(read) = idle else { break (bounds, bytes, resident) };
            match read_cold(log, &read) {
                Ok(entries) if !entries.is_empty() => break (bounds, bytes, entries),
                _ if log.bounds(name.as_str()) != Some(bounds) => continue,
                Err(error) if !is_corruption(&error) => return Err(error),
                _ => return write_lost(out, &read.cold).map(|()| Some((bounds.head, bounds.lsn))),
            }
        }
        // The shard may have just been recreated.
        let state = log.snapshot().info(name, |_| false);
        if state.as_ref().is_none_or(|state| state.deleted) {
            return Ok(state.map(|tombstone| (tombstone.head, tombstone.lsn)));
        }
    };
    if selection.with_bounds {
        write_numbers(out, [BOUNDS, bounds.lo.get(), exact_bytes])?;
    }
    let mut written = 0;
    while !entries.is_empty() {
        written += entries.len() as u64;
        bytes_left = bytes_left.saturating_sub(entries.iter().map(|data| data.len() as u64).sum());
        entries.into_iter().try_for_each(|data| write_bytes(out, ENTRY, &data))?;
        let end = bounds.head.get() + 1 - written;
        let next = |now: &Shard| {
            if now.is_newer_than(bounds.lsn) {
                return Default::default();
            }
            let resident =
                slice(now.entries_from(Seqno::ZERO), now.bounds().head.get() + 1 - end, newest - written);
            let wanted = end.saturating_sub(newest - written)..end;
            let cold = now.cold().filter(|_| resident.is_empty());
            (resident, cold.map(|cold| ColdRead::new(name, cold, wanted, true, SLICE_BYTES as u64)))
        };
        entries = match (log.read(name.as_str(), next).unwrap_or_default(), log.store()) {
            ((_, Some(read)), Some(_)) => match read_cold(log, &read) {
                Ok(entries) => entries,
                Err(error) if is_corruption(&error) => {
                    let lost =
                        Seqno::new(end).ok().and_then(|end| read.cold.below(end, bounds.lsn, bytes_left));
                    write_lost(out, &lost.ok_or(error)?)?;
                    break;
                }
                Err(error) => return Err(error),
            },
            ((resident, _), _) => resident,
        };
    }
    Ok(Some((bounds.head, bounds.lsn)))
}

fn read_cold(log: &ShardLog, read: &ColdRead) -> io::Result<Vec<Bytes>> {
    Ok(log.store().ok_or_else(not_loaded)?.read(read)?.into_iter().map(|(entry, _)| entry.data).collect())
}

fn write_lost(out: &mut impl Write, lost: &Cold) -> io::Result<()> {
    write_bytes(out, LOST, Vec::from_iter(lost.to_words().into_iter().map(u64::to_le_bytes)).as_flattened())
}

/// Any other error, such as an unavailable archive, fails the copy, which the replica then repeats.
fn is_corruption(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::NotFound)
}

/// Up to `limit` entries, descending, after the `skipped` newest.
fn slice(all: Entries<'_>, skipped: u64, limit: u64) -> Vec<Bytes> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for data in all.rev().skip(skipped as usize).take(SLICE.min(limit as usize)) {
        entries.push(data.clone());
        bytes += data.len();
        if bytes >= SLICE_BYTES {
            break;
        }
    }
    entries
}

fn write_numbers<const N: usize>(out: &mut impl Write, numbers: [u64; N]) -> io::Result<()> {
    out.write_all(numbers.map(u64::to_le_bytes).as_flattened())
}

fn write_bytes(out: &mut impl Write, tag: u64, bytes: &[u8]) -> io::Result<()> {
    write_numbers(out, [tag, bytes.len() as u64])?;
    // A TLS connection buffers each write as a whole.
    bytes.chunks(SLICE_BYTES).try_for_each(|chunk| out.write_all(chunk))
}

/// A copy that has been read.
pub struct Copied {
    /// The copied shards.
    pub log: ShardLog,
    /// The LSN from which the state is consistent.
    pub consistency_point: Lsn,
    /// The number of entries that the source could not read. They count as evicted.
    pub unreadable: u64,
}

/// Reads a copy.
///
/// Errors: those of `input`, `InvalidData`, and `QuotaExceeded` if the copy needs more than `memory_max`.
pub fn read(input: &mut impl Read, memory_max: u64) -> io::Result<Copied> {
    let (mut bounds, mut unreadable) = (None, 0u64);
    let (log, mut entries, mut entry_memory) = (ShardLog::for_threads(), VecDeque::new(), 0);
    let mut lost: Option<Vec<u64>> = None;
    while log.memory_bytes() + entry_memory <= memory_max {
        match read_number(input)? {
            ENTRY => {
                let data = read_bytes(input, ENTRY_BYTES_MAX)?;
                entry_memory += entries_memory(1, data.len() as u64);
                entries.push_front(data.into());
            }
            LOST => {
                let bytes = read_bytes(input, Cold::WORDS_MAX * 8)?;
                lost = Some(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect());
            }
            BOUNDS => bounds = Some((Seqno::new(read_number(input)?).map_err(invalid)?, read_number(input)?)),
            SHARD => {
                let name =
                    ShardName::from_bytes(&read_bytes(input, SHARD_NAME_BYTES_MAX)?).map_err(invalid)?;
                let head = Seqno::new(read_number(input)?).map_err(invalid)?;
                let lsn = Lsn::new(read_number(input)?);
                if let Some(older) = entries.len().checked_sub(1) {
                    let lo = Seqno::new(head.get().wrapping_sub(older as u64)).map_err(invalid)?;
                    let cold =
                        lost.take().map(|words| Cold::from_words(&words, lo).ok_or("invalid lost entries"));
                    let shard = Shard::of(lo, lsn, std::mem::take(&mut entries), VecDeque::new());
                    let mut shard = shard.with_cold(cold.transpose().map_err(invalid)?);
                    unreadable = unreadable.saturating_add(shard.cold().map_or(0, Cold::len));
                    if let Some((lo, bytes)) = bounds.take() {
                        shard.set_dropped(lo, bytes);
                    }
                    log.install_shard(name, shard);
                    entry_memory = 0;
                } else if let Some(words) = lost.take() {
                    let cold = head.next().and_then(|end| Cold::from_words(&words, end));
                    let cold = cold.ok_or_else(|| invalid("invalid lost entries"))?;
                    unreadable = unreadable.saturating_add(cold.len());
                    log.install_shard(name, Shard::idle(lsn, cold, PackedMeta::NONE));
                } else {
                    log.install_tombstone(name, head, lsn);
                }
            }
            END if entries.is_empty() && lost.is_none() => {
                let consistency_point = Lsn::new(read_number(input)?);
                log.assume_expiry(consistency_point);
                return Ok(Copied { log, consistency_point, unreadable });
            }
            tag => return Err(invalid(format_args!("unexpected tag {tag}"))),
        }
    }
    Err(ErrorKind::QuotaExceeded.into())
}

fn read_number(input: &mut impl Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes).map(|()| u64::from_le_bytes(bytes))
}

fn read_bytes(input: &mut impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let length = read_number(input)?;
    if length > limit as u64 {
        return Err(invalid(format_args!("a length of {length} exceeds {limit}")));
    }
    let mut bytes = vec![0; length as usize];
    input.read_exact(&mut bytes).map(|()| bytes)
}

fn invalid(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("invalid copy of the state: {why}"))
}

#[cfg(test)]
mod tests;

//! The small pages of a row group's data column, and the directory that locates them.
//!
//! The directory repeats each row's LSN, step and time, so a read needs no other column. It lies between row groups, where
//! Parquet readers do not look, and within its group's extent, whose excess bytes readers of format 3 ignore.

use std::io;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use headwater_protocol::{EntryMeta, Lsn, PackedMeta};
use parquet::basic::Encoding;
use parquet::column::page::{self, CompressedPage, PageWriter};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::columns::Row;
use crate::corrupt;
use crate::index::{Extent, Group, malformed, put, take};

/// The data in a page, unless one entry has more. Smaller pages compress worse.
const PAGE_BYTES: usize = 4096;
const PAGE_ROWS_MAX: usize = 128;
/// Snappy cannot compress by more than this factor.
const EXPANSION_MAX: usize = 32;

/// A row group's data column.
pub(crate) struct Chunk {
    pub(crate) bytes: Bytes,
    pub(crate) uncompressed_bytes: usize,
    /// Without its [checksum].
    pub(crate) directory: Vec<u8>,
}

/// One entry of a directory.
pub(crate) struct Page {
    /// Its rows, counted from the start of the row group.
    rows: Range<usize>,
    /// Its compressed values, without the Parquet header.
    pub(crate) extent: Extent,
    metas: Bytes,
}

/// The checksum of the directory of the row group at `offset`, in a layer that ends at `to`. The index has no room for
/// it, so the seed ties it to its place.
pub(crate) fn checksum(directory: &[u8], offset: u64, to: Lsn) -> [u8; 8] {
    xxh3_64_with_seed(directory, offset ^ to.get().rotate_left(32)).to_le_bytes()
}

pub(crate) fn encode(mut rows: &[Row]) -> parquet::errors::Result<Chunk> {
    let (mut out, mut encoder) = (TrackedWrite::new(Vec::new()), snap::raw::Encoder::new());
    let (mut directory, mut metas, mut uncompressed_bytes) = (Vec::new(), Vec::new(), 0);
    while let Some((_, first)) = rows.first() {
        let room = PAGE_BYTES.max(size_of::<u32>() + first.len());
        let (mut plain, mut count, mut previous) = (Vec::with_capacity(room), 0, [0; 3]);
        for (meta, data) in rows.iter().take(PAGE_ROWS_MAX) {
            if plain.len() + size_of::<u32>() + data.len() > room {
                break;
            }
            plain.put_u32_le(data.len() as u32);
            plain.put_slice(data);
            put_meta(&mut metas, &mut previous, *meta);
            count += 1;
        }
        let (buf, plain_bytes) = (Bytes::from(encoder.compress_vec(&plain)?), plain.len());
        // A large entry would otherwise be in memory once more.
        drop(plain);
        let (bytes, checksum) = (buf.len(), xxh3_64(&buf));
        let page = page::Page::DataPage {
            buf,
            num_values: count as u32,
            encoding: Encoding::PLAIN,
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        };
        let written =
            SerializedPageWriter::new(&mut out).write_page(CompressedPage::new(page, plain_bytes))?;
        uncompressed_bytes += written.uncompressed_size;
        for number in [count, written.compressed_size - bytes, bytes, metas.len()] {
            put(&mut directory, number as u64);
        }
        directory.put_u64_le(checksum);
        directory.append(&mut metas);
        rows = &rows[count..];
    }
    Ok(Chunk { bytes: out.into_inner()?.into(), uncompressed_bytes, directory })
}

/// Verifies the `directory` of a row group, and returns the pages that have any of `rows`.
pub(crate) fn find(
    group: &Group,
    to: Lsn,
    mut directory: Bytes,
    rows: &Range<usize>,
) -> io::Result<Vec<Page>> {
    let (contents, stored) = directory.split_last_chunk().ok_or_else(malformed)?;
    if checksum(contents, group.extent.offset, to) != *stored {
        return Err(corrupt(format_args!("checksum mismatch at byte {}", group.data().end)));
    }
    directory.truncate(contents.len());
    let (mut pages, mut row, mut left, input) = (Vec::new(), 0, group.data(), &mut directory);
    while row < rows.end {
        let count = take(input, (group.rows - row) as u64)? as usize;
        let offset = left.start + take(input, left.end - left.start)?;
        let (bytes, meta_bytes) = (take(input, left.end - offset)?, take(input, u32::MAX.into())? as usize);
        if count == 0 || input.len() < size_of::<u64>() + meta_bytes {
            return Err(malformed());
        }
        let extent = Extent { offset, bytes, checksum: input.get_u64_le() };
        if row + count > rows.start {
            pages.push(Page { rows: row..row + count, extent, metas: input.slice(..meta_bytes) });
        }
        input.advance(meta_bytes);
        (row, left.start) = (row + count, offset + bytes);
    }
    Ok(pages)
}

impl Page {
    /// Adds its part of `rows` to `out`. `compressed` is its verified extent.
    pub(crate) fn decode(
        mut self,
        compressed: &[u8],
        rows: &Range<usize>,
        out: &mut Vec<Row>,
    ) -> io::Result<()> {
        let mismatch = || corrupt("a page does not match its directory");
        if snap::raw::decompress_len(compressed).map_err(corrupt)? > compressed.len() * EXPANSION_MAX {
            return Err(mismatch());
        }
        let mut plain = Bytes::from(snap::raw::Decoder::new().decompress_vec(compressed).map_err(corrupt)?);
        let mut previous = [0; 3];
        for row in self.rows.start..self.rows.end.min(rows.end) {
            let meta = take_meta(&mut self.metas, &mut previous)?;
            let length = plain.try_get_u32_le().ok().map(|length| length as usize);
            let length = length.filter(|length| *length <= plain.len()).ok_or_else(mismatch)?;
            if row >= rows.start {
                out.push((meta, plain.slice(..length)));
            }
            plain.advance(length);
        }
        Ok(())
    }
}

/// Writes the LSN, step and time as zigzag differences from `previous`. A row without them has zeros.
fn put_meta(out: &mut Vec<u8>, previous: &mut [u64; 3], meta: PackedMeta) {
    let fields = meta.get().map_or([0; 3], |meta| [meta.lsn.get(), meta.step.into(), meta.time_ms]);
    for (field, before) in fields.into_iter().zip(std::mem::replace(previous, fields)) {
        let difference = field.wrapping_sub(before).cast_signed();
        put(out, ((difference << 1) ^ (difference >> 63)).cast_unsigned());
    }
}

fn take_meta(input: &mut Bytes, previous: &mut [u64; 3]) -> io::Result<PackedMeta> {
    for field in previous.iter_mut() {
        let zigzag = take(input, u64::MAX)?;
        *field = field.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
    }
    let [lsn, step, time_ms] = *previous;
    Ok(if lsn == 0 { PackedMeta::NONE } else { EntryMeta::new(Lsn::new(lsn), step as u16, time_ms).into() })
}

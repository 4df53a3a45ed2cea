//! Writes a layer.

use std::io::{self, Write};
use std::ops::Range;

use headwater_protocol::{Entry, Lsn, PackedMeta};
use parquet::file::writer::SerializedFileWriter;
use xxhash_rust::xxh3::Xxh3Default;

use crate::columns::{self, ROWS_MAX, Row, write_error};
use crate::index::{Builder, Extent, Group, Run};
use crate::pages;

/// The names and data in a row group, unless one entry has more. A read from the archive fetches whole row groups, and
/// each costs about 600 bytes of headers and footer.
const GROUP_BYTES: usize = 64 << 10;

/// Checksums the file, and its current row group.
struct Hashing<W> {
    out: W,
    file: Xxh3Default,
    group: Xxh3Default,
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.file.update(&bytes[..written]);
        self.group.update(&bytes[..written]);
        Ok(written)
    }

    /// The Parquet writer is flushed for each row group, only so that its bytes are checksummed.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Streams entries into a layer. It keeps about 4 KiB per row group in memory, for the footer.
pub struct Writer<W: Write + Send> {
    file: SerializedFileWriter<Hashing<W>>,
    range: Range<Lsn>,
    index: Builder,
    runs: Vec<Run>,
    rows: Vec<Row>,
    group_bytes: usize,
}

impl<W: Write + Send> Writer<W> {
    /// Starts a layer of `(range.start, range.end]`.
    pub fn new(out: W, range: Range<Lsn>) -> io::Result<Writer<W>> {
        let out = Hashing { out, file: Xxh3Default::new(), group: Xxh3Default::new() };
        let mut file = columns::file_writer(out).map_err(write_error)?;
        file.flush()?;
        Ok(Writer {
            file,
            range,
            index: Builder::default(),
            runs: Vec::new(),
            rows: Vec::new(),
            group_bytes: 0,
        })
    }

    /// Adds an entry. Fails unless it follows the previous one, by shard name and then seqno.
    pub fn push(&mut self, shard: &[u8], Entry { seqno, data }: Entry, meta: PackedMeta) -> io::Result<()> {
        let (seqno, data_bytes) = (seqno.get(), data.len() as u64);
        if self.runs.last().is_some_and(|run| (&*run.shard, run.seqnos.end) > (shard, seqno)) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the entries are out of order"));
        }
        if self.rows.len() == ROWS_MAX || self.group_bytes + shard.len() + data.len() > GROUP_BYTES {
            self.end_group()?;
        }
        match self.runs.last_mut().filter(|run| run.seqnos.end == seqno && run.shard == shard) {
            Some(run) => (run.seqnos.end, run.data_bytes) = (seqno + 1, run.data_bytes + data_bytes),
            None => self.runs.push(Run { shard: shard.to_vec(), seqnos: seqno..seqno + 1, data_bytes }),
        }
        self.group_bytes += shard.len() + data.len();
        self.rows.push((meta, data));
        Ok(())
    }

    /// Completes the layer, flushes the output, and returns the checksum for its name.
    pub fn finish(mut self) -> io::Result<u64> {
        self.end_group()?;
        for part in self.index.finish(self.file.bytes_written() as u64, &self.range) {
            self.file.write_all(&part)?;
        }
        self.file.finish().map_err(write_error)?;
        let Hashing { out, file, .. } = self.file.inner_mut();
        out.flush().map(|()| file.digest())
    }

    fn end_group(&mut self) -> io::Result<()> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let offset = self.file.bytes_written() as u64;
        self.file.inner_mut().group.reset();
        let (column_bytes, mut directory) =
            columns::encode(&mut self.file, &self.runs, &self.rows).map_err(write_error)?;
        let chunk_bytes = self.file.bytes_written() as u64 - offset;
        assert_eq!(chunk_bytes, column_bytes.iter().sum::<u64>(), "a row group has only its column chunks");
        directory.extend(pages::checksum(&directory, offset, self.range.end));
        self.file.write_all(&directory)?;
        self.file.flush()?;
        let bytes = chunk_bytes + directory.len() as u64;
        let extent = Extent { offset, bytes, checksum: self.file.inner().group.digest() };
        self.index.add(&Group { extent, column_bytes, rows: self.rows.len() }, &self.runs);
        self.runs.clear();
        self.rows.clear();
        self.group_bytes = 0;
        Ok(())
    }
}

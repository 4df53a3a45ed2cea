//! The Parquet schema, and the encoding of one row group.

use std::io::{self, Write};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use headwater_protocol::{EntryMeta, Lsn, PackedMeta};
use parquet::basic::{Compression, Encoding};
use parquet::column::reader::ColumnReaderImpl;
use parquet::column::writer::ColumnCloseResult;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::SchemaDescriptor;

use crate::corrupt;
use crate::index::{Group, Run};
use crate::pages::{self, Chunk};

pub(crate) const COLUMNS: usize = 6;
/// The most rows in a row group.
pub(crate) const ROWS_MAX: usize = 1024;
const COMPRESSION: Compression = Compression::SNAPPY;

static SCHEMA: LazyLock<SchemaDescriptor> = LazyLock::new(|| {
    let schema = parse_message_type(
        "message entries {
            required binary shard (STRING);
            required int64 seqno;
            optional int64 lsn;
            optional int32 step;
            optional int64 time (TIMESTAMP(MILLIS, true));
            required binary data;
        }",
    );
    SchemaDescriptor::new(Arc::new(schema.expect("the schema is valid")))
});

pub(crate) type Row = (PackedMeta, Bytes);

pub(crate) fn file_writer<W: Write + Send>(out: W) -> Result<SerializedFileWriter<W>> {
    // A page index would come between our index and the footer.
    let properties = WriterProperties::builder()
        .set_compression(COMPRESSION)
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_column_statistics_enabled("step".into(), EnabledStatistics::None)
        .set_offset_index_disabled(true);
    SerializedFileWriter::new(out, SCHEMA.root_schema_ptr(), Arc::new(properties.build()))
}

/// Keeps the kind of an I/O error, such as a full disk.
pub(crate) fn write_error(error: ParquetError) -> io::Error {
    match error {
        ParquetError::External(error) => error.downcast().map_or_else(io::Error::other, |error| *error),
        error => io::Error::other(error),
    }
}

/// Writes a row group, and returns the sizes of its column chunks, and its page directory.
pub(crate) fn encode<W: Write + Send>(
    file: &mut SerializedFileWriter<W>,
    runs: &[Run],
    rows: &[Row],
) -> Result<([u64; COLUMNS], Vec<u8>)> {
    let names =
        |run: &Run| std::iter::repeat_n(ByteArray::from(run.shard.clone()), run.seqnos.clone().count());
    let levels = Vec::from_iter(rows.iter().map(|(meta, _)| i16::from(!meta.is_none())));
    let metas = || rows.iter().filter_map(|(meta, _)| meta.get());
    let mut group = file.next_row_group()?;
    write::<ByteArrayType, W>(&mut group, runs.iter().flat_map(names), None)?;
    write::<Int64Type, W>(
        &mut group,
        runs.iter().flat_map(|run| run.seqnos.clone()).map(u64::cast_signed),
        None,
    )?;
    write::<Int64Type, W>(&mut group, metas().map(|meta| meta.lsn.get().cast_signed()), Some(&levels))?;
    write::<Int32Type, W>(&mut group, metas().map(|meta| meta.step.into()), Some(&levels))?;
    write::<Int64Type, W>(&mut group, metas().map(|meta| meta.time_ms.cast_signed()), Some(&levels))?;
    let Chunk { bytes, uncompressed_bytes, directory } = pages::encode(rows)?;
    let metadata = ColumnChunkMetaData::builder(SCHEMA.column(COLUMNS - 1))
        .set_compression(COMPRESSION)
        .set_encodings(vec![Encoding::PLAIN, Encoding::RLE])
        .set_num_values(rows.len() as i64)
        .set_total_compressed_size(bytes.len() as i64)
        .set_total_uncompressed_size(uncompressed_bytes as i64)
        .build()?;
    let column = ColumnCloseResult {
        bytes_written: bytes.len() as u64,
        rows_written: rows.len() as u64,
        metadata,
        bloom_filter: None,
        column_index: None,
        offset_index: None,
    };
    group.append_column(&bytes, column)?;
    let group = group.close()?;
    Ok((std::array::from_fn(|column| group.column(column).byte_range().1), directory))
}

fn write<T: DataType, W: Write + Send>(
    group: &mut SerializedRowGroupWriter<'_, W>,
    values: impl Iterator<Item = T::T>,
    levels: Option<&[i16]>,
) -> Result<()> {
    let mut column = group.next_column()?.expect("the schema has this column");
    column.typed::<T>().write_batch(&Vec::from_iter(values), levels, None)?;
    column.close()
}

/// Decodes a verified row group without using a page directory. The index already has its names and seqnos.
pub(crate) fn decode(group: &Group, mut bytes: Bytes) -> io::Result<Vec<Row>> {
    let chunks = group.column_bytes.map(|length| bytes.split_to(length as usize));
    let (lsns, levels) = read::<Int64Type>(&chunks, 2, group.rows).map_err(corrupt)?;
    let (steps, _) = read::<Int32Type>(&chunks, 3, group.rows).map_err(corrupt)?;
    let (times, _) = read::<Int64Type>(&chunks, 4, group.rows).map_err(corrupt)?;
    let (data, _) = read::<ByteArrayType>(&chunks, 5, group.rows).map_err(corrupt)?;
    if [steps.len(), times.len()] != [lsns.len(); 2] || [levels.len(), data.len()] != [group.rows; 2] {
        return Err(corrupt("a row group does not match the index"));
    }
    let mut metas = lsns.into_iter().zip(steps).zip(times).map(|((lsn, step), time)| {
        PackedMeta::from(EntryMeta::new(Lsn::new(lsn.cast_unsigned()), step as u16, time.cast_unsigned()))
    });
    let metas =
        levels.into_iter().map(|level| if level == 0 { None } else { metas.next() }.unwrap_or_default());
    Ok(metas.zip(data.into_iter().map(Bytes::from_owner)).collect())
}

/// A column's values, and its definition levels if it is optional.
fn read<T: DataType>(chunks: &[Bytes], column: usize, rows: usize) -> Result<(Vec<T::T>, Vec<i16>)> {
    let (chunk, column) = (chunks[column].clone(), SCHEMA.column(column));
    let metadata = ColumnChunkMetaData::builder(column.clone())
        .set_compression(COMPRESSION)
        .set_total_compressed_size(chunk.len() as i64)
        .build()?;
    let pages = SerializedPageReader::new(Arc::new(chunk), &metadata, rows, None)?;
    let (mut values, mut levels) = (Vec::with_capacity(rows), Vec::new());
    ColumnReaderImpl::<T>::new(column, Box::new(pages)).read_records(
        rows,
        Some(&mut levels),
        None,
        &mut values,
    )?;
    Ok((values, levels))
}

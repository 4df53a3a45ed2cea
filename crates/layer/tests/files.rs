//! Layers: what is written is found, by a node and by a plain Parquet reader, and no corruption passes.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::ops::Range;

use bytes::Bytes;
use headwater_layer::{Cursor, Found, LayerName, ReadAt, Stubbed, Writer, cover, verify, write_stub};
use headwater_protocol::{Entry, EntryMeta, Lsn, PackedMeta, Seqno};
use parquet::file::reader::SerializedFileReader;
use parquet::record::RowAccessor;
use parquet::record::reader::RowIter;

const RANGE: Range<Lsn> = Lsn::ZERO..Lsn::new(8000);

type Rows = BTreeMap<(Vec<u8>, u64), (Bytes, PackedMeta)>;

/// Shards of very different sizes, some of which end at the largest seqno.
fn rows(shards: usize) -> Rows {
    let (mut random, mut rows) = (fastrand::Rng::with_seed(1), Rows::new());
    for shard in 1..=shards {
        let count = if shard % 500 == 0 { 2500 } else { random.u64(1..4) };
        let first = [0, 5, Seqno::MAX.get() - count + 1][shard % 3];
        for seqno in first..first + count {
            let data = vec![random.u8(..); if shard % 777 == 0 { 200_000 } else { random.usize(..40) }];
            let meta = EntryMeta::new(Lsn::new(8 * random.u64(..5)), random.u16(..), random.u64(..1 << 48));
            rows.insert((format!("é/{shard}").into(), seqno), (data.into(), meta.into()));
        }
    }
    rows
}

fn write(rows: &Rows) -> (Bytes, LayerName) {
    let mut file = Vec::new();
    let mut writer = Writer::new(&mut file, RANGE).unwrap();
    for ((shard, seqno), (data, meta)) in rows {
        writer.push(shard, Entry { seqno: Seqno::new(*seqno).unwrap(), data: data.clone() }, *meta).unwrap();
    }
    let name = LayerName::new(RANGE, RANGE.end, writer.finish().unwrap());
    (file.into(), name)
}

fn read(file: impl ReadAt) -> io::Result<Rows> {
    let (mut cursor, mut rows) = (Cursor::open(file, &RANGE)?, Rows::new());
    while cursor.advance()? {
        for (entry, meta) in cursor.entries()? {
            rows.insert((cursor.run().shard.clone(), entry.seqno.get()), (entry.data, meta));
        }
    }
    Ok(rows)
}

/// Reads each entry by itself, through its page.
fn read_by_pages(file: impl ReadAt) -> io::Result<Rows> {
    let (mut cursor, mut rows) = (Cursor::open(file, &RANGE)?, Rows::new());
    while cursor.advance()? {
        for seqno in cursor.run().seqnos.clone() {
            for (entry, meta) in cursor.read_selected(cursor.select_pages(&(seqno..seqno + 1))?)? {
                assert_eq!(entry.seqno.get(), seqno);
                rows.insert((cursor.run().shard.clone(), seqno), (entry.data, meta));
            }
        }
    }
    Ok(rows)
}

#[test]
fn the_index_and_the_parquet_footer_give_the_written_rows() {
    for rows in [0, 1, 2000].map(rows) {
        let (file, name) = write(&rows);
        verify(&file, &name, |_| Ok(())).unwrap();
        assert!(read(file.clone()).unwrap() == rows && read_by_pages(file.clone()).unwrap() == rows);
        let plain = RowIter::from_file_into(Box::new(SerializedFileReader::new(file).unwrap()))
            .map(Result::unwrap)
            .map(|row| {
                let meta = row.get_long(2).map(|lsn| {
                    EntryMeta::new(
                        Lsn::new(lsn as u64),
                        row.get_int(3).unwrap() as u16,
                        row.get_timestamp_millis(4).unwrap() as u64,
                    )
                });
                let key = (row.get_string(0).unwrap().clone().into_bytes(), row.get_long(1).unwrap() as u64);
                (
                    key,
                    (
                        Bytes::copy_from_slice(row.get_bytes(5).unwrap().data()),
                        meta.map_or(PackedMeta::NONE, Into::into),
                    ),
                )
            });
        assert!(plain.eq(rows));
    }
}

#[test]
fn a_seek_tells_where_an_entry_is() {
    let rows = rows(1000);
    let mut cursor = Cursor::open(write(&rows).0, &RANGE).unwrap();
    for shard in (0..1010).map(|shard| format!("é/{shard}").into_bytes()) {
        for seqno in [0, 6, 2000] {
            let has = |seqnos: Range<u64>| {
                rows.range((shard.clone(), seqnos.start)..(shard.clone(), seqnos.end)).next().is_some()
            };
            let cases = [
                (seqno..seqno + 1, Found::Here),
                (seqno..u64::MAX, Found::Earlier),
                (0..seqno, Found::Later),
            ];
            let expected = cases
                .into_iter()
                .find(|(seqnos, _)| has(seqnos.clone()))
                .map_or(Found::Unknown, |case| case.1);
            assert_eq!(cursor.seek(&shard, seqno).unwrap(), expected, "{shard:?} {seqno}");
            assert!(expected != Found::Here || cursor.run().seqnos.contains(&seqno));
        }
    }
}

#[test]
fn h7_no_flipped_bit_or_lost_tail_yields_other_rows() {
    let rows = rows(5);
    let (file, name) = write(&rows);
    for at in 0..file.len() {
        let mut flipped = file.to_vec();
        flipped[at] ^= 1 << (at % 8);
        for corrupt in [flipped.into(), file.slice(..at)] {
            assert!(verify(&corrupt, &name, |_| Ok(())).is_err());
            // A node does not read the footer.
            for read in [read(corrupt.clone()), read_by_pages(corrupt)] {
                assert!(
                    read.map_or_else(|error| error.kind() == ErrorKind::InvalidData, |read| read == rows),
                    "{at}"
                );
            }
        }
    }
    assert!(Cursor::open(file, &(Lsn::ZERO..Lsn::new(8))).is_err());
}

fn stub_of(file: &Bytes) -> Bytes {
    let mut stub = Vec::new();
    write_stub(file.clone(), &RANGE, |part| stub.write_all(part)).unwrap();
    stub.into()
}

#[test]
fn a_stub_has_the_whole_index_and_no_entries() {
    for rows in [0, 1, 2000].map(rows) {
        let file = write(&rows).0;
        let open = |layer| Stubbed::open(stub_of(&file), layer).unwrap();
        assert!(read(open(file.clone())).unwrap() == rows);
        let (mut cursor, mut count) = (Cursor::open(open(Bytes::new()), &RANGE).unwrap(), 0);
        while cursor.advance().unwrap() {
            count += cursor.run().seqnos.clone().count();
            assert!(cursor.entries().is_err());
        }
        assert_eq!(count, rows.len());
    }
}

#[test]
fn h7_every_flipped_bit_and_lost_tail_of_a_stub_is_detected() {
    let file = write(&rows(5)).0;
    let stub = stub_of(&file);
    for bit in 0..8 * stub.len() {
        let mut flipped = stub.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        for corrupt in [flipped.into(), stub.slice(..bit / 8)] {
            let read = Stubbed::open(corrupt, file.clone()).and_then(read);
            assert_eq!(read.map_err(|error| error.kind()), Err(ErrorKind::InvalidData), "{bit}");
        }
    }
}

#[test]
fn a_cover_prefers_merged_and_newer_layers_and_reports_gaps() {
    let range = |from: u64, to: u64| Lsn::new(8 * from)..Lsn::new(8 * to);
    let layer =
        |(from, to, horizon): (u64, u64, u64)| LayerName::new(range(from, to), Lsn::new(8 * horizon), 0xab);
    let layers = [(0, 1, 1), (1, 2, 2), (0, 2, 9), (0, 2, 5), (1, 3, 3), (5, 6, 6), (8, 9, 9)].map(layer);
    assert_eq!(
        cover(layers, range(0, 7)),
        (vec![layers[2], layers[4], layers[5]], vec![range(3, 5), range(6, 7)])
    );
    assert_eq!(LayerName::parse(&layers[2].to_string()), Some(layers[2]));
    for invalid in [layer((1, 1, 1)).to_string(), layer((0, 2, 1)).to_string(), "0-8-8-ab.parquet".into()] {
        assert_eq!(LayerName::parse(&invalid), None);
    }
}

#[test]
fn x2_a_name_states_its_erasure_which_outranks_a_later_horizon() {
    let name = |horizon| LayerName::new(Lsn::ZERO..Lsn::new(8), Lsn::new(horizon), 0xab);
    let erased = name(8).with_erasure(Lsn::new(16));
    let text = |erasure| format!("{:020}-{:020}-{:020}-00000000000000ab-{erasure:020}.parquet", 0, 8, 16);
    assert_eq!([16, 0, 24].map(|erasure| LayerName::parse(&text(erasure))), [Some(erased), None, None]);
    assert_eq!(cover([erased, name(24)], erased.range()).0, [erased]);
}

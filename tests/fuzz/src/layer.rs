//! History files. The input is tried as each thing that a node decodes of them.

use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;
use headwater_layer::{Cursor, LayerName, ReadAt, Stubbed, Writer, write_stub};
use headwater_protocol::{Entry, Lsn, PackedMeta, Seqno};
use headwater_shard_log::{Change, Cold, Shard, ShardLog};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::edits::edit;

const RANGE: Range<Lsn> = Lsn::ZERO..Lsn::new(8);

static FILE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut file = Vec::new();
    let mut writer = Writer::new(&mut file, RANGE).expect("memory is writable");
    entries().for_each(|entry| writer.push(b"s", entry, PackedMeta::NONE).expect("they are in order"));
    writer.finish().expect("memory is writable");
    file
});

static STUB: LazyLock<Vec<u8>> = LazyLock::new(|| stub_of(&FILE).expect("the file is valid"));

fn entries() -> impl Iterator<Item = Entry> {
    [1, 2, 5].into_iter().flat_map(Seqno::new).map(|seqno| Entry { seqno, data: seqno.to_string().into() })
}

pub(crate) fn run(input: &[u8]) {
    let [file, stub] = [&FILE, &STUB].map(|valid| {
        let mut files = [valid.to_vec()];
        edit(&mut files, input);
        files.concat()
    });
    // A stub ends with an offset that has no checksum.
    let other_end = [&STUB[..STUB.len().saturating_sub(input.len())], input].concat();
    for read in [
        stubbed(&other_end, &FILE).and_then(read),
        read(Bytes::from(file.clone())),
        read_by_pages(file.clone()),
        stubbed(&stub, &FILE).and_then(read),
        stubbed(&STUB, &file).and_then(read),
        stub_of(&file).and_then(|stub| read(stubbed(&stub, &FILE)?)),
    ] {
        match read {
            Ok(read) => assert!(entries().eq(read), "a corrupt file gave other entries"),
            // Only this kind makes a node fetch the index again.
            Err(error) => assert!(!input.is_empty() && error.kind() == ErrorKind::InvalidData, "{error}"),
        }
    }
    // With valid checksums: as the root, and as the only leaf.
    let leaf = [0, 0, 0, 0, input.len() as u64, xxh3_64(input)];
    for file in [with_index(&[], input), with_index(input, &leaf.map(leb128).concat())] {
        for walked in [stub_of(&file).and_then(|stub| walk(stubbed(&stub, &file)?)), walk(Bytes::from(file))]
        {
            assert!(walked.is_ok() || !input.is_empty(), "the index is not reached: {walked:?}");
        }
    }
    // With valid checksums: as a page directory, and as a page with its metadata.
    let bytes = input.len() as u64;
    let page =
        [&[3, 0, bytes, bytes].map(leb128).concat(), &xxh3_64(input).to_le_bytes()[..], input].concat();
    for file in [with_pages(input, input), with_pages(input, &page)] {
        for error in
            [read(Bytes::from(file.clone())), read_by_pages(file)].into_iter().filter_map(Result::err)
        {
            assert_eq!(error.kind(), ErrorKind::InvalidData);
            assert!(
                !input.is_empty() || !error.to_string().contains("checksum"),
                "no page is reached: {error}"
            );
        }
    }
    if let Some(name) = str::from_utf8(input).ok().and_then(LayerName::parse) {
        assert_eq!(name.to_string().as_bytes(), input);
    }
    evicted_range(input);
    idle_shard(input);
}

fn stub_of(file: &[u8]) -> io::Result<Vec<u8>> {
    let mut stub = Vec::new();
    write_stub(Bytes::copy_from_slice(file), &RANGE, |part| stub.write_all(part)).map(|()| stub)
}

/// It panics on a read past the end of either part.
fn stubbed(stub: &[u8], file: &[u8]) -> io::Result<Stubbed<Bytes, Bytes>> {
    Stubbed::open(Bytes::copy_from_slice(stub), Bytes::copy_from_slice(file))
}

fn read(file: impl ReadAt) -> io::Result<Vec<Entry>> {
    let (mut cursor, mut entries) = (Cursor::open(file, &RANGE)?, Vec::new());
    while cursor.advance()? {
        entries.extend(cursor.entries()?.into_iter().map(|(entry, _)| entry));
    }
    Ok(entries)
}

fn read_by_pages(file: Vec<u8>) -> io::Result<Vec<Entry>> {
    let (mut cursor, mut entries) = (Cursor::open(Bytes::from(file), &RANGE)?, Vec::new());
    while cursor.advance()? {
        for seqno in cursor.run().seqnos.clone() {
            let selection = cursor.select_pages(&(seqno..seqno + 1))?;
            entries.extend(cursor.read_selected(selection)?.into_iter().map(|(entry, _)| entry));
        }
    }
    Ok(entries)
}

/// A file with one row group of three rows, which has only this data column and directory.
fn with_pages(data: &[u8], directory: &[u8]) -> Vec<u8> {
    let group =
        [data, directory, &xxh3_64_with_seed(directory, RANGE.end.get() << 32).to_le_bytes()].concat();
    let leaf = [0, group.len() as u64, xxh3_64(&group), 0, 0, 0, 0, 0, data.len() as u64, 3, 0, 0, 0, 3, 0];
    let leaf = leaf.map(leb128).concat();
    let root = [0, 0, 0, group.len() as u64, leaf.len() as u64, xxh3_64(&leaf)].map(leb128).concat();
    with_index(&[group, leaf].concat(), &root)
}

fn walk(file: impl ReadAt) -> io::Result<()> {
    let mut cursor = Cursor::open(file, &RANGE)?;
    while cursor.advance()? {
        let seqnos = &cursor.run().seqnos;
        assert!(!seqnos.is_empty() && Seqno::new(seqnos.end - 1).is_ok());
    }
    cursor.seek(b"s", 2).map(drop)
}

fn with_index(leaf: &[u8], root: &[u8]) -> Vec<u8> {
    let trailer = [0, 8, leaf.len() as u64, root.len() as u64, xxh3_64(root)].map(u64::to_le_bytes);
    [leaf, root, b"HEADLAY1", trailer.as_flattened(), b"\0\0\0\0PAR1"].concat()
}

/// Always ten bytes.
fn leb128(number: u64) -> [u8; 10] {
    std::array::from_fn(|index| (number >> (7 * index)) as u8 & 0x7f | if index < 9 { 0x80 } else { 0 })
}

/// Each byte is one word; those from 128 on are huge.
fn evicted_range(input: &[u8]) {
    let words = Vec::from_iter(input.iter().map(|byte| i64::from(byte.cast_signed()).cast_unsigned()));
    let head = Seqno::new(100).expect("it is small");
    let Some(cold) = Cold::from_words(&words, head) else { return };
    assert_eq!(cold.to_words(), words);
    assert!(cold.seqnos().all(|seqno| !cold.lsn_of(seqno).is_empty()));
    let (log, shard) = (ShardLog::new(), headwater_protocol::ShardName::new("s").expect("it is valid"));
    log.install_shard(
        shard.clone(),
        Shard::of(head, Lsn::ZERO, [Bytes::new()].into(), [].into()).with_cold(Some(cold)),
    );
    for cut in (0..=100).flat_map(Seqno::new) {
        log.apply(Change::Truncate { shard: shard.clone(), cut }, Lsn::ZERO).expect("the head stays");
    }
    assert_eq!((log.entries(), log.data_bytes()), (1, 0));
}

/// An accepted shard keeps its state when it is packed, and takes truncates and an append.
fn idle_shard(input: &[u8]) {
    let ([head, next], lsn) =
        ([100, 101].map(|seqno| Seqno::new(seqno).expect("it is small")), Lsn::new(1 << 40));
    let Some(idle) = Shard::decode_idle(head, lsn, input) else {
        return assert_ne!(input, include_bytes!("../corpus/layer/idle-shard"), "no idle shard is reached");
    };
    let state =
        |shard: &Shard| (shard.cold().cloned().expect("it is idle"), shard.meta(head), shard.bounds());
    let (log, shard) = (ShardLog::new(), headwater_protocol::ShardName::new("s").expect("it is valid"));
    let expected = state(&idle);
    assert_eq!(Cold::from_words(&expected.0.to_words(), next).as_ref(), Some(&expected.0));
    log.install_shard(shard.clone(), idle);
    assert_eq!(log.read("s", state), Some(expected));
    for cut in (0..=101).flat_map(Seqno::new) {
        if cut == next {
            log.apply(Change::Append { shard: shard.clone(), seqno: next, data: Bytes::new() }, lsn)
                .expect("it is next");
        }
        log.apply(Change::Truncate { shard: shard.clone(), cut }, lsn).expect("the head stays");
    }
    assert_eq!((log.entries(), log.data_bytes(), log.idle_shards()), (1, 0, 0));
}

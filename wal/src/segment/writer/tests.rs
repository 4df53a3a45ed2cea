#[path = "../../../../crates/harness/src/cluster/skip.rs"]
#[allow(unreachable_pub, reason = "the harness exports it")]
mod skip;

use std::fs;

use super::*;

const SEGMENT_BYTES: u64 = 4 << 20;

/// Without direct I/O, the calling test checks only buffered writes.
fn report_if_buffered(file: &DirectFile) {
    if !rustix::fs::fcntl_getfl(file.file()).unwrap().contains(rustix::fs::OFlags::DIRECT) {
        skip::report_skipped("direct I/O needs a temporary directory on ext4 or XFS");
    }
}

fn segments(dir: &tempfile::TempDir, count: u64) -> Layout {
    let layout = Layout { dir: dir.path().to_owned(), segment_bytes: SEGMENT_BYTES };
    (0..count).for_each(|index| add_segment(&layout, index));
    layout
}

fn add_segment(layout: &Layout, index: u64) {
    File::create(layout.path(Lsn::new(index * SEGMENT_BYTES))).unwrap().set_len(layout.file_bytes()).unwrap();
}

/// Fills each word with the LSN of its end, so that none is zero and a misplaced one is detected.
fn numbered(from: Lsn, out: &mut [u64]) {
    out.iter_mut().zip(1..).for_each(|(word, count)| *word = from.get() + count * 8);
}

/// Reads through the page cache, like a shipper, and expects the log up to `end` and padding after it.
fn expect_log(layout: &Layout, from: Lsn, end: Lsn, until: Lsn) {
    let mut found = vec![7; until.since(from) as usize / 8];
    let mut expected = vec![0; end.since(from) as usize / 8];
    layout.read(from, &mut found).unwrap();
    numbered(from, &mut expected);
    let (log, padding) = found.split_at(expected.len());
    assert!(log == expected, "the files differ from the log that ends at {end}");
    assert!(sentinel::is_all_padding(padding, end), "the files have data after {end}");
    assert_eq!(padding[0], sentinel::at(end));
}

#[test]
fn writes_of_any_size_are_read_back_also_by_readers_that_cached_the_blocks_before() {
    let dir = tempfile::tempdir().unwrap();
    let layout = segments(&dir, 4);
    let mut random = fastrand::Rng::with_seed(20);
    let (mut writer, mut at) = (SegmentWriter::new(layout.clone()), Lsn::ZERO);
    while at.get() < 2 * SEGMENT_BYTES {
        let words_max = [1, 64, 512, 600, 5000, 5000, 5000, 400_000][random.usize(..8)];
        let end = at.advance(8 * random.u64(1..=words_max));
        if random.u8(..8) == 0 {
            writer = SegmentWriter::after(layout.clone(), at);
        }
        writer.write_with(at, end, numbered).unwrap();
        expect_log(&layout, Lsn::new(at.get().saturating_sub(ALIGN)), end, end.advance(2 * ALIGN));
        at = end;
    }
    report_if_buffered(&writer.open.unwrap().file);
    expect_log(&layout, Lsn::ZERO, at, Lsn::new(3 * SEGMENT_BYTES));
    assert_eq!(fs::metadata(layout.path(Lsn::ZERO)).unwrap().len(), layout.file_bytes());
}

#[test]
fn a_write_that_cannot_open_the_next_file_continues_there() {
    let dir = tempfile::tempdir().unwrap();
    let layout = segments(&dir, 1);
    let (at, end) = (Lsn::new(SEGMENT_BYTES - 40), Lsn::new(SEGMENT_BYTES + 24));
    let mut writer = SegmentWriter::new(layout.clone());
    assert_eq!(writer.write_with(at, end, numbered).unwrap_err().op, "open");
    add_segment(&layout, 1);
    let mut asked = Vec::new();
    let fill = |from: Lsn, out: &mut [u64]| {
        asked.push(from.get());
        numbered(from, out);
    };
    writer.write_with(at, end, fill).unwrap();
    assert_eq!(asked, [SEGMENT_BYTES]);
    expect_log(&layout, at, end, end.advance(ALIGN));
}

#[test]
fn only_a_small_write_into_unwritten_blocks_adds_zeros_and_never_past_its_file() {
    let padded = |at, end, written, limit| {
        let [at, end, written, limit] = [at, end, written, limit].map(Lsn::new);
        Blocks::plan(at, end, written, limit).padded.get()
    };
    assert_eq!(padded(8, 108, 8, SEGMENT_BYTES), ZEROS_BYTES + ALIGN);
    assert_eq!(padded(8, 108, ALIGN, SEGMENT_BYTES), ALIGN);
    assert_eq!(padded(0, SMALL_BYTES_MAX + 8, 0, SEGMENT_BYTES), SMALL_BYTES_MAX + ALIGN);
    assert_eq!(padded(8, 108, 8, 16 * ALIGN), 16 * ALIGN);
}

#[test]
fn a_write_that_ends_at_a_block_boundary_has_room_for_its_sentinel() {
    let dir = tempfile::tempdir().unwrap();
    let layout = segments(&dir, 1);
    let mut writer = SegmentWriter::new(layout.clone());
    let mut at = Lsn::ZERO;
    for bytes in [8 * ALIGN, BUFFER_BYTES as u64] {
        let end = at.advance(bytes);
        writer.write_with(at, end, numbered).unwrap();
        expect_log(&layout, at, end, end.advance(ALIGN));
        at = end;
    }
}

#[test]
fn a_disk_that_rejects_the_alignment_is_written_through_the_page_cache() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let mut file = DirectFile::new(File::create(&path).unwrap());
    report_if_buffered(&file);
    assert_eq!(file.write_at(b"odd", 1).unwrap(), 3);
    assert_eq!(fs::read(path).unwrap(), b"\0odd");
}

//! Records that arrive in chunks from a file or an archive, and in an RO's ring buffer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::{LogReader, Receiver, Record};

use crate::edits::edit;
use crate::written::{BLOCK_BYTES, FILES, LOG, first_end, seal_segments};

/// Bytes of the ring: either epoch fits.
const RING_BYTES: u64 = 4096;

/// The first byte says whether the checksums are made right again, the second how long the pieces are; the others change the log.
pub(crate) fn run(input: &[u8]) {
    let (&[sealed, piece_words], edits) = input.split_first_chunk().unwrap_or((&[0, 0], &[]));
    let sealed = sealed % 2 == 1;
    let mut files = [FILES[0].to_vec(), FILES[1].to_vec()];
    edit(&mut files, edits);
    let mut history = LOG.history.clone();
    if sealed {
        history.0[1].previous_chain = seal_segments(&mut files);
    }
    let epochs = files.map(|file| file.get(BLOCK_BYTES..).unwrap_or_default().to_vec());
    let starts = [Lsn::ZERO, history.0[1].start];

    let mut reader = LogReader::new(history.clone(), LastRecord::default());
    let mut read: Vec<(Lsn, u64, Record)> = Vec::new();
    'pieces: loop {
        let needs = reader.needs();
        let epoch = usize::from(needs >= starts[1]);
        let bytes = epochs[epoch].get(needs.since(starts[epoch]) as usize..).unwrap_or_default();
        let piece = bytes.len().min(8 * (1 + usize::from(piece_words))) / 8 * 8;
        let ended = epoch == 0 && needs >= first_end();
        if piece == 0 || ended {
            break;
        }
        reader.push(&bytes[..piece]);
        loop {
            match reader.next_record() {
                Ok(Some((info, record))) => read.push((info.end, info.chain, record)),
                Ok(None) => break,
                Err(_) => break 'pieces,
            }
        }
    }

    let ring: Arc<Vec<AtomicU64>> = Arc::new((0..RING_BYTES / 8).map(|_| AtomicU64::new(0)).collect());
    let mut receiver = Receiver::new(ring.clone(), 0, RING_BYTES, history, Lsn::ZERO, 0);
    let mut received = Vec::new();
    for (start, bytes) in starts.into_iter().zip(&epochs) {
        for (word, place) in bytes.as_chunks().0.iter().zip(ring.iter()) {
            place.store(u64::from_le_bytes(*word), Ordering::Relaxed);
        }
        let tail = start.advance(bytes.len() as u64 / 8 * 8);
        while let Ok(Some(next)) = receiver.receive(tail) {
            received.push((next.end, next.chain, next.record));
        }
    }
    assert_eq!(read, received, "the two readers disagree");
    if !sealed {
        let written = LOG.records.iter().map(|(info, record)| (info.end, info.chain, record.clone()));
        assert!(written.take(read.len()).eq(read), "read what was not written");
    }
}

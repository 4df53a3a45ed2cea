//! Selects the log bytes for one RO (S4), posts them from the ring buffer or a segment, and resends what was
//! overwritten while the link read it (S5).
//!
//! The appender never waits for a link, because pinning a shipment's bytes would let one RO block all writes.
//! Bytes are therefore sent in place only from the newer half of the ring buffer, and validated once the link
//! has read them. A stalled link can still send torn bytes. The RO rejects them (S2) and waits for the
//! resend; if that takes too long, it attaches again.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::regions::{log, region};
use headwater_rdma::{LinkError, Post, Source, Transfer, TransferId, Transport};
use headwater_wal::{SegmentReader, Wal};
use tracing::warn;

use super::queue_limit::QueueLimit;
use super::{ShipError, Shipper};
use crate::ablations::ships_after_flush;
use crate::replication::replicas::Replica;

/// The largest shipment over shm and verbs. With its control words, it fits into one chain of work requests.
const CHUNK_BYTES: u64 = 256 << 10;
/// The largest shipment to an RO over tcp, where each one costs system calls and a short packet. Embedded replicas get
/// the smaller ones, because a stalled link keeps a copy of one, and they can be many.
const TCP_CHUNK_BYTES: u64 = 1 << 20;

/// The payload of one shipment.
pub(super) struct Chunk<'a> {
    from: Lsn,
    words: usize,
    source: ChunkSource<'a>,
}

enum ChunkSource<'a> {
    /// The newer half of the ring buffer, in place.
    Ring(Source<'a>),
    /// A validated copy from the older half, in [`Feed::buffer`].
    Buffer,
    Segment,
}

/// One RO's position in the log.
///
/// - `next <= tail <= received + ring bytes`, where `received` is what the RO has reported (S4). `next` is below
///   `tail` only during a resend, which thus writes each byte to a place that still belongs to its LSN.
/// - `unvalidated` has the start of every chunk that was posted in place and not yet validated, in order. The
///   link's send queue bounds it.
pub(super) struct Feed {
    next: Lsn,
    tail: Lsn,
    unvalidated: VecDeque<(Lsn, TransferId)>,
    segments: SegmentReader,
    buffer: Vec<u64>,
    queue_limit: QueueLimit,
    /// The limit that the link's socket has; 0 before the first.
    unsent_bytes_max: u64,
}

impl Feed {
    pub(super) fn new(start: Lsn, heartbeat: Duration) -> Feed {
        let (unvalidated, segments, buffer) = Default::default();
        let queue_limit = QueueLimit::new(heartbeat, Instant::now());
        Feed { next: start, tail: start, unvalidated, segments, buffer, queue_limit, unsent_bytes_max: 0 }
    }

    /// The end of what the RO has been sent, once `chunk` is posted. It never decreases.
    pub(super) fn tail_after(&self, chunk: Option<&Chunk<'_>>) -> Lsn {
        chunk.map_or(self.tail, |chunk| self.tail.max(chunk.from.advance(chunk.words as u64 * 8)))
    }

    /// Whether the log before `end` is posted, and not due for a resend.
    pub(super) fn has_sent(&self, end: Lsn) -> bool {
        self.next >= end
    }

    /// Whether the next chunk is not in the newer half of the ring buffer, and may therefore come from a segment.
    pub(super) fn is_far_behind(&self, wal: &Wal) -> bool {
        let from = wal.history().next_start(self.next);
        from < wal.appended() && wal.ring().recent(from, 1).is_none()
    }

    /// Selects the next chunk for an RO that has reported `received`, or `None` if there is nothing to send.
    pub(super) fn next_chunk<'a>(
        &mut self,
        shipper: &'a Shipper,
        received: Lsn,
        now: Instant,
    ) -> Result<Option<Chunk<'a>>, ShipError> {
        let Shipper { wal, replica, .. } = shipper;
        self.validate(wal, replica, received)?;
        let (ring, from) = (wal.ring(), wal.history().next_start(self.next));
        let shippable = || if ships_after_flush() { wal.flushed().max(from) } else { wal.appended() };
        let log_end = wal.history().end_of_epoch_at(from).unwrap_or_else(shippable);
        let end = log_end.min(from.advance(self.limit_queue(shipper, now)));
        // The RO cannot have received more than it was sent.
        let mut words = chunk_words(from, end, received.min(self.tail.max(from)), ring.bytes());
        if words == 0 {
            self.segments.close();
            return Ok(None);
        }
        let source = if let Some(memory) = ring.recent(from, words) {
            ChunkSource::Ring(Source::Memory(memory))
        } else if ring.holds(from) && self.copy_out(wal, from, words) {
            ChunkSource::Buffer
        } else {
            // The ring buffer overwrites only what is flushed, so at least one word is in a segment.
            words =
                self.segments.locate(wal, from, words).map_err(|e| ShipError::of_read(wal, from, e))?.words;
            ChunkSource::Segment
        };
        let from_segments = matches!(source, ChunkSource::Segment);
        if !from_segments {
            self.segments.close();
        }
        replica.from_segments.store(from_segments, Ordering::Relaxed);
        Ok(Some(Chunk { from, words, source }))
    }

    /// Limits the unsent bytes of a tcp link (S8). Returns the size of the largest shipment now.
    fn limit_queue(&mut self, Shipper { replica, is_embedded, .. }: &Shipper, now: Instant) -> u64 {
        if replica.link.transport() != Transport::Tcp {
            return CHUNK_BYTES;
        }
        let bytes = self.queue_limit.bytes(now);
        if std::mem::replace(&mut self.unsent_bytes_max, bytes) != bytes {
            replica.link.limit_unsent_bytes(bytes as u32);
        }
        bytes.min(if *is_embedded { CHUNK_BYTES } else { TCP_CHUNK_BYTES })
    }

    /// Posts `chunk`, then the `control` writes that announce it (S1), and the doorbell, as one batch.
    pub(super) fn post(
        &mut self,
        wal: &Wal,
        replica: &Replica,
        chunk: Chunk<'_>,
        control: [Post<'_>; 4],
    ) -> Result<(), ShipError> {
        let Chunk { from, words, .. } = chunk;
        (self.next, self.tail) = (from.advance(words as u64 * 8), self.tail_after(Some(&chunk)));
        self.queue_limit.posted(words as u64 * 8);
        replica.shipped.store(self.tail.get(), Ordering::Relaxed);
        let at_word = log::RING + (from.get() % wal.ring().bytes() / 8) as usize;
        let link = &replica.link;
        match chunk.source {
            ChunkSource::Ring(source) => {
                let id =
                    link.transfer(Transfer::new(source, region::LOG, at_word), &control, &mut self.buffer)?;
                self.unvalidated.push_back((from, id));
            }
            ChunkSource::Buffer => {
                let [unordered, positions, clocks, doorbell] = control;
                let payload = Post::Write { region: region::LOG, at_word, words: &self.buffer };
                link.post(&[payload, unordered, positions, clocks, doorbell])?;
            }
            ChunkSource::Segment => {
                let range =
                    self.segments.locate(wal, from, words).map_err(|e| ShipError::of_read(wal, from, e))?;
                let source = Source::File { file: range.file, offset: range.offset, words };
                match link.transfer(Transfer::new(source, region::LOG, at_word), &control, &mut self.buffer) {
                    Err(LinkError::Io { source, .. }) => {
                        return Err(ShipError::of_read(wal, from, format_args!("at LSN {from}: {source}")));
                    }
                    posted => drop(posted?),
                }
            }
        }
        Ok(())
    }

    fn copy_out(&mut self, wal: &Wal, from: Lsn, words: usize) -> bool {
        self.buffer.resize(words, 0);
        wal.ring().copy_out(from, &mut self.buffer).is_ok()
    }

    /// Validates the chunks that the link has read, and goes back to the first one that may be torn (S5).
    pub(super) fn validate(&mut self, wal: &Wal, replica: &Replica, received: Lsn) -> Result<(), LinkError> {
        while let Some(&(from, id)) = self.unvalidated.front() {
            // Check completion before `holds`, which must show that the bytes were intact after the link's last read.
            let is_complete = replica.link.is_complete(id)?;
            if !wal.ring().holds(from) {
                // Resend nothing below `received`: the RO has verified it, and its ring may hold later bytes there.
                self.next = Lsn::new(received.get() & !7).max(from).min(self.next);
                self.unvalidated.clear();
                if self.next < self.tail {
                    warn!(
                        ro = %replica.name, from = %self.next,
                        "ring buffer overwritten during a shipment; resending"
                    );
                }
            } else if is_complete {
                self.unvalidated.pop_front();
            } else {
                break;
            }
        }
        Ok(())
    }
}

/// The length of the chunk at `from`. It ends no later than `end`, the RO's free space (S4) and the
/// ring buffer's last word.
fn chunk_words(from: Lsn, end: Lsn, received: Lsn, ring_bytes: u64) -> usize {
    let window = end.min(received.advance(ring_bytes)).since(from);
    (window.min(ring_bytes - from.get() % ring_bytes) / 8) as usize
}

//! Turns a sequence of writes and doorbells into one chain of work requests, which is one `ibv_post_send`.

use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::{CHUNK_WORDS, Queue, STAGING_WORDS};
use crate::error::CloseReason;
use crate::place::{place, place_shared};
use crate::verbs::queue_pair::{CHAIN_MAX, Domain, KeyedAddress, Registration, Work, WorkRequest};
use crate::{LinkStats, TransferId};

/// A write or doorbell that has been checked against the peer's exports.
pub(in crate::verbs) enum Operation<'a> {
    /// A write of the caller's words, which are copied.
    Write { to: KeyedAddress, words: &'a [u64] },
    /// A write of shared memory, which the NIC reads in place if it is registered.
    Transfer { to: KeyedAddress, memory: &'a [AtomicU64] },
    /// A doorbell of the peer's region with this index.
    Ring { index: usize },
}

impl Queue {
    /// Posts as one chain as many of `operations` as there is room for, and leaves the rest.
    pub(in crate::verbs) fn post_chain<'a>(
        &mut self,
        operations: &mut Peekable<impl Iterator<Item = Operation<'a>>>,
    ) -> Result<(), CloseReason> {
        self.progress()?;
        let (mut chain, mut len) = ([WorkRequest::UNUSED; CHAIN_MAX], 0);
        while len < CHAIN_MAX
            && let Some(operation) = operations.peek_mut()
        {
            let request = match operation {
                Operation::Write { words: [], .. } | Operation::Transfer { memory: [], .. } => {
                    operations.next();
                    continue;
                }
                Operation::Write { .. } | Operation::Transfer { .. } if !self.has_capacity() => break,
                Operation::Write { to, words } => {
                    let (to, chunk) = split_chunk(to, words);
                    let work = self.stage(to, chunk);
                    self.request(work, None)
                }
                Operation::Transfer { to, memory } => {
                    let (to, chunk) = split_chunk(to, memory);
                    self.transfer(to, chunk)
                }
                &mut Operation::Ring { index } => {
                    operations.next();
                    if self.credits == 0 || self.free() == 0 {
                        self.owed |= 1 << index;
                        continue;
                    }
                    self.doorbell(index)
                }
            };
            chain[len] = request;
            len += 1;
        }
        self.post(&chain[..len])?;
        if self.due() { self.progress() } else { Ok(()) }
    }

    /// Posts a write and a doorbell of the peer's region `index`, or nothing if either would have to wait.
    pub(in crate::verbs) fn write_and_ring(
        &mut self,
        to: KeyedAddress,
        words: &[u64],
        index: usize,
    ) -> Result<bool, CloseReason> {
        self.progress()?;
        if words.len() > CHUNK_WORDS || !self.has_capacity() || self.credits == 0 {
            return Ok(false);
        }
        let write = self.stage(to, words);
        let chain = [self.request(write, None), self.doorbell(index)];
        self.post(&chain)?;
        Ok(true)
    }

    /// The protection domain in which a source must be registered.
    pub(in crate::verbs) fn domain(&self) -> Arc<Domain> {
        self.staging.domain().clone()
    }

    /// Lets later transfers read this memory in place.
    pub(in crate::verbs) fn add_source(&mut self, source: Registration) {
        self.sources.push(source);
    }

    /// Whether a transfer would read `memory` in place.
    pub(in crate::verbs) fn has_source(&self, memory: &[AtomicU64]) -> bool {
        self.sources.iter().any(|source| source.locate(memory).is_some())
    }

    /// An id that is complete once the NIC has read the source of every transfer posted so far.
    pub(in crate::verbs) fn last_transfer(&self) -> TransferId {
        TransferId(self.in_place_at)
    }

    pub(in crate::verbs) fn is_complete(&mut self, transfer: TransferId) -> Result<bool, CloseReason> {
        if self.completed < transfer.0 {
            self.progress()?;
        }
        Ok(self.completed >= transfer.0)
    }

    pub(in crate::verbs) fn stats(&self) -> LinkStats {
        self.stats
    }

    /// Spends a credit on a doorbell request for the peer's region `index`. It replaces any doorbell owed there.
    pub(super) fn doorbell(&mut self, index: usize) -> WorkRequest<'static> {
        self.credits -= 1;
        self.owed &= !(1 << index);
        self.request(Work::Ring { immediate: index as u32 }, None)
    }

    fn fits_inline(&self, bytes: usize) -> bool {
        self.pair.as_ref().is_some_and(|pair| bytes <= pair.inline_bytes)
    }

    /// A write of `words`: inline if they fit, otherwise from a copy in the staging memory.
    fn stage<'a>(&mut self, to: KeyedAddress, words: &'a [u64]) -> Work<'a> {
        if self.fits_inline(size_of_val(words)) {
            self.stats.inline_writes += 1;
            return Work::WriteInline { words, to };
        }
        let (staging, from) = self.allocate(words.len());
        place(staging, words);
        Work::Write { from, words: words.len(), to }
    }

    /// The request for a write of `memory`: inline if it fits, in place if it is registered, otherwise from a copy.
    fn transfer<'a>(&mut self, to: KeyedAddress, memory: &'a [AtomicU64]) -> WorkRequest<'a> {
        if self.fits_inline(size_of_val(memory)) {
            self.stats.inline_writes += 1;
            return self.request(Work::TransferInline { memory, to }, None);
        }
        let words = memory.len();
        let Some(from) = self.sources.iter().find_map(|source| source.locate(memory)) else {
            let (staging, from) = self.allocate(words);
            place_shared(staging, memory);
            return self.request(Work::Write { from, words, to }, None);
        };
        // Nothing is copied, but the words count as staged, so that `has_capacity` bounds all bytes in flight.
        // Otherwise a request could queue behind so much data that it becomes overdue.
        self.staged += words as u64;
        self.in_place_at = self.posted + 1;
        self.request(Work::Write { from, words, to }, None)
    }

    /// Takes contiguous staging memory. [`Queue::has_capacity`] must hold.
    fn allocate(&mut self, words: usize) -> (&[AtomicU64], KeyedAddress) {
        let mut at = (self.staged % STAGING_WORDS as u64) as usize;
        if at + words > STAGING_WORDS {
            self.staged += (STAGING_WORDS - at) as u64;
            at = 0;
        }
        self.staged += words as u64;
        let staging = &self.staging.region().words()[at..at + words];
        self.stats.staged_bytes += size_of_val(staging) as u64;
        (staging, self.staging.local(at))
    }
}

/// Splits the largest request off the front of a write, and returns its destination and words.
fn split_chunk<'a, T>(to: &mut KeyedAddress, words: &mut &'a [T]) -> (KeyedAddress, &'a [T]) {
    let chunk;
    (chunk, *words) = words.split_at(words.len().min(CHUNK_WORDS));
    (std::mem::replace(to, to.plus(chunk.len())), chunk)
}

//! Direct reads: a thread posts a READ on a queue pair that no other thread is using, and polls for its completion.
//!
//! They only save time. If one is slow or fails, the caller reads through the link's own queue pair.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_security::Wire;
use parking_lot::Mutex;
use tracing::warn;

use super::endpoint::Endpoint;
use super::handshake::{receive, send};
use super::queue::{READ_BUFFER_WORDS, SLOT_WORDS};
use super::queue_pair::{
    Completion, CompletionQueue, KeyedAddress, QueuePair, Registration, Work, WorkRequest,
};
use crate::error::{CloseReason, LinkError};

/// The most queue pairs for direct reads on one link.
pub(super) const READERS_MAX: usize = 32;
/// What they add to the end of the link's read buffer.
pub(super) const BUFFER_WORDS: usize = READERS_MAX * SLOT_WORDS;

thread_local! {
    /// The reader that this thread used last. It moves on when it meets another thread, so each settles on its own.
    static PREFERRED: Cell<usize> = const { Cell::new(0) };
}

/// One side's queue pairs for direct reads.
#[derive(Default)]
pub(super) struct DirectReads {
    /// On the connecting side.
    readers: Vec<Reader>,
    /// On the accepting side.
    responders: Vec<QueuePair>,
}

/// Aligned, so that two threads share no cache line.
#[repr(align(128))]
struct Reader {
    /// Never waited for: a thread that finds it locked tries the next reader.
    state: Mutex<State>,
    pair: QueuePair,
    completions: Arc<CompletionQueue>,
    buffer: Arc<Registration>,
    word: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    /// A READ is in flight. If its thread has given up, the next one discards the result (R1).
    Posted,
    Failed,
}

impl DirectReads {
    /// Sets up `count` readers, or as many as both devices allow.
    pub(super) fn connect(
        endpoint: &Endpoint,
        count: usize,
        stream: &Wire,
        deadline: Instant,
    ) -> Result<DirectReads, LinkError> {
        let buffer = &endpoint.parts.read_buffer;
        let create = |index| {
            let completions = Arc::new(CompletionQueue::new(&endpoint.channel, 2)?);
            let (pair, word) =
                (QueuePair::sibling(buffer.domain(), &completions)?, READ_BUFFER_WORDS + index * SLOT_WORDS);
            Ok(Reader { state: Mutex::new(State::Idle), pair, completions, buffer: buffer.clone(), word })
        };
        let readers = until_error((0..count.min(READERS_MAX)).map(create));
        send_numbers(stream, readers.iter().map(|reader| &reader.pair), deadline)?;
        let paired = readers.into_iter().zip(receive_numbers(stream, deadline)?);
        let readers =
            until_error(paired.map(|(reader, peer)| reader.pair.connect(peer, false).map(|()| reader)));
        Ok(DirectReads { readers, responders: Vec::new() })
    }

    /// The other side of [`DirectReads::connect`].
    pub(super) fn accept(
        endpoint: &Endpoint,
        stream: &Wire,
        deadline: Instant,
    ) -> Result<DirectReads, LinkError> {
        let responders = until_error(receive_numbers(stream, deadline)?.map(|peer| {
            // It posts nothing, so it adds no completion to the link's queue.
            let pair = QueuePair::sibling(endpoint.parts.read_buffer.domain(), &endpoint.parts.sends)?;
            pair.connect(peer, true).map(|()| pair)
        }));
        send_numbers(stream, responders.iter(), deadline)?;
        Ok(DirectReads { readers: Vec::new(), responders })
    }

    pub(super) fn readers(&self) -> usize {
        self.readers.len()
    }

    /// Accepts or refuses the peer's direct reads.
    pub(super) fn allow_reads(&self, is_allowed: bool) {
        for pair in &self.responders {
            // A refused READ has left its queue pair in the error state, which takes no flags. The others suffice.
            if pair.allow_reads(is_allowed).is_err() {
                pair.revoke();
            }
        }
    }

    /// Ends the peer's direct reads.
    pub(super) fn revoke(&self) {
        self.responders.iter().for_each(QueuePair::revoke);
    }

    /// Reads the word at `from`, if a reader is free and the response takes at most `limit`.
    pub(super) fn read(&self, from: KeyedAddress, limit: Duration) -> Option<u64> {
        let first = PREFERRED.get().min(self.readers.len());
        for index in (first..self.readers.len()).chain(0..first) {
            let reader = &self.readers[index];
            let Some(mut state) = reader.state.try_lock() else { continue };
            if *state == State::Posted {
                *state = reader.poll();
            }
            if *state == State::Idle {
                PREFERRED.set(index);
                *state = reader.read(from, limit);
                let value = &reader.buffer.region().words()[reader.word];
                return (*state == State::Idle).then(|| value.load(Ordering::Acquire));
            }
        }
        None
    }
}

impl Reader {
    fn read(&self, from: KeyedAddress, limit: Duration) -> State {
        let work = Work::Read { from, to: self.buffer.local(self.word) };
        if let Err(error) = self.pair.post::<1>(&[WorkRequest { number: 0, signaled: true, work }]) {
            return failed(CloseReason::io(error));
        }
        // The last poll follows the last look at the clock, so a stall of this thread causes no timeout.
        let (mut began, mut is_late) = (None, false);
        loop {
            let state = self.poll();
            if state != State::Posted || is_late {
                return state;
            }
            is_late = began.get_or_insert_with(Instant::now).elapsed() >= limit;
        }
    }

    fn poll(&self) -> State {
        let mut completion = [Completion::default()];
        match self.completions.poll(&mut completion) {
            Ok(0) => State::Posted,
            Ok(_) => completion[0].check().map_or_else(failed, |()| State::Idle),
            Err(error) => failed(CloseReason::io(error)),
        }
    }
}

#[cold]
fn failed(why: CloseReason) -> State {
    warn!(%why, "RDMA queue pair for direct reads unavailable");
    State::Failed
}

fn until_error<T>(results: impl Iterator<Item = io::Result<T>>) -> Vec<T> {
    results.map_while(|result| result.map_err(|error| failed(CloseReason::io(error))).ok()).collect()
}

fn send_numbers<'a>(
    stream: &Wire,
    pairs: impl Iterator<Item = &'a QueuePair>,
    deadline: Instant,
) -> Result<(), LinkError> {
    let mut message = [0; READERS_MAX];
    message.iter_mut().zip(pairs).for_each(|(word, pair)| *word = pair.number().into());
    send(stream, &message, deadline, "send queue pair numbers to the peer")
}

fn receive_numbers(stream: &Wire, deadline: Instant) -> Result<impl Iterator<Item = u32>, LinkError> {
    let message: [u64; READERS_MAX] = receive(stream, deadline, "receive the peer's queue pair numbers")?;
    Ok(message.into_iter().map_while(|word| u32::try_from(word).ok().filter(|number| *number != 0)))
}

#[cfg(test)]
mod tests;

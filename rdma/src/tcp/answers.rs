use std::collections::VecDeque;
use std::io::{self, Read as _};

use tokio::sync::oneshot;

use super::{READS_MAX, Shared};
use crate::error::{LinkError, Violation, Why};
use crate::memory::WORD_BYTES;

/// Where the result of a read goes. The receiver may have been dropped.
pub(super) enum PendingRead {
    One(oneshot::Sender<Result<u64, LinkError>>),
    Many(oneshot::Sender<Result<Vec<u64>, LinkError>>),
}

impl PendingRead {
    fn finish(self, values: Result<&[u64], LinkError>) {
        match self {
            PendingRead::One(sender) => drop(sender.send(values.map(|values| values[0]))),
            PendingRead::Many(sender) => drop(sender.send(values.map(<[u64]>::to_vec))),
        }
    }
}

/// The reads in flight with their word counts, oldest first. The counts add up to `words`, at most [`READS_MAX`].
#[derive(Default)]
pub(super) struct PendingReads {
    reads: VecDeque<(usize, PendingRead)>,
    words: usize,
}

impl PendingReads {
    pub(super) fn push(&mut self, words: usize, read: PendingRead) -> Result<(), LinkError> {
        if self.words + words > READS_MAX {
            return Err(LinkError::TooManyReads(READS_MAX));
        }
        self.words += words;
        self.reads.push_back((words, read));
        Ok(())
    }

    pub(super) fn fail(self, error: &LinkError) {
        self.reads.into_iter().for_each(|(_, read)| read.finish(Err(error.clone())));
    }

    /// Removes the oldest read if `received` words complete it.
    fn pop(&mut self, received: usize) -> Result<Option<(usize, PendingRead)>, Violation> {
        match self.reads.front() {
            None => Err(Violation::Unasked),
            Some((words, _)) if *words > received => Ok(None),
            Some((words, _)) => {
                self.words -= words;
                Ok(self.reads.pop_front())
            }
        }
    }
}

/// Hands the peer's answers to the reads that wait for them, until the link ends; says why it did.
pub(super) fn run(shared: &Shared) -> Why {
    // The largest read fits, so a full buffer always completes one.
    let mut buffer = vec![0u64; READS_MAX];
    let mut filled_bytes = 0;
    loop {
        match (&shared.out).read(&mut bytemuck::cast_slice_mut(&mut buffer)[filled_bytes..]) {
            Ok(0) => return Why::PeerGone,
            Ok(n) => filled_bytes += n,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            // Nobody waits here with a deadline: what has timed out is the acknowledgement of what was sent.
            Err(e) => return Why::of_io(e, Why::Stuck(2 * shared.silence_max)),
        }
        let whole = filled_bytes / WORD_BYTES;
        let mut used = 0;
        while used < whole {
            // Finished outside the lock: a waker may drop the link.
            let oldest = shared.reads.lock().pop(whole - used);
            match oldest {
                Ok(Some((words, read))) => {
                    read.finish(Ok(&buffer[used..used + words]));
                    used += words;
                }
                Ok(None) => break,
                Err(violation) => return violation.into(),
            }
        }
        buffer.copy_within(used..filled_bytes.div_ceil(WORD_BYTES), 0);
        filled_bytes -= used * WORD_BYTES;
    }
}

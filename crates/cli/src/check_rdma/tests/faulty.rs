//! A link that breaks one guarantee.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_executor::block_on;
use headwater_rdma::{Link, LinkError, Post, Read, RegionId, Transport};
use parking_lot::Mutex;

use crate::check_rdma::side::{DATA, LOG, LOG_DATA_WORDS, SIGNAL};

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Defect {
    None,
    /// The last word of a write of the largest size does not arrive before the next write.
    LateTail,
    /// The same, for the large piece of a chain.
    LateChainTail,
    TornWrites,
    LostData,
    TornReads,
    /// A read returns the previous read's value.
    CachedReads,
    FailedReads,
    LostDoorbells,
    /// Signals stay behind their doorbells.
    LateSignals,
    CorruptData,
    AcceptsForbiddenWrites,
    /// An out-of-bounds write is rejected after its first word was written.
    PartlyRejects,
    /// `close` does not stop the peer.
    NoFence,
    /// Writes on a closed link succeed.
    HidesClose,
}

pub(super) struct Faulty {
    link: Arc<dyn Link>,
    defect: Defect,
    last_read: AtomicU64,
    held_signal: Mutex<Option<u64>>,
}

impl Faulty {
    pub(super) fn wrap(link: Arc<dyn Link>, defect: Defect) -> Arc<dyn Link> {
        Arc::new(Faulty { link, defect, last_read: AtomicU64::new(0), held_signal: Mutex::new(None) })
    }
}

impl Link for Faulty {
    fn transport(&self) -> Transport {
        self.link.transport()
    }

    fn write(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<(), LinkError> {
        let write = |words: &[u64]| self.link.write(region, at_word, words);
        match self.defect {
            Defect::LateTail if words.len() == LOG_DATA_WORDS => write(&words[..words.len() - 1]),
            Defect::TornWrites if at_word == DATA => {
                write(&Vec::from_iter(words.iter().map(|word| word >> 32)))
            }
            Defect::CorruptData if at_word >= DATA => {
                write(&Vec::from_iter(words.iter().map(|word| word ^ 4)))
            }
            Defect::LostData if at_word == DATA => Ok(()),
            Defect::LateSignals if at_word == SIGNAL => {
                // The first write is empty, and still reports a closed link.
                write(self.held_signal.lock().replace(words[0]).as_slice())
            }
            Defect::AcceptsForbiddenWrites if region != LOG => Ok(()),
            Defect::PartlyRejects if at_word >= DATA && region == LOG => write(&words[..1]).and(write(words)),
            Defect::HidesClose => write(words).or(Ok(())),
            _ => write(words),
        }
    }

    fn ring(&self, region: RegionId) -> Result<(), LinkError> {
        if self.defect == Defect::LostDoorbells { Ok(()) } else { self.link.ring(region) }
    }

    fn post(&self, posts: &[Post<'_>]) -> Result<(), LinkError> {
        posts.iter().try_for_each(|post| match *post {
            Post::Write { region, at_word, words } => {
                let is_late = self.defect == Defect::LateChainTail && words.len() > LOG_DATA_WORDS / 2;
                self.write(region, at_word, &words[..words.len() - usize::from(is_late)])
            }
            Post::Ring { region } => self.ring(region),
        })
    }

    fn write_now(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<bool, LinkError> {
        self.link.write_now(region, at_word, words)
    }

    fn read(&self, region: RegionId, word: usize) -> Read {
        Read::ready(block_on(self.link.read(region, word)).and_then(|value| match self.defect {
            Defect::TornReads => Ok(value >> 32),
            Defect::CachedReads => Ok(self.last_read.swap(value, Ordering::Relaxed)),
            Defect::FailedReads => Err(LinkError::TooManyReads(0)),
            _ => Ok(value),
        }))
    }

    fn allow_reads_until(&self, _: u64) {}

    fn closed(&self) -> bool {
        self.link.closed()
    }

    fn close(&self) {
        if self.defect != Defect::NoFence {
            self.link.close();
        }
    }
}

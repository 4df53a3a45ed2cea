//! Proves that a new link works, before anything depends on it.
//!
//! A connection, and even a small transfer, can succeed on a network that drops large packets. So both sides send each
//! other a word, then a burst of many packets, and then another word. Each transfer ends with a doorbell, and each side
//! checks what it receives before it sends the next.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use thiserror::Error;

use crate::{Access, BELL_WORDS, CloseReason, Export, Link, LinkError, Post, Region, RegionId};

/// 64 KiB: 16 packets of the largest MTU.
const LARGE_WORDS: usize = 8 << 10;
/// The size of a region for the proof.
pub const PROOF_WORDS: usize = BELL_WORDS + 3 + LARGE_WORDS;

/// A transfer that each side makes. No two write the same words.
struct Step {
    at_word: usize,
    words: usize,
    /// How often it is posted without a pause.
    copies: usize,
    /// What its absence shows.
    stage: Stage,
}

/// A side takes a step only once it has received the previous one. The second and the fourth thus tell the peer that
/// its own transfer has arrived, so both sides find the same stage, whichever direction fails.
const STEPS: [Step; 4] = [
    Step { at_word: BELL_WORDS, words: 1, copies: 1, stage: Stage::Small },
    Step { at_word: BELL_WORDS + 1, words: 1, copies: 1, stage: Stage::Small },
    // As much as the largest shipment of the log.
    Step { at_word: BELL_WORDS + 3, words: LARGE_WORDS, copies: 4, stage: Stage::Large },
    Step { at_word: BELL_WORDS + 2, words: 1, copies: 1, stage: Stage::Large },
];

/// The kind of transfer that has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// One of a single packet.
    Small,
    /// One of many packets, after small ones have succeeded.
    Large,
}

/// Why a link is not proven.
#[derive(Clone, Debug, Error)]
#[error("{source}")]
pub struct ProofError {
    /// How far the proof came.
    pub stage: Stage,
    /// The link's error. A timeout is [`CloseReason::Silent`].
    pub source: LinkError,
}

/// Creates this side's region for the proof, as the export `id`.
pub fn proof_export(id: RegionId) -> Result<Export, crate::RegionError> {
    let region: Arc<Region> = Region::create("headwater-proof", PROOF_WORDS)?;
    Ok(Export { id, region, access: Access::Write })
}

/// Runs this side of the proof. Both sides export an unused region of at least [`PROOF_WORDS`] as `id`, and this
/// side's is `own`. `timeout` limits the wait for each of the peer's transfers.
pub fn prove(link: &dyn Link, own: &Region, id: RegionId, timeout: Duration) -> Result<(), ProofError> {
    STEPS.iter().try_for_each(|step| {
        let words = Vec::from_iter((step.at_word..step.at_word + step.words).map(pattern));
        let mut posts = vec![Post::Write { region: id, at_word: step.at_word, words: &words }; step.copies];
        posts.push(Post::Ring { region: id });
        link.post(&posts)
            .and_then(|()| receive(link, own, id, step, timeout))
            .map_err(|source| ProofError { stage: step.stage, source })
    })
}

/// Waits until the peer's transfer of `step` is in `own`, and its doorbell works.
fn receive(
    link: &dyn Link,
    own: &Region,
    id: RegionId,
    step: &Step,
    timeout: Duration,
) -> Result<(), LinkError> {
    let began = Instant::now();
    let has_arrived = |at: usize| own.words()[at].load(Ordering::Acquire) == pattern(at);
    loop {
        // Loaded before the words, so that a transfer that preceded the closure or the timeout still counts.
        let seen = own.rings();
        let is_closed = link.closed();
        let left = timeout.saturating_sub(began.elapsed());
        let is_sent = is_closed || link.flush().unwrap_or(true);
        if is_sent && seen != 0 && (step.at_word..step.at_word + step.words).all(has_arrived) {
            return Ok(());
        }
        if is_closed {
            // On a closed link, this fails with the reason for the closure.
            link.ring(id)?;
        }
        if is_closed || left.is_zero() {
            return Err(LinkError::Closed { why: CloseReason::Silent(timeout) });
        }
        own.sleep(seen, left);
    }
}

/// The value of the word at `index`. It is never 0, and no two words have the same.
fn pattern(index: usize) -> u64 {
    (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests;

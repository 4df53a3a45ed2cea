//! Write order: an owner that sees a signal sees all the data that was written before it.

use std::sync::atomic::Ordering;

use headwater_rdma::{LinkError, Post, Region, Source, Transfer};

use super::{Check, Measured, pattern};
use crate::check_rdma::side::{DATA, Fault, LOG, LOG_DATA_WORDS, SIGNAL, Side};

const ADVICE: &str = "nodes tolerate this, so no action is needed";

pub(super) const SEPARATE: Check =
    Check { name: "write order", initiator: write_separately, owner: verify, links: 1, advice: ADVICE };
pub(super) const CHAINED: Check = Check { name: "chained write order", initiator: post_chains, ..SEPARATE };
pub(super) const ZERO_COPY: Check = Check { name: "zero-copy write order", initiator: transfer, ..SEPARATE };

/// Sizes in words: inline, within one packet, several packets, and several work requests.
const SIZES: [usize; 8] = [1, 7, 8, 33, 127, 513, 8193, LOG_DATA_WORDS];

fn size(round: u64) -> usize {
    SIZES[(round - 1) as usize % SIZES.len()]
}

/// Runs rounds in which `send` writes the round's data, and then signals the round.
fn send_rounds(
    side: &Side,
    mut send: impl FnMut(&[u64], u64) -> Result<(), Fault>,
) -> Result<Measured, Fault> {
    let mut data = Vec::with_capacity(LOG_DATA_WORDS);
    let rounds = side.repeat(|round| {
        data.clear();
        data.extend((0..size(round)).map(|index| pattern(round, index)));
        send(&data, round)?;
        side.wait_for(round)?;
        Ok(round >= SIZES.len() as u64)
    });
    rounds.map(Measured::rounds)
}

fn write_separately(side: &Side) -> Result<Measured, Fault> {
    send_rounds(side, |data, round| {
        side.link.write(LOG, DATA, data)?;
        side.signal(round)
    })
}

/// Posts two pieces, the signal and a doorbell, like a shipment that wraps around the ring buffer.
fn post_chains(side: &Side) -> Result<Measured, Fault> {
    send_rounds(side, |data, round| {
        let (front, back) = data.split_at(data.len() / 3);
        Ok(side.link.post(&[
            Post::Write { region: LOG, at_word: DATA, words: front },
            Post::Write { region: LOG, at_word: DATA + front.len(), words: back },
            Post::Write { region: LOG, at_word: SIGNAL, words: &[round] },
            Post::Ring { region: LOG },
        ])?)
    })
}

/// Sends from registered memory, as the RW ships its ring buffer, and reuses it once the transfer is complete.
fn transfer(side: &Side) -> Result<Measured, Fault> {
    let source = Region::create("check-source", LOG_DATA_WORDS).map_err(|e| Fault::Link(e.to_string()))?;
    let staged = match side.link.register_source(&source) {
        // The RW would use a staging copy too.
        Err(LinkError::Locked { .. }) => true,
        registered => registered.map(|()| false)?,
    };
    let mut buffer = Vec::new();
    let measured = send_rounds(side, |data, round| {
        let words = &source.words()[..data.len()];
        words.iter().zip(data).for_each(|(word, value)| word.store(*value, Ordering::Release));
        let then =
            [Post::Write { region: LOG, at_word: SIGNAL, words: &[round] }, Post::Ring { region: LOG }];
        let id = side.link.transfer(Transfer::new(Source::Memory(words), LOG, DATA), &then, &mut buffer)?;
        side.poll(|| Ok(side.link.is_complete(id)?))?;
        // If the link still reads the source, the owner finds these zeros.
        words.iter().rev().for_each(|word| word.store(0, Ordering::Relaxed));
        Ok(())
    })?;
    Ok(Measured { staged, ..measured })
}

fn verify(side: &Side) -> Result<(), Fault> {
    side.serve(|round| {
        let data = &side.log_data()[..size(round)];
        // The last words are the most likely to be late.
        let mut words = data.iter().enumerate().rev();
        match words.find(|(index, word)| word.load(Ordering::Relaxed) != pattern(round, *index)) {
            None => Ok(()),
            Some((index, _)) => Err(Fault::Violation(format!(
                "word {index} of {} was missing when the write after it was visible, in round {round}",
                data.len()
            ))),
        }
    })
}

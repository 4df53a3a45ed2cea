//! Word atomicity: neither the CPU nor the NIC sees a word that the other has partly written.

use std::sync::atomic::Ordering;

use futures_executor::block_on;

use super::{Check, Measured};
use crate::check_rdma::side::{DATA, DONE, Fault, LOG, Side, TABLE, TABLE_DATA_WORDS};

const ADVICE: &str =
    "this NIC and platform tear aligned 8-byte words, so verbs is unsafe here: set transport = \"tcp\"";

pub(super) const WRITES: Check =
    Check { name: "write atomicity", initiator: write, owner: load, links: 1, advice: ADVICE };
pub(super) const READS: Check =
    Check { name: "read atomicity", initiator: read, owner: store, links: 1, advice: ADVICE };

/// How often the reading side must find a new value, which shows that the other was writing meanwhile.
const CHANGES_MIN: u64 = 8;

/// A word of eight equal bytes. A mix of two such words has different bytes.
fn uniform(number: u64) -> u64 {
    u64::from_le_bytes([(number % 251) as u8; 8])
}

fn ensure_untorn(word: u64) -> Result<(), Fault> {
    match word == word.rotate_left(8) {
        true => Ok(()),
        false => Err(Fault::Violation(format!("found the torn word {word:#018x}"))),
    }
}

/// Writes single words, like positions, and whole cache lines, like records.
fn write(side: &Side) -> Result<Measured, Fault> {
    let rounds = side.repeat(|round| {
        let words = if round.is_multiple_of(2) { 8 } else { 1 };
        side.link.write(LOG, DATA, &[uniform(round); 8][..words])?;
        Ok(side.received() != 0)
    });
    rounds.map(Measured::rounds)
}

/// Signals once it has seen enough changes. The initiator writes until then.
fn load(side: &Side) -> Result<(), Fault> {
    let (mut previous, mut changes) = (0, 0);
    side.poll(|| {
        let words: [u64; 8] = std::array::from_fn(|index| side.log_data()[index].load(Ordering::Relaxed));
        words.into_iter().try_for_each(ensure_untorn)?;
        if std::mem::replace(&mut previous, words[0]) != words[0] {
            changes += 1;
            if changes == CHANGES_MIN {
                side.signal(1)?;
            }
        }
        Ok(side.received() == DONE)
    })
}

fn read(side: &Side) -> Result<Measured, Fault> {
    let (mut previous, mut changes) = ([0; TABLE_DATA_WORDS], 0);
    let rounds = side.repeat(|round| {
        let index = round as usize % TABLE_DATA_WORDS;
        let word = block_on(side.link.read(TABLE, DATA + index))?;
        ensure_untorn(word)?;
        changes += u64::from(std::mem::replace(&mut previous[index], word) != word);
        Ok(changes >= TABLE_DATA_WORDS as u64 + CHANGES_MIN)
    });
    rounds.map(Measured::rounds)
}

fn store(side: &Side) -> Result<(), Fault> {
    let mut number = 0;
    side.poll(|| {
        number += 1;
        side.table_data().iter().for_each(|word| word.store(uniform(number), Ordering::Relaxed));
        Ok(side.received() == DONE)
    })
}

//! Access rights: the link rejects what the owner did not export, changes nothing, and stays usable.
//!
//! A link rejects these before it posts them, so this does not test the NIC's own protection.

use std::sync::atomic::Ordering;

use futures_executor::block_on;
use headwater_rdma::LinkError;

use super::{Check, Measured};
use crate::check_rdma::side::{
    DATA, DONE, Fault, LOG, LOG_DATA_WORDS, SIGNAL, Side, TABLE, TABLE_DATA_WORDS,
};

pub(super) const CHECK: Check = Check {
    name: "access rights",
    initiator: attempt,
    owner: verify,
    links: 1,
    advice: "this is a bug in Headwater: report it with this output",
};

fn attempt(side: &Side) -> Result<Measured, Fault> {
    let read = |region, word| block_on(side.link.read(region, word)).map(drop);
    let attempts = [
        ("a write to a read-only region", side.link.write(TABLE, DATA, &[1])),
        ("a doorbell on a read-only region", side.link.ring(TABLE)),
        ("a write beyond a region's end", side.link.write(LOG, DATA + LOG_DATA_WORDS - 1, &[1, 1])),
        ("a write to a doorbell's words", side.link.write(LOG, SIGNAL - 1, &[1])),
        ("a write to an unknown region", side.link.write(TABLE + 1, DATA, &[1])),
        ("a read of a write-only region", read(LOG, DATA)),
        ("a read beyond a region's end", read(TABLE, DATA + TABLE_DATA_WORDS)),
    ];
    let rounds = attempts.len() as u64;
    for (attempt, result) in attempts {
        match result {
            Ok(()) => return Err(Fault::Violation(format!("{attempt} was accepted"))),
            Err(error @ LinkError::Closed { .. }) => return Err(error.into()),
            Err(_) => {}
        }
    }
    read(TABLE, DATA)?;
    side.signal(DONE)?;
    Ok(Measured::rounds(rounds))
}

fn verify(side: &Side) -> Result<(), Fault> {
    side.wait_for(DONE)?;
    let mut words = side.log_data().iter().chain(side.scratch.table.words());
    match words.all(|word| word.load(Ordering::Relaxed) == 0) {
        true => Ok(()),
        false => Err(Fault::Violation("a rejected write changed the owner's memory".into())),
    }
}

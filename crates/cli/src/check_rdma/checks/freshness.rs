//! Read freshness: a read returns every store that the owner made before the read was posted.

use std::sync::atomic::Ordering;

use futures_executor::block_on;

use super::{Check, Measured};
use crate::check_rdma::side::{DATA, Fault, Side, TABLE};

pub(super) const CHECK: Check = Check {
    name: "read freshness",
    initiator: read,
    owner: store,
    links: 1,
    advice: "the NIC is not coherent with the CPU caches, so strong reads over verbs could be stale: set \
             transport = \"tcp\"",
};

const ROUNDS_MIN: u64 = 20;

fn read(side: &Side) -> Result<Measured, Fault> {
    let rounds = side.repeat(|round| {
        side.round_trip(round)?;
        let values = match round.is_multiple_of(2) {
            true => block_on(side.link.read_many(TABLE, &[DATA, DATA + 1]))?,
            false => vec![block_on(side.link.read(TABLE, DATA))?],
        };
        match values.iter().find(|value| **value != round) {
            None => Ok(round >= ROUNDS_MIN),
            Some(stale) => Err(Fault::Violation(format!("read {stale} after the owner had stored {round}"))),
        }
    });
    rounds.map(Measured::rounds)
}

/// Stores and then acknowledges, as the RW does with a timestamp.
fn store(side: &Side) -> Result<(), Fault> {
    side.serve(|round| {
        side.table_data()[..2].iter().for_each(|word| word.store(round, Ordering::SeqCst));
        Ok(())
    })
}

//! Fencing: once the owner has closed the link, a peer that keeps writing changes nothing, and gets an error.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_rdma::{LinkError, Transport};

use super::{Check, Measured};
use crate::check_rdma::side::{DATA, Fault, LOG, Side};

pub(super) const CHECK: Check = Check {
    name: "fencing",
    initiator: keep_writing,
    owner: fence,
    // A link closes only once, and late writes are a race.
    links: 3,
    advice: "closing a queue pair does not stop its peer: update the NIC's driver and firmware, or set \
             transport = \"tcp\"",
};

const BLOCK_WORDS: usize = 512;
/// The owner closes the link after this many writes, so that others are in flight.
const WRITES_BEFORE: u64 = 32;
/// How long the last writes get to arrive after the writer has stopped.
const DRAIN: Duration = Duration::from_millis(50);

/// Overwrites one block with the number of the write, until the link fails.
fn keep_writing(side: &Side) -> Result<Measured, Fault> {
    // Shorter than the watchdog's limit, because the watchdog's close would look like the owner's.
    let (limit, started) = (side.limits.timeout / 2, Instant::now());
    let mut writes = 0;
    while started.elapsed() < limit {
        writes += 1;
        match side.link.write(LOG, DATA, &[writes; BLOCK_WORDS]) {
            Err(LinkError::Closed { .. }) if side.link.closed() => return Ok(Measured::rounds(1)),
            written => written?,
        }
    }
    Err(Fault::Violation(format!("the writer got no error within {limit:?}")))
}

fn fence(side: &Side) -> Result<(), Fault> {
    let block = &side.log_data()[..BLOCK_WORDS];
    let snapshot = || -> [u64; BLOCK_WORDS] { std::array::from_fn(|i| block[i].load(Ordering::Acquire)) };
    side.poll(|| Ok(block[0].load(Ordering::Acquire) >= WRITES_BEFORE))?;
    side.link.close();
    let before = snapshot();
    (side.wait_for_peer)();
    std::thread::sleep(DRAIN);
    let after = snapshot();

    let newest = |block: [u64; BLOCK_WORDS]| block.into_iter().max().unwrap_or(0);
    let is_fenced = match side.link.transport() {
        // The tcp agent may finish the one write that it has started.
        Transport::Tcp => newest(after) <= newest(before) + 1,
        _ => after == before,
    };
    match is_fenced {
        true => Ok(()),
        false => Err(Fault::Violation(format!(
            "memory changed after the owner closed the link: from write {} to write {}",
            newest(before),
            newest(after)
        ))),
    }
}

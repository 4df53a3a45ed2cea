//! Doorbells: each one wakes the sleeping owner, which then sees the earlier writes.

use std::time::Instant;

use headwater_rdma::Post;

use super::{Check, Measured};
use crate::check_rdma::side::{DONE, Fault, LOG, SIGNAL, Side};

pub(super) const CHECK: Check = Check {
    name: "doorbell",
    initiator: ring,
    owner: sleep,
    links: 1,
    advice: "check the NIC's interrupts and completion events, and update its driver and firmware",
};

/// More than a verbs link has receive credits, so that they must be returned.
const ROUNDS_MIN: u64 = 100;

/// Rings exactly once per round, in each of the three ways that a link offers.
fn ring(side: &Side) -> Result<Measured, Fault> {
    let rounds = side.repeat(|round| {
        if round.is_multiple_of(3) {
            let write = Post::Write { region: LOG, at_word: SIGNAL, words: &[round] };
            side.link.post(&[write, Post::Ring { region: LOG }])?;
        } else if round % 3 == 1 || !side.link.write_now(LOG, SIGNAL, &[round])? {
            side.signal(round)?;
            side.link.ring(LOG)?;
        }
        side.wait_for(round)?;
        Ok(round >= ROUNDS_MIN)
    });
    rounds.map(Measured::rounds)
}

fn sleep(side: &Side) -> Result<(), Fault> {
    for round in 1.. {
        sleep_until_rung(side, round)?;
        match side.received() {
            DONE => break,
            signal if signal == round => side.signal(round)?,
            _ => return Err(Fault::Violation(format!("doorbell {round} overtook the write before it"))),
        }
    }
    Ok(())
}

fn sleep_until_rung(side: &Side, round: u64) -> Result<(), Fault> {
    // Shorter than the watchdog's limit, so that the report names the cause.
    let (log, limit, started) = (&side.scratch.log, side.limits.timeout / 2, Instant::now());
    loop {
        let rings = log.rings();
        // Closing a link also rings.
        side.ensure_open()?;
        if rings == round as u32 {
            return Ok(());
        }
        log.sleep(rings, limit.saturating_sub(started.elapsed()));
        if started.elapsed() >= limit {
            return Err(Fault::Violation(format!(
                "doorbell {round} did not wake the owner within {limit:?}"
            )));
        }
    }
}

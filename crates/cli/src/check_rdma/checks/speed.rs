//! Latency and throughput. There are no thresholds: these fail only on wrong data or a failed link.

use std::sync::atomic::Ordering;
use std::time::Instant;

use futures_executor::block_on;
use hdrhistogram::Histogram;

use super::{Check, Measured, pattern};
use crate::check_rdma::side::{DATA, DONE, Fault, LOG, Side, TABLE};

/// A write of one word in each direction. Both hosts busy-poll.
pub(super) const ROUND_TRIP: Check = Check {
    name: "write round trip",
    initiator: |side| latency(side, |round| side.round_trip(round)),
    owner: |side| side.serve(|_| Ok(())),
    links: 1,
    advice: "the link corrupts data: check the hosts' memory and the NIC's error counters",
};

/// A read of one word, as an RO fetches a timestamp. The owner sleeps.
pub(super) const FETCH: Check = Check {
    name: "timestamp fetch",
    initiator: |side| latency(side, |_| Ok(block_on(side.link.read(TABLE, DATA)).map(drop)?)),
    owner: |side| side.sleep_until_done(),
    ..ROUND_TRIP
};

/// Writes of 64 KiB, until the owner confirms the last one.
pub(super) const THROUGHPUT: Check =
    Check { name: "throughput", initiator: send_blocks, owner: confirm_blocks, ..ROUND_TRIP };

const WARM_UP_ROUNDS: u64 = 10;
const SAMPLES_MIN: u64 = 100;
const BLOCK_WORDS: usize = 8 << 10;
/// The writes cycle through this many places.
const BLOCKS: usize = 16;

fn latency(side: &Side, operation: impl Fn(u64) -> Result<(), Fault>) -> Result<Measured, Fault> {
    let nanos_max = 60_000_000_000;
    let mut nanos = Histogram::<u64>::new_with_max(nanos_max, 3).expect("the bounds are valid constants");
    side.repeat(|round| {
        let started = Instant::now();
        operation(round)?;
        if round > WARM_UP_ROUNDS {
            nanos.saturating_record(started.elapsed().as_nanos() as u64);
        }
        Ok(nanos.len() >= SAMPLES_MIN)
    })?;
    let micros = |quantile| Some(nanos.value_at_quantile(quantile) as f64 / 1e3);
    Ok(Measured { p50_us: micros(0.5), p99_us: micros(0.99), ..Measured::rounds(nanos.len()) })
}

fn send_blocks(side: &Side) -> Result<Measured, Fault> {
    let block = Vec::from_iter((0..BLOCK_WORDS).map(|index| pattern(1, index)));
    let started = Instant::now();
    let rounds = side.repeat(|round| {
        side.link.write(LOG, DATA + round as usize % BLOCKS * BLOCK_WORDS, &block)?;
        Ok(round >= BLOCKS as u64)
    })?;
    side.wait_for(DONE)?;
    let bytes_per_s = rounds as f64 * size_of_val(&block[..]) as f64 / started.elapsed().as_secs_f64();
    Ok(Measured { mb_per_s: Some((bytes_per_s / 1e5).round() / 10.0), ..Measured::rounds(rounds) })
}

fn confirm_blocks(side: &Side) -> Result<(), Fault> {
    side.sleep_until_done()?;
    side.signal(DONE)?;
    let mut words = side.log_data()[..BLOCKS * BLOCK_WORDS].iter().enumerate();
    match words.find(|(index, word)| word.load(Ordering::Relaxed) != pattern(1, index % BLOCK_WORDS)) {
        None => Ok(()),
        Some((index, _)) => Err(Fault::Violation(format!("word {index} differs from what was written"))),
    }
}

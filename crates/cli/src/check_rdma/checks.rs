//! The list of checks. Each tests a guarantee of [`headwater_rdma`] that replication or strong reads need.

mod access;
mod atomicity;
mod doorbell;
mod fencing;
mod freshness;
mod order;
pub(super) mod proof;
mod speed;

use serde::{Deserialize, Serialize};

use super::Transport;
use super::side::{Fault, Side};

pub(super) struct Check {
    pub(super) name: &'static str,
    pub(super) initiator: fn(&Side) -> Result<Measured, Fault>,
    pub(super) owner: fn(&Side) -> Result<(), Fault>,
    /// How many times it runs, each on a new link.
    pub(super) links: u32,
    /// What to do if the guarantee is violated.
    pub(super) advice: &'static str,
}

/// The figures of a check that passed.
#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Measured {
    pub(super) rounds: u64,
    pub(super) p50_us: Option<f64>,
    pub(super) p99_us: Option<f64>,
    pub(super) mb_per_s: Option<f64>,
    /// Whether the locked memory limit forced a zero-copy check through a staging copy.
    pub(super) staged: bool,
}

impl Measured {
    fn rounds(rounds: u64) -> Measured {
        Measured { rounds, ..Measured::default() }
    }
}

const GUARANTEES: [&Check; 9] = [
    &order::SEPARATE,
    &order::CHAINED,
    &order::ZERO_COPY,
    &atomicity::WRITES,
    &atomicity::READS,
    &freshness::CHECK,
    &doorbell::CHECK,
    &access::CHECK,
    &fencing::CHECK,
];

const SPEED: [&Check; 3] = [&speed::ROUND_TRIP, &speed::FETCH, &speed::THROUGHPUT];

/// The checks of `transport`, in order. Each measurement of verbs is followed by the same one of tcp.
pub(super) fn schedule(transport: Transport) -> Vec<(&'static Check, Transport)> {
    let mut schedule = Vec::from(GUARANTEES.map(|check| (check, transport)));
    for check in SPEED {
        schedule.push((check, transport));
        schedule.extend((transport != Transport::Tcp).then_some((check, Transport::Tcp)));
    }
    schedule
}

/// The data word at `index` in `round`. It is never 0, and differs from that of any other round.
fn pattern(round: u64, index: usize) -> u64 {
    round << 20 | index as u64
}

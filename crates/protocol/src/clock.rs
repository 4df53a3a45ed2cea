//! What a node knows about the time by which entries expire. See rule T5 in `docs/internals/rules.md`.

use serde::{Deserialize, Serialize};

use crate::{EpochStart, Lsn};

/// Clocks that differ by at most this agree, and a step of at most this is no jump.
pub const TOLERANCE_MS: u64 = 60_000;
/// The number of [`Misdated`] periods that are remembered.
pub const MISDATED_MAX: usize = 8;

/// A period in which an RW's clock was behind, so that it dated entries too early.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Misdated {
    /// The first time that the clock showed, in Unix ms.
    pub from_ms: u64,
    /// The last one.
    pub to_ms: u64,
    /// How far it was behind.
    pub by_ms: u64,
}

impl Misdated {
    /// The times from `from_ms` to `to_ms` are `by_ms` too early.
    pub fn new(from_ms: u64, to_ms: u64, by_ms: u64) -> Misdated {
        Misdated { from_ms, to_ms, by_ms }
    }

    /// The latest time at which an entry that is dated `time_ms` was written.
    pub fn correct(&self, time_ms: u64) -> u64 {
        time_ms.saturating_add(if (self.from_ms..=self.to_ms).contains(&time_ms) { self.by_ms } else { 0 })
    }

    fn overlaps(&self, other: &Misdated) -> bool {
        self.by_ms.abs_diff(other.by_ms) <= TOLERANCE_MS
            && self.from_ms.max(other.from_ms) <= self.to_ms.min(other.to_ms)
    }
}

/// A node's knowledge at one instant. The RW stores it, and shares it with the other members.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClockRecord {
    /// The node's wall clock, in Unix ms.
    pub wall_ms: u64,
    /// The trusted time, if there is one. It equals `wall_ms` if the wall clock is trusted.
    pub trusted_ms: Option<u64>,
    /// An operator has confirmed the wall clock, which overrules the members.
    pub confirmed: bool,
    /// The latest periods, oldest first.
    pub misdated: Vec<Misdated>,
    /// The ages by which entries expire while the wall clock is in doubt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed: Option<ObservedAges>,
}

impl ClockRecord {
    /// Adds periods. If the wall clock is trusted, it drops those that would end in the future: their clock was right.
    pub fn add_misdated(&mut self, periods: &[Misdated]) {
        for new in periods {
            match self.misdated.iter_mut().find(|known| known.overlaps(new)) {
                Some(known) => {
                    known.from_ms = known.from_ms.min(new.from_ms);
                    known.to_ms = known.to_ms.max(new.to_ms);
                    known.by_ms = known.by_ms.max(new.by_ms);
                }
                None => self.misdated.push(*new),
            }
        }
        let end = |period: &Misdated| period.correct(period.to_ms);
        if self.trusted_ms == Some(self.wall_ms) {
            self.misdated.retain(|period| end(period) <= self.wall_ms.saturating_add(TOLERANCE_MS));
        }
        self.misdated.sort_by_key(end);
        self.misdated.drain(..self.misdated.len().saturating_sub(MISDATED_MAX));
    }

    /// An RO's record once it has received `shared` from the RW, while its own clock shows `wall_ms`.
    pub fn following(&self, shared: &ClockRecord, wall_ms: u64) -> ClockRecord {
        let mut merged = shared.clone();
        merged.add_misdated(&self.misdated);
        merged.observed = merged.observed.or_else(|| self.observed.clone());
        match shared.trusted_ms {
            Some(_) => ClockRecord { wall_ms, confirmed: false, ..merged },
            None => ClockRecord { misdated: merged.misdated, observed: merged.observed, ..self.clone() },
        }
    }
}

/// For how long RWs have been running since the log reached some LSNs (T5). No wall clock affects it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObservedAges {
    /// The last epoch of the log to which the LSNs refer.
    pub epoch: EpochStart,
    /// Each is an LSN, and the least age in ms of the records up to it. The oldest comes first.
    pub marks: Vec<(Lsn, u64)>,
}

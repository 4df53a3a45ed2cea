//! Decides whether entries expire by the wall clock or by running time (T5). It reads no clock and does no I/O.
//!
//! An *offset* is a time minus the monotonic time since the RW started. That of a clock changes only when it is set.

#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use headwater_protocol::clock::{ClockRecord, Misdated, TOLERANCE_MS};
use headwater_protocol::{History, Lsn};
use humantime_serde::re::humantime::format_duration;

use super::observed::{self, Mark};

const TOLERANCE: i64 = TOLERANCE_MS.cast_signed();
/// A longer downtime cannot be told from a jump.
const DOWNTIME_MS: i64 = 15 * 60_000;
/// A record is stored and shared again when it is this old.
pub(super) const REFRESH_MS: u64 = 60_000;
/// In doubt, that happens after this fraction of the RW's running time, so that a restart loses little of a short run.
const REFRESH_DIVISOR: u64 = 4;
const REFRESH_MS_MIN: u64 = 500;

/// A wall clock and the RW's monotonic clock at one instant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) wall_ms: u64,
    pub(super) elapsed_ms: u64,
}

impl Reading {
    fn offset(self) -> i64 {
        self.wall_ms.cast_signed().saturating_sub_unsigned(self.elapsed_ms)
    }
}

/// What another member has reported.
#[derive(Clone, Copy, Debug)]
pub(super) enum Vote {
    Clock(Reading),
    /// It counts, and agrees with no clock.
    Unreachable,
}

/// Why the wall clock is not trusted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Doubt {
    /// The wall clock is this many milliseconds ahead of the trusted time.
    Ahead(u64),
    Behind(u64),
    /// There is no trusted time.
    Unknown,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |ms: u64| format_duration(Duration::from_secs(ms.saturating_add(500) / 1000));
        match *self {
            Doubt::Ahead(ms) => {
                write!(
                    f,
                    "the RW's clock is {} ahead of the trusted time, after a jump or downtime",
                    time(ms)
                )
            }
            Doubt::Behind(ms) => write!(f, "the RW's clock is {} behind the trusted time", time(ms)),
            Doubt::Unknown => write!(f, "the RW has no record of a trusted time"),
        }?;
        write!(f, ", and no majority of two or more members agrees with it")
    }
}

/// What a pass judges ages by.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Ages {
    /// The entries' times, while the wall clock is trusted.
    Dated(ExpiryTime),
    /// Their LSNs. Without marks, no entry has expired.
    Observed(Vec<Mark>),
}

impl Ages {
    /// The wall clock's time, or 0 if nothing depends on it.
    pub(super) fn now_ms(&self) -> u64 {
        if let Ages::Dated(time) = self { time.now_ms } else { 0 }
    }
}

/// A trusted time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ExpiryTime {
    pub(super) now_ms: u64,
    pub(super) misdated: Vec<Misdated>,
}

/// Invariant: the trusted time follows a jump only in [`ExpiryClock::count`] and [`ExpiryClock::confirm`].
pub(super) struct ExpiryClock {
    /// The state at `last`.
    record: ClockRecord,
    last: Reading,
    /// The offset of the trusted time.
    trusted: Option<i64>,
    /// How far the wall clock may be ahead of it. This includes the downtime, until the wall clock is first trusted.
    margin: i64,
    /// The earliest time that the wall clock can have shown since its last jump.
    steady_from_ms: u64,
}

impl ExpiryClock {
    /// Continues from the `stored` record. Without one, it trusts `log_ms`: the time up to which this node was the RW.
    pub(super) fn new(stored: Option<ClockRecord>, log_ms: Option<u64>, wall_ms: u64) -> ExpiryClock {
        let record = stored.unwrap_or_else(|| {
            let mut record = ClockRecord::default();
            (record.wall_ms, record.trusted_ms) = (log_ms.unwrap_or(0), log_ms);
            record
        });
        // A jump that was seen before the restart must not pass for downtime.
        let margin = match record.trusted_ms.map_or(0, |trusted| record.wall_ms.saturating_sub(trusted)) {
            0..=TOLERANCE_MS => DOWNTIME_MS,
            ahead => DOWNTIME_MS.min((ahead - TOLERANCE_MS).cast_signed()),
        };
        let (trusted, last) = (record.trusted_ms.map(u64::cast_signed), Reading { wall_ms, elapsed_ms: 0 });
        let mut clock = ExpiryClock { record, last, trusted, margin, steady_from_ms: wall_ms };
        clock.observe(last);
        clock
    }

    /// Takes the next reading of the RW's clocks.
    pub(super) fn observe(&mut self, now: Reading) {
        let (offset, record) = (now.offset(), &mut self.record);
        if offset.abs_diff(self.last.offset()) > TOLERANCE_MS {
            self.steady_from_ms = self.last.elapsed_ms.saturating_add_signed(offset);
        }
        if let Some(observed) = &mut record.observed {
            observed::advance(&mut observed.marks, now.elapsed_ms.saturating_sub(self.last.elapsed_ms));
        }
        self.last = now;
        let ahead = self.trusted.map(|trusted| offset.saturating_sub(trusted));
        if ahead.is_some_and(|ahead| (-TOLERANCE..=self.margin).contains(&ahead)) {
            (self.trusted, self.margin) = (Some(offset), TOLERANCE);
        } else {
            record.confirmed = false;
        }
        record.wall_ms = now.wall_ms;
        record.trusted_ms = self.trusted.map(|trusted| now.elapsed_ms.saturating_add_signed(trusted));
        let behind = ahead.filter(|ahead| *ahead < -TOLERANCE).map(i64::unsigned_abs);
        let period =
            behind.map(|by_ms| Misdated::new(self.steady_from_ms.min(now.wall_ms), now.wall_ms, by_ms));
        record.add_misdated(period.as_slice());
    }

    /// Notes that the log of `history` had reached `end` before the last reading.
    pub(super) fn mark(&mut self, history: &History, end: Lsn) {
        observed::mark(&mut self.record.observed, history, end);
    }

    /// Trusts the time on which a majority of at least two members agrees. `votes` has one for each other member.
    pub(super) fn count(&mut self, votes: &[Vote]) {
        let own = self.last.offset();
        let members = 1 + votes.len();
        let mut offsets = vec![own];
        for vote in votes {
            if let Vote::Clock(reading) = vote {
                offsets.push(reading.offset());
            }
        }
        let has_majority = |offset: &&i64| {
            let agreeing = offsets.iter().filter(|other| other.abs_diff(**offset) <= TOLERANCE_MS).count();
            agreeing >= 2 && 2 * agreeing > members
        };
        let Some(&agreed) = offsets.iter().find(has_majority) else { return };
        if agreed == own || !self.record.confirmed {
            self.trust(agreed, false);
        }
    }

    /// Trusts the wall clock on an operator's word.
    pub(super) fn confirm(&mut self) {
        self.trust(self.last.offset(), true);
    }

    fn trust(&mut self, offset: i64, is_confirmed: bool) {
        (self.trusted, self.margin, self.record.confirmed) = (Some(offset), TOLERANCE, is_confirmed);
        self.observe(self.last);
    }

    /// Adds the periods that another member knows of.
    pub(super) fn learn(&mut self, misdated: &[Misdated]) {
        self.record.add_misdated(misdated);
    }

    pub(super) fn record(&self) -> &ClockRecord {
        &self.record
    }

    /// The ages at the last reading. Call [`ExpiryClock::mark`] first, which fits the stored marks to this log.
    pub(super) fn ages(&self) -> Ages {
        let marks = || self.record.observed.as_ref().map_or(Vec::new(), |observed| observed.marks.clone());
        self.time().map_or_else(|_| Ages::Observed(marks()), Ages::Dated)
    }

    /// The time at the last reading, or why it is in doubt.
    pub(super) fn time(&self) -> Result<ExpiryTime, Doubt> {
        let ClockRecord { wall_ms, trusted_ms, ref misdated, .. } = self.record;
        // The clock can have stepped back a little within a period, and have run on after its last stored reading.
        let widen = |period: &Misdated| {
            let to_ms = period.to_ms.saturating_add(2 * REFRESH_MS);
            Misdated::new(period.from_ms.saturating_sub(TOLERANCE_MS), to_ms, period.by_ms)
        };
        match trusted_ms.ok_or(Doubt::Unknown)? {
            trusted if trusted < wall_ms => Err(Doubt::Ahead(wall_ms - trusted)),
            trusted if trusted > wall_ms => Err(Doubt::Behind(trusted - wall_ms)),
            now_ms => Ok(ExpiryTime { now_ms, misdated: misdated.iter().map(widen).collect() }),
        }
    }

    /// Whether a `copy` of the record is missing, or too old to stand in for it.
    pub(super) fn outdates(&self, copy: Option<&ClockRecord>) -> bool {
        let essence = |record: &ClockRecord| {
            let starts = Vec::from_iter(record.misdated.iter().map(|period| period.from_ms));
            (record.trusted_ms.map(|trusted| trusted == record.wall_ms), record.confirmed, starts)
        };
        let times = |record: &ClockRecord| [record.wall_ms, record.trusted_ms.unwrap_or(0)];
        let refresh_ms = if self.record.trusted_ms == Some(self.record.wall_ms) {
            REFRESH_MS
        } else {
            (self.last.elapsed_ms / REFRESH_DIVISOR).clamp(REFRESH_MS_MIN, REFRESH_MS)
        };
        copy.is_none_or(|copy| {
            essence(copy) != essence(&self.record)
                || times(copy).into_iter().zip(times(&self.record)).any(|(a, b)| a.abs_diff(b) >= refresh_ms)
        })
    }
}

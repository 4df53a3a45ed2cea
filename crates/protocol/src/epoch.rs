use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Lsn;

/// One run of one RW. Every record, handshake and timestamp carries its epoch.
///
/// A promotion starts the next *term*, of [`Epoch::TERM`] epochs. A restarted RW starts the next epoch of its
/// own term without coordination, because it may be cut off from every node that knows it has been
/// superseded. However often it restarts, its epochs precede its successor's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(u64);

impl Epoch {
    /// No epoch: the value on a node that knows of none yet.
    pub const NONE: Epoch = Epoch::new(0);

    /// Later than every epoch that a log can have.
    pub const MAX: Epoch = Epoch::new(u64::MAX);

    /// The epoch with this number.
    pub const fn new(number: u64) -> Epoch {
        Epoch(number)
    }

    /// The epoch's number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The number of epochs in a term.
    pub const TERM: u64 = 1_000_000;

    /// The next epoch.
    #[must_use]
    pub const fn next(self) -> Epoch {
        Epoch::new(self.0 + 1)
    }

    /// The first epoch of the next term, which a promotion starts.
    #[must_use]
    pub const fn next_term(self) -> Epoch {
        Epoch::new((self.0 / Epoch::TERM + 1) * Epoch::TERM)
    }

    /// Whether this is the first epoch of a term, which only a promotion starts.
    pub const fn begins_term(self) -> bool {
        self.0 > 0 && self.0.is_multiple_of(Epoch::TERM)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Where an epoch starts, and which log it continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EpochStart {
    /// The new epoch.
    pub epoch: Epoch,
    /// The start of its epoch-start record: past every LSN that the previous epoch can have assigned (E2).
    pub start: Lsn,
    /// The end of the previous epoch's log.
    pub previous_end: Lsn,
    /// The chained checksum at `previous_end`.
    pub previous_chain: u64,
    /// The epoch lease in ms: how long an RO may serve strong reads after the clock reading that the RW last
    /// echoed. The next epoch starts once all these leases have expired (E3, R6).
    pub lease_ms: u32,
    /// The RW's node id. A starting node thus learns from the log alone whether it was the last RW, and no
    /// other file can contradict that. If two nodes start the same epoch at the same LSN, the id makes their
    /// histories differ from the first record on.
    pub node: Uuid,
    /// The epoch's random id, unless it started before log format 4 or is the log's first (E6).
    ///
    /// After a rollback, an RW repeats every other field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<NonZeroU32>,
}

impl EpochStart {
    /// The epoch lease.
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.lease_ms.into())
    }

    /// How long ROs may still serve strong reads in this epoch after its RW has stopped: one lease, plus a
    /// quarter for clock drift (E3).
    pub fn outlives_rw(&self) -> Duration {
        self.lease() + self.lease() / 4
    }
}

/// All epochs of a log, oldest first. With the chained checksum it identifies a history (E1, E2).
///
/// - Epochs, starts and previous ends increase strictly. The first epoch starts at its previous end, 0.
/// - Each `start` is on a segment boundary, and `start >= previous_end`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct History(pub Vec<EpochStart>);

impl History {
    /// Whether the history is valid for a log with this segment size. Check an untrusted history with this
    /// before calling any other method.
    pub fn is_valid(&self, segment_bytes: u64) -> bool {
        let is_possible = |e: &EpochStart| {
            let placed = e.start.is_possible() && e.start.get().is_multiple_of(segment_bytes);
            placed && e.previous_end.is_possible() && e.epoch.get() <= u64::MAX / 2
        };
        let begins = |first: &EpochStart| {
            (first.start, first.previous_end, first.previous_chain) == (Lsn::ZERO, Lsn::ZERO, 0)
        };
        let follows = |before: &EpochStart, next: &EpochStart| {
            before.epoch < next.epoch && before.start < next.previous_end && next.previous_end <= next.start
        };
        self.0.first().is_none_or(begins) && self.0.iter().all(is_possible) && self.0.is_sorted_by(follows)
    }

    /// The newest epoch, if any.
    pub fn current(&self) -> Option<&EpochStart> {
        self.0.last()
    }

    /// The newest epoch's number; [`Epoch::NONE`] if there is none.
    pub fn epoch(&self) -> Epoch {
        self.current().map_or(Epoch::NONE, |current| current.epoch)
    }

    /// The start of the record after position `end`: `end` itself, or the next epoch's start if the log jumps
    /// there.
    pub fn next_start(&self, end: Lsn) -> Lsn {
        self.0.iter().find(|e| e.previous_end == end && e.start > end).map_or(end, |e| e.start)
    }

    /// Whether an epoch starts right after `last`. The log up to `last` is then a prefix of this one, even if
    /// those bytes have been deleted.
    pub fn continues(&self, last: &LastRecord) -> bool {
        self.0
            .iter()
            .any(|e| e.start > Lsn::ZERO && (e.previous_end, e.previous_chain) == (last.lsn, last.chain))
    }

    /// Whether a record of this log can end at `end`, judging by the epochs alone.
    pub fn has(&self, end: Lsn) -> bool {
        self.0.iter().any(|e| e.start < end && self.end_of_epoch_at(e.start).is_none_or(|last| end <= last))
    }

    /// The first log position at or after `at`, and its epoch: `at` itself or the next epoch's start. `None`
    /// if there is no epoch.
    pub fn place(&self, at: Lsn) -> Option<(Lsn, &EpochStart)> {
        let epoch = self.0.iter().find(|e| self.end_of_epoch_at(e.start).is_none_or(|end| at < end))?;
        Some((at.max(epoch.start), epoch))
    }

    /// Whether the epochs alone prove that `last` is not in this log: its epoch is unknown, or ended before
    /// it or with another record. Useful when the log's bytes have been deleted.
    pub fn excludes(&self, last: &LastRecord) -> bool {
        let Some(epoch) = self.0.iter().position(|e| e.epoch == last.epoch) else {
            return last.lsn > Lsn::ZERO;
        };
        self.0.get(epoch + 1).is_some_and(|next| {
            next.previous_end < last.lsn
                || (next.previous_end == last.lsn && next.previous_chain != last.chain)
        })
    }

    /// The epoch to which the record beginning at `start` belongs.
    pub fn epoch_at(&self, start: Lsn) -> Option<&EpochStart> {
        self.0.iter().rev().find(|e| e.start <= start)
    }

    /// Where the log of the epoch that contains `start` ends, if a later epoch follows it.
    pub fn end_of_epoch_at(&self, start: Lsn) -> Option<Lsn> {
        self.0.iter().find(|e| e.start > start).map(|e| e.previous_end)
    }

    /// The number of log bytes between two positions, excluding the gaps between epochs.
    pub fn bytes_between(&self, from: Lsn, to: Lsn) -> u64 {
        self.parts_before(to)
            .take_while(|(_, end)| *end > from)
            .map(|(start, end)| end.since(start.max(from)))
            .sum()
    }

    /// The position `bytes` log bytes before `to`, or the log's start if the log is shorter.
    pub fn back(&self, to: Lsn, mut bytes: u64) -> Lsn {
        for (start, end) in self.parts_before(to) {
            let there = end.since(start);
            if bytes <= there {
                return start.advance(there - bytes);
            }
            bytes -= there;
        }
        Lsn::ZERO
    }

    /// Where each epoch's log begins, and where it ends or `to` is, the newest first.
    fn parts_before(&self, to: Lsn) -> impl Iterator<Item = (Lsn, Lsn)> {
        self.0
            .iter()
            .rev()
            .scan(to, move |end, e| Some((e.start, std::mem::replace(end, e.previous_end).min(to))))
    }
}

/// The last record up to some log position. Two nodes use it to check that one's history is a prefix of the
/// other's (E1). All zero before the first record.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct LastRecord {
    /// Its end.
    pub lsn: Lsn,
    /// Its start.
    pub start: Lsn,
    /// The chained checksum after it.
    pub chain: u64,
    /// The epoch that wrote it.
    pub epoch: Epoch,
    /// When it was appended, in Unix milliseconds by the RW's clock.
    #[serde(default)]
    pub time_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_knows_where_its_epochs_ended_and_with_what() {
        let start = |epoch, start, previous_end, previous_chain| EpochStart {
            epoch: Epoch::new(epoch),
            start: Lsn::new(start),
            previous_end: Lsn::new(previous_end),
            previous_chain,
            lease_ms: 0,
            node: Uuid::nil(),
            id: None,
        };
        let history = History(vec![start(1, 0, 0, 0), start(2, 4096, 800, 7)]);
        let last = |lsn, chain| LastRecord { lsn: Lsn::new(lsn), chain, ..LastRecord::default() };
        assert!(history.continues(&last(800, 7)));
        assert!(!history.continues(&last(800, 8)) && !history.continues(&last(808, 7)));
        assert!(!history.continues(&LastRecord::default()), "nothing is a prefix that must be looked for");
        let has = |lsn| history.has(Lsn::new(lsn));
        assert!(has(8) && has(800) && !has(808) && !has(4096) && has(4104));
        let place = |at| history.place(Lsn::new(at)).map(|(at, epoch)| (at.get(), epoch.epoch.get()));
        assert_eq!([place(792), place(800), place(5000)], [Some((792, 1)), Some((4096, 2)), Some((5000, 2))]);
        let excludes = |epoch, lsn, chain| {
            history.excludes(&LastRecord { epoch: Epoch::new(epoch), ..last(lsn, chain) })
        };
        assert!(!excludes(1, 792, 5) && !excludes(1, 800, 7) && !excludes(2, 5000, 5), "they may be of it");
        assert!(excludes(1, 800, 8) && excludes(1, 808, 5) && excludes(3, 5000, 5), "they cannot");
        assert!(!history.excludes(&LastRecord::default()));
    }

    #[test]
    fn a_history_from_elsewhere_is_looked_at() {
        let start = |epoch, start, previous_end| EpochStart {
            epoch: Epoch::new(epoch),
            start: Lsn::new(start),
            previous_end: Lsn::new(previous_end),
            previous_chain: 0,
            lease_ms: 0,
            node: Uuid::nil(),
            id: None,
        };
        let is_valid = |second| History(vec![start(1, 0, 0), second]).is_valid(4096);
        assert!(is_valid(start(2, 4096, 800)) && is_valid(start(2, 4096, 4096)));
        assert!(!is_valid(start(1, 4096, 800)), "an epoch twice");
        assert!(!is_valid(start(2, 4096, 0)), "an epoch without a record");
        assert!(!is_valid(start(2, 4096, 4104)), "it begins before the end of the one before");
        assert!(!is_valid(start(2, 4104, 800)), "not at a segment's beginning");
        assert!(!is_valid(start(2, 4096, 801)), "no record ends there");
        assert!(
            !is_valid(start(2, 1 << 63, 800)) && !is_valid(start(1 << 63, 4096, 800)),
            "no room for more"
        );
        assert!(!History(vec![start(1, 4096, 0)]).is_valid(4096), "what came before?");
    }

    #[test]
    fn what_lies_between_epochs_is_no_log() {
        let start = |epoch, start, previous_end| EpochStart {
            epoch: Epoch::new(epoch),
            start: Lsn::new(start),
            previous_end: Lsn::new(previous_end),
            previous_chain: 0,
            lease_ms: 0,
            node: Uuid::nil(),
            id: None,
        };
        let history = History(vec![start(1, 0, 0), start(2, 4096, 800), start(3, 1 << 40, 5000)]);
        let now = Lsn::new((1 << 40) + 80);
        for (back, bytes) in
            [(now.get() - 8, 8), (1 << 40, 80), (4992, 88), (4096, 984), (792, 992), (0, 1784)]
        {
            assert_eq!(history.back(now, bytes), Lsn::new(back));
            assert_eq!(history.bytes_between(Lsn::new(back), now), bytes);
        }
        assert_eq!(history.back(now, 2000), Lsn::ZERO);
        assert_eq!(history.bytes_between(Lsn::new(100), Lsn::new(4104)), 708);
    }

    #[test]
    fn e6_the_id_distinguishes_epochs_and_leaves_the_lease_unchanged() {
        let (zero, node) = (Lsn::ZERO, Uuid::nil());
        let plain = EpochStart {
            epoch: Epoch::new(2),
            start: zero,
            previous_end: zero,
            previous_chain: 0,
            lease_ms: 400,
            node,
            id: None,
        };
        assert!(serde_json::to_value(plain).unwrap().get("id").is_none());
        let start = EpochStart { id: Some(NonZeroU32::MAX), ..plain };
        assert_ne!(start, plain);
        assert_eq!([start.lease(), start.outlives_rw()], [400, 500].map(Duration::from_millis));
        let json = serde_json::to_value(start).unwrap();
        assert_eq!((&json["lease_ms"], &json["id"]), (&400.into(), &u32::MAX.into()));
        assert_eq!(serde_json::from_value::<EpochStart>(json).unwrap(), start);
    }

    #[test]
    fn a_promotion_comes_after_any_number_of_starts() {
        let mut started = Epoch::NONE;
        for _ in 1..1000 {
            started = started.next();
            assert!(!started.begins_term() && started < started.next_term());
        }
        let promoted = Epoch::new(1).next_term();
        assert!(promoted.begins_term() && promoted == started.next_term());
        assert_eq!(promoted.next().next_term(), promoted.next_term());
        assert!(promoted < promoted.next_term());
        assert!(!Epoch::NONE.begins_term());
        assert!(Epoch::new(Epoch::TERM - 1).next().begins_term());
    }
}

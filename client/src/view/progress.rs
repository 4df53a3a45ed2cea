//! Decides whether a view's state is current for a read. No I/O.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::{Consistency, Lsn};

/// A time on two clocks, because the monotonic one does not count a suspend, and the wall clock can be set back.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    monotonic: Instant,
    wall: SystemTime,
}

impl Moment {
    pub(super) fn now() -> Moment {
        Moment { monotonic: Instant::now(), wall: SystemTime::now() }
    }

    /// The longer of the two clocks' results.
    fn since(self, earlier: Moment) -> Duration {
        (self.monotonic - earlier.monotonic).max(self.wall.duration_since(earlier.wall).unwrap_or_default())
    }
}

/// A read, as of its arrival.
pub(super) struct Read {
    consistency: Consistency,
    /// The session's position.
    session: Lsn,
    /// Only a `bounded` read has one.
    arrival: Option<Moment>,
    /// The number of syncs that were sent before it.
    syncs: u64,
}

impl Read {
    fn requested(&self) -> Lsn {
        if let Consistency::AtLeast(lsn) = self.consistency { lsn } else { Lsn::ZERO }
    }

    pub(super) fn floor(&self) -> Lsn {
        self.session.max(self.requested())
    }

    /// Its LSN, given a state that is current, and the same from `lsn` to `end`. The log may not be committed up to `end`.
    pub(super) fn within(&self, lsn: Lsn, end: Lsn) -> Option<Lsn> {
        Some(lsn.max(self.floor().min(end))).filter(|lsn| *lsn >= self.requested())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    Serve(Lsn),
    /// It needs a sync at this level.
    Sync(Consistency),
    /// The state is not at a clean position.
    Wait,
    /// It requests an LSN that the cluster has not committed.
    Retry,
}

#[derive(Clone, Copy)]
struct Sync {
    number: u64,
    is_strong: bool,
    sent_at: Moment,
    /// The embedded replica's link that was tracking the prefix by then (V5).
    link: Option<u64>,
}

/// V5: what holds only for one stream. The next may come from a node with another history.
#[derive(Default)]
struct Stream {
    has_mark: bool,
    in_flight: Option<Sync>,
    /// The number of the last completed sync, and the last strong one.
    completed: u64,
    strong: Option<Sync>,
}

#[derive(Default)]
pub(super) struct Progress {
    /// V2: the state is the prefix's at both of these LSNs, and between them. `None` unless the position is clean.
    clean: Option<(Lsn, Lsn)>,
    /// Whether the state has reached a mark since it was opened or reset.
    is_built: bool,
    /// The state has every write that was acknowledged before this time.
    fresh_at: Option<Moment>,
    /// The syncs that reads have needed since the last mark.
    strong_wanted: Option<Instant>,
    is_weak_wanted: bool,
    syncs: u64,
    stream: Stream,
}

impl Progress {
    /// The caller must have loaded `session` first (R1).
    pub(super) fn arrive(
        &self,
        consistency: Consistency,
        session: Lsn,
        now: impl FnOnce() -> Moment,
    ) -> Read {
        let arrival = matches!(consistency, Consistency::Bounded(_)).then(now);
        Read { consistency, session, arrival, syncs: self.syncs }
    }

    pub(super) fn decide(&self, read: &Read) -> Decision {
        let Some((first, last)) = self.clean else { return Decision::Wait };
        let is_recent = match read.consistency {
            Consistency::Strong => false,
            Consistency::Bounded(age) => {
                read.arrival.zip(self.fresh_at).is_some_and(|(arrival, at)| arrival.since(at) < age)
            }
            Consistency::AtLeast(_) | Consistency::Eventual => true,
        };
        if is_recent && last >= read.floor() {
            // A higher LSN would make the session's other views sync, and they this one.
            Decision::Serve(first.max(read.floor()))
        } else if self.stream.strong.is_some_and(|sync| sync.number > read.syncs) {
            if last >= read.requested() { Decision::Serve(last) } else { Decision::Retry }
        } else if is_recent && self.stream.completed <= read.syncs {
            // This needs no RW, and suffices unless the node lags.
            Decision::Sync(Consistency::Eventual)
        } else {
            Decision::Sync(Consistency::Strong)
        }
    }

    /// The link whose local barrier applies to the state, and the state's LSN (V4, V5).
    pub(super) fn tracked(&self) -> Option<(u64, Lsn)> {
        Some((self.stream.strong?.link?, self.clean?.1))
    }

    /// Notes that a read waits for a sync at `level`, until `expiry` at most.
    pub(super) fn want(&mut self, level: Consistency, expiry: Instant) {
        if level == Consistency::Strong {
            self.strong_wanted = Some(expiry)
        } else {
            self.is_weak_wanted = true
        }
    }

    /// The level at which to start a stream on a node that has applied the log up to `applied`.
    pub(super) fn start_level(&self, applied: Lsn, now: Instant) -> Consistency {
        // The view may go back only if the cluster has.
        let lags = self.clean.is_some_and(|(_, last)| applied < last);
        // Starting can be costly, and a failed sync would end the stream again.
        let only_strong_reads_wait = self.strong_wanted > Some(now) && !self.is_weak_wanted;
        if lags || only_strong_reads_wait { Consistency::Strong } else { Consistency::Eventual }
    }

    pub(super) fn has_mark(&self) -> bool {
        self.stream.has_mark
    }

    /// Returns whether the caller must now send the sync.
    pub(super) fn begin_sync(&mut self, level: Consistency, link: Option<u64>, now: Moment) -> bool {
        let is_free = self.stream.has_mark && self.stream.in_flight.is_none();
        if is_free {
            self.syncs += 1;
            let is_strong = level == Consistency::Strong;
            self.stream.in_flight = Some(Sync { number: self.syncs, is_strong, sent_at: now, link });
        }
        is_free
    }

    /// The state has changed. `lsn` is its position, if that is clean.
    pub(super) fn change(&mut self, lsn: Option<Lsn>) {
        self.clean = lsn.filter(|_| self.is_built).map(|lsn| (lsn, lsn));
    }

    /// The position has moved to `lsn` without a change (O6). A prefix condition can fail for an earlier LSN (T7).
    pub(super) fn renew(&mut self, lsn: Lsn) {
        if let Some((first, last)) = self.clean.filter(|_| self.stream.has_mark) {
            self.clean = Some((first.max(lsn), last.max(lsn)));
        }
    }

    pub(super) fn mark(&mut self, lsn: Lsn, synced: bool) {
        let earlier = self.clean.filter(|_| self.stream.has_mark);
        self.clean = Some(earlier.map_or((lsn, lsn), |(first, last)| (first, last.max(lsn))));
        (self.is_built, self.stream.has_mark) = (true, true);
        (self.strong_wanted, self.is_weak_wanted) = (None, false);
        if let Some(sync) = self.stream.in_flight.take_if(|_| synced) {
            self.stream.completed = sync.number;
            if sync.is_strong {
                (self.stream.strong, self.fresh_at) = (Some(sync), Some(sync.sent_at));
            }
        }
    }

    pub(super) fn end_stream(&mut self) {
        self.stream = Stream::default();
    }

    pub(super) fn reset(&mut self) {
        *self = Progress { syncs: self.syncs, ..Progress::default() };
    }
}

#[cfg(test)]
mod tests;

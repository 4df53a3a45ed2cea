//! Finds the entries that a retention policy removes. `docs/internals/rules.md` has the T rules.
//!
//! T2: a cut is derived from one instant of its shard. Later appends and truncates only move the right cut further, so it
//! can be applied at any time before the shard's tombstone expires.

mod search;

use std::io;

use headwater_protocol::clock::{MISDATED_MAX, Misdated};
use headwater_protocol::retention::RetentionPolicy;
use headwater_protocol::{Lsn, PackedMeta, Seqno, ShardName};

use crate::{Cold, Shard, ShardLog, Tombstone};
use search::Goal;
pub use search::Search;

/// The resident entries that are visited under one lock, for each limit.
const SLICE: u64 = 16_384;
/// Stands for the time of an entry that has none. The policies supply that, so it can change while it is remembered.
const UNDATED: u64 = u64::MAX;
/// Marks an LSN that stands for an entry's time, under [`Aged`]. No time or LSN has this bit.
const LSN_BIT: u64 = 1 << 63;

fn time_of(meta: PackedMeta) -> u64 {
    meta.get().map_or(UNDATED, |meta| meta.time_ms)
}

/// See [`aged_up_to`](crate::aged_up_to).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Aged {
    pub(crate) end: Lsn,
    pub(crate) undated: Lsn,
}

/// A policy at one time.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    entries: u64,
    bytes: u64,
    age_ms: Option<u64>,
    now_ms: u64,
    undated_ms: u64,
    settled: Lsn,
    misdated: [Misdated; MISDATED_MAX],
    pub(crate) aged: Option<Aged>,
}

impl Limits {
    /// Entries without a time count as written at `undated_ms`. Those after the LSN `settled` are kept (T4).
    pub fn new(policy: &RetentionPolicy, now_ms: u64, undated_ms: u64, settled: Lsn) -> Limits {
        let [entries, bytes] = [policy.max_entries, policy.max_bytes].map(|limit| limit.unwrap_or(u64::MAX));
        let misdated = Default::default();
        Limits {
            entries,
            bytes,
            age_ms: policy.max_age_ms,
            now_ms,
            undated_ms,
            settled,
            misdated,
            aged: None,
        }
    }

    /// Entries that are dated within these periods age from their corrected time (T5). It uses the last [`MISDATED_MAX`].
    #[must_use]
    pub fn with_misdated(mut self, periods: &[Misdated]) -> Limits {
        self.misdated.iter_mut().zip(periods.iter().rev()).for_each(|(slot, period)| *slot = *period);
        self
    }

    /// The last time at which an entry of `time_ms` is kept.
    fn expiry(&self, time_ms: u64) -> u64 {
        let time_ms = if time_ms == UNDATED { self.undated_ms } else { time_ms };
        let time_ms = self.misdated.iter().map(|period| period.correct(time_ms)).fold(time_ms, u64::max);
        time_ms.saturating_add(self.age_ms.unwrap_or(u64::MAX))
    }

    /// A shard's tombstone, and the last time at which an age limit of `age_ms` keeps it. `None` if it has no settled one.
    pub fn tombstone(self, log: &ShardLog, name: &ShardName, age_ms: u64) -> Option<(Tombstone, u64)> {
        let tombstone = log.tombstone(name.as_str()).filter(|tombstone| tombstone.lsn <= self.settled)?;
        let time_ms = log.removal(name.as_str()).map_or(UNDATED, |removal| time_of(removal.meta));
        Some((tombstone, Limits { age_ms: Some(age_ms), ..self }.expiry(time_ms)))
    }

    /// What decides an entry's age: its time, or its marked LSN.
    fn time_of(&self, meta: PackedMeta) -> u64 {
        if self.aged.is_some() && meta.get().is_some() { meta.lsn().get() | LSN_BIT } else { time_of(meta) }
    }

    /// Whether `time_ms`, which an earlier plan has remembered, is of the kind that these limits compare.
    fn can_judge(&self, time_ms: u64) -> bool {
        time_ms == UNDATED || (time_ms > 0 && (time_ms & LSN_BIT != 0) == self.aged.is_some())
    }

    fn has_expired(&self, time_ms: u64) -> bool {
        match self.aged {
            Some(aged) if time_ms == UNDATED => aged.undated <= aged.end,
            Some(aged) => Lsn::new(time_ms & !LSN_BIT) <= aged.end,
            None => self.now_ms > self.expiry(time_ms),
        }
    }

    /// Makes it ignore the entries' times: exactly those up to the LSN `end` exceed the age limit (T5). Entries
    /// without an LSN count as written at `undated`. It does not apply to tombstones.
    pub fn aged_up_to(mut self, end: Lsn, undated: Lsn) -> Limits {
        self.aged = Some(Aged { end, undated });
        self
    }
}

/// What retention does to one shard.
pub struct Plan {
    /// The shard.
    pub shard: ShardName,
    /// The search for expired entries was cut short after it had found some.
    pub has_backlog: bool,
    limits: Limits,
    lo: u64,
    /// The entries below it exceed a limit.
    cut: u64,
    /// The entries from here on are kept whatever the limits. It is at most the head.
    end: u64,
    /// The evicted entries, if the cut depends on their sizes or times.
    cold: Option<Cold>,
    /// How much of their data may be kept.
    cold_bytes: u64,
    /// The time of the entry at `cut`, if that is known not to have expired.
    kept_ms: Option<u64>,
    /// Resident entries remain to be checked.
    is_partial: bool,
}

impl Plan {
    /// Plans as far as memory decides. `None` if there is no such shard.
    pub fn new(log: &ShardLog, name: &ShardName, limits: Limits) -> Option<Plan> {
        log.read_resident(name.as_str(), |shard| {
            let (lo, head, first) =
                (shard.bounds().lo.get(), shard.head().get(), shard.first_resident().get());
            let end = match (shard.evictable(limits.settled), shard.cold()) {
                (0, Some(cold)) => cold.end_at(limits.settled).min(head),
                (settled, _) => first + settled as u64,
            };
            let mut plan = Plan {
                shard: name.clone(),
                has_backlog: false,
                limits,
                lo,
                cut: lo.max((head + 1).saturating_sub(limits.entries)),
                end,
                cold: None,
                cold_bytes: limits.bytes.saturating_sub(shard.size().data_bytes),
                kept_ms: None,
                is_partial: false,
            };
            plan.limit_resident_bytes(shard);
            match shard.cold().filter(|_| plan.cut < first) {
                Some(cold) => plan.prepare_searches(cold),
                None if limits.age_ms.is_some() => plan.limit_resident_age(shard),
                None => {}
            }
            plan
        })
    }

    /// The new lowest seqno, if that removes any entry.
    pub fn cut(&self) -> Option<Seqno> {
        Seqno::new(self.cut.min(self.end)).ok().filter(|cut| cut.get() > self.lo)
    }

    /// Whether the shard needs another plan once the cut is applied.
    pub fn is_partial(&self) -> bool {
        self.is_partial && self.cut < self.end
    }

    /// Until this time, a shard that needed no cut needs none unless it changes.
    pub fn valid_until_ms(&self) -> u64 {
        let kept_ms = self.kept_ms.filter(|_| self.limits.aged.is_none());
        kept_ms.map_or(u64::MAX, |time_ms| self.limits.expiry(time_ms))
    }

    /// Under [`Aged`], the LSN of the oldest entry that the age limit keeps.
    pub(crate) fn kept_lsn(&self) -> Option<Lsn> {
        let (aged, time_ms) = self.limits.aged.zip(self.kept_ms)?;
        Some(if time_ms == UNDATED { aged.undated } else { Lsn::new(time_ms & !LSN_BIT) })
    }

    /// Keeps the time that was read from a file, so that later plans need not read it. Call it once the cut is applied.
    pub fn remember(&self, log: &ShardLog) {
        if let (Some(_), Some(time_ms)) = (&self.cold, self.kept_ms) {
            log.change_shard(&self.shard, |shard| shard.set_first_time(self.cut, time_ms));
        }
    }

    fn limit_resident_bytes(&mut self, shard: &Shard) {
        let (first, mut bytes) = (shard.first_resident().get(), shard.size().data_bytes);
        for (seqno, data) in (first..first + SLICE).zip(shard.entries_from(Seqno::ZERO)) {
            if bytes <= self.limits.bytes {
                return;
            }
            (self.cut, bytes) = (self.cut.max(seqno + 1), bytes - data.len() as u64);
        }
        self.is_partial |= bytes > self.limits.bytes;
    }

    /// Times can fall, so a bisection could let one wrongly dated entry remove all before it.
    fn limit_resident_age(&mut self, shard: &Shard) {
        for seqno in (self.cut..self.end.min(self.cut + SLICE)).flat_map(Seqno::new) {
            let time_ms = self.limits.time_of(shard.meta(seqno));
            if !self.limits.has_expired(time_ms) {
                self.kept_ms = Some(time_ms);
                return;
            }
            self.cut += 1;
        }
        self.is_partial = true;
    }

    fn prepare_searches(&mut self, cold: &Cold) {
        let is_known = self.limits.can_judge(cold.first_ms)
            && self.cut == self.lo
            && !self.limits.has_expired(cold.first_ms);
        self.kept_ms = is_known.then_some(cold.first_ms);
        let is_needed = cold.data_bytes() > self.cold_bytes || (self.limits.age_ms.is_some() && !is_known);
        self.cold = (is_needed && self.cut < self.end).then(|| cold.clone());
    }

    /// Sums the sizes of the evicted entries, if only an upper bound is known and that exceeds the limit.
    fn size_search(&self) -> Option<Search> {
        let cold =
            self.cold.as_ref().filter(|cold| !cold.is_exact() && cold.data_bytes() > self.cold_bytes)?;
        Some(Search::new(&self.shard, cold, self.lo, Goal::Bytes(u64::MAX)))
    }

    /// An incomplete sum is too low, and so is the cut that follows from it.
    fn take_size(&mut self, search: &Search) {
        if let Some(cold) = &mut self.cold {
            cold.correct(&cold.clone(), search.passed_bytes);
        }
    }

    fn bytes_search(&self) -> Option<Search> {
        let cold = self.cold.as_ref().filter(|cold| cold.data_bytes() > self.cold_bytes)?;
        Some(Search::new(&self.shard, cold, self.lo, Goal::Bytes(cold.data_bytes() - self.cold_bytes)))
    }

    fn age_search(&self) -> Option<Search> {
        let cold = self.cold.as_ref().filter(|_| self.limits.age_ms.is_some() && self.kept_ms.is_none())?;
        Some(Search::new(&self.shard, cold, self.cut, Goal::Age(self.limits)))
    }

    fn take_cut(&mut self, search: &Search) {
        self.has_backlog = search.expired_bytes > 0 && !search.left.is_empty();
        if search.left.start >= self.cut {
            (self.cut, self.kept_ms) = (search.left.start, search.found_ms);
            self.is_partial = self.cold.as_ref().is_some_and(|cold| cold.seqnos().end == self.cut);
        }
    }

    /// When a shard that needed no cut can need one without a change: a time or, under [`Limits::aged_up_to`], an LSN.
    pub fn next_due(&self) -> u64 {
        self.kept_lsn().map_or_else(|| self.valid_until_ms(), Lsn::get)
    }
}

/// Completes plans, which are sorted by shard, from the evicted entries. It reads files on the calling thread.
///
/// After an error, a cancellation or about `bytes_max` of expired entries, the cuts are valid but can be too low.
pub fn complete(
    log: &ShardLog,
    plans: &mut [Plan],
    bytes_max: u64,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<()> {
    let Some(store) = log.store() else { return Ok(()) };
    let should_stop = |all: &[Search]| {
        is_cancelled() || all.iter().map(|search| search.expired_bytes).sum::<u64>() >= bytes_max
    };
    let mut round = |start: fn(&Plan) -> Option<Search>, finish: fn(&mut Plan, &Search)| {
        let (mut searches, plans): (Vec<_>, Vec<_>) =
            plans.iter_mut().filter_map(|plan| Some((start(plan)?, plan))).unzip();
        let result = store.search(&mut searches, &should_stop);
        plans.into_iter().zip(&searches).for_each(|(plan, search)| finish(plan, search));
        result
    };
    let results = [
        round(Plan::size_search, Plan::take_size),
        round(Plan::bytes_search, Plan::take_cut),
        round(Plan::age_search, Plan::take_cut),
    ];
    results.into_iter().collect()
}

//! Decides from global, shard and page timestamps whether the applied state is current for one read (R3).
//!
//! The timestamps may come from a fetch or from a lease holder's own table. Any that is valid for the read is
//! sufficient, so the read keeps the smallest and never chases later writes.
//!
//! # Why pages are checked again
//!
//! An append stamps its own page, and a truncate stamps the pages that it removes entries from. A truncate
//! can also move a scan to other pages. Suppose that pages have 64 entries, and an RO at LSN 90 holds
//! `[0, 129]`. The RW has acknowledged a truncate below 128 (LSN 100) and the append of 130 (LSN 120). A
//! client scans 10 entries from 0:
//!
//! 1. The scan can touch `[0, 10]`. That is page 0, stamped 100, so it waits for LSN 100.
//! 2. The shard now holds `[128, 129]`. Responding here would omit the acknowledged entry 130.
//! 3. With these bounds, the scan can touch `[128, 130]`. That is page 2, stamped 120, so it waits again.

use std::ops::RangeInclusive;

use headwater_protocol::{Lsn, Served};
use headwater_shard_log::{Bounds, Scope};
use headwater_timestamp::{Layout, Position};

use crate::ablations;
use crate::unapplied::Unapplied;
use crate::upstream::Upstream;

/// A scan that can touch more pages skips the page level: so many timestamps cost more than waiting for the
/// shard.
const PAGES_MAX: u64 = 16;

/// The state is current for the read.
pub(crate) struct Current {
    /// The level that sufficed. The global level is always `ReusedGlobal` here.
    pub(crate) served: Served,
    /// If set, only these pages are current.
    pub(crate) pages: Option<RangeInclusive<u64>>,
}

/// Why the state is not known to be current.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Blocked {
    /// A timestamp is missing. Fetching it may show that the state is current.
    OnTimestamp,
    /// Every level is ahead of the applied LSN.
    OnApply,
}

/// What one read has learned on one link.
pub(crate) struct Levels<'a> {
    scope: Scope<'a>,
    layout: &'a Layout,
    unapplied: Option<&'a Unapplied>,
    /// An LSN that suffices whatever the read touches.
    any: Option<Lsn>,
    /// An LSN that suffices for these pages.
    pages: Option<(RangeInclusive<u64>, Lsn)>,
    /// Whether the read was served only after the applied LSN had advanced.
    pub(crate) has_waited: bool,
    /// Whether a read of one shard skips the global level.
    pub(crate) starts_at_shard: bool,
}

impl<'a> Levels<'a> {
    #[inline]
    pub(crate) fn new(scope: Scope<'a>, layout: &'a Layout) -> Levels<'a> {
        Levels {
            scope,
            layout,
            unapplied: None,
            any: None,
            pages: None,
            has_waited: false,
            starts_at_shard: false,
        }
    }

    /// Levels that can also use the records that this link has received (R9).
    #[inline]
    pub(crate) fn on(scope: Scope<'a>, upstream: &'a Upstream) -> Levels<'a> {
        Levels { unapplied: Some(&upstream.pipeline.unapplied), ..Levels::new(scope, &upstream.layout) }
    }

    /// Tries the levels in order. `timestamp` returns a word's value if it has one that is valid for this read.
    #[inline]
    pub(crate) fn check(
        &mut self,
        applied: &Position,
        bounds: impl FnOnce() -> Option<Bounds>,
        timestamp: impl FnMut(usize) -> Option<Lsn>,
    ) -> Result<Current, Blocked> {
        self.check_timestamps(applied, bounds, timestamp)
            .or_else(|blocked| self.check_unapplied(applied).ok_or(blocked))
    }

    /// R9: an LSN that suffices need not be applied if no record up to it changes the shard.
    fn check_unapplied(&mut self, applied: &Position) -> Option<Current> {
        let unapplied = self.unapplied?;
        let shard = self.shard()?;
        let is_unchanged = |lsn: Lsn| unapplied.is_unchanged(shard, applied, lsn);
        if self.any.is_some_and(is_unchanged) {
            return Some(Current { served: Served::Shard, pages: None });
        }
        let (pages, _) = self.pages.take_if(|(_, lsn)| is_unchanged(*lsn))?;
        Some(Current { served: Served::Page, pages: Some(pages) })
    }

    fn check_timestamps(
        &mut self,
        applied: &Position,
        bounds: impl FnOnce() -> Option<Bounds>,
        mut timestamp: impl FnMut(usize) -> Option<Lsn>,
    ) -> Result<Current, Blocked> {
        if self.any.is_some_and(|lsn| applied.get() >= lsn) {
            return Ok(Current { served: Served::Waited, pages: None });
        }
        if let Some((pages, _)) = self.pages.take_if(|(_, lsn)| applied.get() >= *lsn) {
            return Ok(Current { served: Served::Waited, pages: Some(pages) });
        }
        let mut timestamp = |word: usize| timestamp(word).ok_or(Blocked::OnTimestamp);
        let skips_global = self.starts_at_shard && self.shard().is_some();
        if !skips_global && self.suffices(timestamp(self.layout.global())?, applied) {
            return Ok(Current { served: Served::ReusedGlobal, pages: None });
        }
        let shard = self.shard().ok_or(Blocked::OnApply)?;
        if self.suffices(timestamp(self.layout.shard(shard))?, applied) {
            return Ok(Current { served: Served::Shard, pages: None });
        }
        let pages = self.touched(bounds()).ok_or(Blocked::OnApply)?;
        let mut newest = Lsn::ZERO;
        for word in self.layout.page_words(shard, pages.clone()) {
            newest = newest.max(timestamp(word)?);
        }
        if applied.get() >= newest {
            return Ok(Current { served: Served::Page, pages: Some(pages) });
        }
        if self.pages.as_ref().is_none_or(|(known, lsn)| *known != pages || newest < *lsn) {
            self.pages = Some((pages, newest));
        }
        Err(Blocked::OnApply)
    }

    /// The smallest LSN that is worth waiting for.
    pub(crate) fn awaited(&self) -> Option<Lsn> {
        self.any.into_iter().chain(self.pages.as_ref().map(|(_, lsn)| *lsn)).min()
    }

    /// The shard and page words that the read may need, if its shard has these bounds.
    pub(crate) fn words(&self, bounds: Option<Bounds>) -> impl Iterator<Item = usize> + use<'a> {
        let (layout, shard) = (self.layout, self.shard());
        let pages = shard.and_then(|shard| Some(layout.page_words(shard, self.touched(bounds)?)));
        shard.map(|shard| layout.shard(shard)).into_iter().chain(pages.into_iter().flatten())
    }

    /// Whether a response read from a shard with these bounds touches only `pages`. Bounds move during a read, so
    /// this must be checked for the state that is served.
    pub(crate) fn stays_within(&self, pages: &RangeInclusive<u64>, bounds: Option<Bounds>) -> bool {
        self.touched(bounds).is_some_and(|now| pages.contains(now.start()) && pages.contains(now.end()))
    }

    #[inline]
    fn suffices(&mut self, lsn: Lsn, applied: &Position) -> bool {
        self.any = Some(self.any.map_or(lsn, |any| any.min(lsn)));
        applied.get() >= lsn
    }

    fn shard(&self) -> Option<&'a str> {
        self.scope.shard().filter(|_| ablations::tracks()).map(|shard| shard.as_str())
    }

    /// The pages that the read can touch; none for an unknown shard or too many pages.
    fn touched(&self, bounds: Option<Bounds>) -> Option<RangeInclusive<u64>> {
        let Bounds { lo, head, .. } = bounds?;
        let pages = match self.scope {
            Scope::Head(_) => self.layout.head_pages(head),
            Scope::Scan(_, from, limit) => self.layout.scan_pages((lo, head), from, limit),
            _ => return None,
        };
        (pages.end() - pages.start() < PAGES_MAX).then_some(pages)
    }
}

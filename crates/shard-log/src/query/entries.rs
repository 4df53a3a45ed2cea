//! The queries of one shard.

use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, Lsn, PackedMeta, Served, ShardName};

use super::range::{Progress, Range, Scanned, Start};
use super::{Query, Scope};
use crate::{Bounds, Scan, Shard, ShardLog};

/// A shard's head, and its metadata if that is requested. For an idle shard, it returns a plan instead.
#[derive(Clone, Copy)]
pub struct HeadQuery<'a> {
    /// The shard.
    pub shard: &'a ShardName,
    with_meta: bool,
}

impl HeadQuery<'_> {
    /// A query with these fields.
    #[inline]
    pub fn new(shard: &ShardName, with_meta: bool) -> HeadQuery<'_> {
        HeadQuery { shard, with_meta }
    }

    #[cold]
    fn plan(&self, shard: &Shard, reflects: Reflects) -> Box<PlannedScan> {
        let range = Range::new(Start::Head, 1, 0, self.with_meta);
        let progress = range.begin(shard, 1);
        Box::new(PlannedScan { shard: self.shard.clone(), range, progress, reflects, is_head: true })
    }
}

impl Query for HeadQuery<'_> {
    type Output = Result<(Option<Entry>, PackedMeta, Reflects), Box<PlannedScan>>;

    #[inline]
    fn scope(&self) -> Scope<'_> {
        Scope::Head(self.shard)
    }

    #[inline]
    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Self::Output, Option<Bounds>) {
        let read = |shard: &Shard| {
            let bounds = Some(shard.bounds());
            let reflects = log.reflects(bounds, position, served);
            let Some(data) = shard.resident_head() else { return (Err(self.plan(shard, reflects)), bounds) };
            log.note_read(shard, position);
            let meta = if self.with_meta { shard.meta(shard.head()) } else { PackedMeta::NONE };
            (Ok((Some(Entry { seqno: shard.head(), data: data.clone() }), meta, reflects)), bounds)
        };
        log.read(self.shard.as_str(), read)
            .unwrap_or_else(|| (Ok((None, PackedMeta::NONE, log.reflects(None, position, served))), None))
    }
}

/// A scan or a tail, under one lock. If it reaches an evicted entry, it returns a plan instead.
#[derive(Clone, Copy)]
pub struct RangeQuery<'a> {
    /// The shard.
    pub shard: &'a ShardName,
    /// The entries to read.
    pub range: Range,
}

impl RangeQuery<'_> {
    /// A query with these fields.
    #[inline]
    pub fn new(shard: &ShardName, range: Range) -> RangeQuery<'_> {
        RangeQuery { shard, range }
    }

    #[inline]
    fn read(&self, shard: &Shard, reflects: Reflects) -> Result<Scanned, Box<PlannedScan>> {
        let range = self.range;
        if let Start::From(from) = range.start
            && shard.cold_from(from).is_none()
        {
            let Scan { entries, more, .. } = shard.scan(from, range.limit, range.bytes_max);
            let metas = if range.with_meta { shard.metas(&entries).collect() } else { Vec::new() };
            return Ok(Scanned { entries, metas, more, reflects });
        }
        match range.begin(shard, usize::MAX) {
            progress if progress.is_complete => Ok(range.finish(Some(progress), reflects)),
            progress => Err(Box::new(PlannedScan {
                shard: self.shard.clone(),
                range,
                progress,
                reflects,
                is_head: false,
            })),
        }
    }
}

impl Query for RangeQuery<'_> {
    type Output = Result<Scanned, Box<PlannedScan>>;

    #[inline]
    fn scope(&self) -> Scope<'_> {
        match self.range.start {
            Start::From(from) => Scope::Scan(self.shard, from, self.range.limit),
            Start::Head => Scope::Shard(self.shard),
        }
    }

    #[inline]
    fn execute(&self, log: &ShardLog, position: Lsn, served: Served) -> (Self::Output, Option<Bounds>) {
        let read = |shard: &Shard| {
            log.note_read(shard, position);
            let bounds = Some(shard.bounds());
            (self.read(shard, log.reflects(bounds, position, served)), bounds)
        };
        log.read(self.shard.as_str(), read)
            .unwrap_or_else(|| (Ok(self.range.finish(None, log.reflects(None, position, served))), None))
    }
}

/// A scan or a tail that has passed its freshness check, and must still read evicted entries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedScan {
    /// The shard.
    pub shard: ShardName,
    /// The entries to read.
    pub range: Range,
    /// The entries so far.
    pub progress: Progress,
    /// The state that the result reflects.
    pub reflects: Reflects,
    /// Whether it is a tail that stands for a read of the head.
    pub is_head: bool,
}

impl PlannedScan {
    /// The result, with the entries so far.
    pub fn finish(self) -> Scanned {
        self.range.finish(Some(self.progress), self.reflects)
    }
}

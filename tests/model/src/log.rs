//! The abstract log. A shard's seqnos form one interval. Compare-and-set and truncate change it, and head and
//! scan read it.

/// The number of shards. Reads use the first; writes to the other only advance the log.
pub const SHARDS: usize = 2;

/// A write that the RW has accepted. Its LSN is its position in the log, counted from 1.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Change {
    /// A successful compare-and-set.
    Append {
        /// The shard.
        shard: usize,
        /// The new head.
        seqno: usize,
    },
    /// A truncate of the first shard.
    Truncate {
        /// The lowest seqno before.
        lo: usize,
        /// The lowest seqno from now on.
        cut: usize,
    },
}

/// The state that a log produces: each shard's seqnos, as a bit set.
#[derive(Clone, Copy, Default)]
pub struct Shards([u8; SHARDS]);

impl Shards {
    /// The state after these changes, which need not be valid.
    pub fn after(log: &[Change]) -> Shards {
        let mut shards = Shards::default();
        log.iter().for_each(|change| shards.apply(*change));
        shards
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Append { shard, seqno } => self.0[shard] |= 1 << seqno,
            Change::Truncate { cut, .. } => self.0[0] &= !0 << cut,
        }
    }

    /// A shard's lowest and highest seqno; none if it was never written.
    pub fn bounds(&self, shard: usize) -> Option<(usize, usize)> {
        let seqnos = self.0[shard];
        (seqnos != 0).then(|| (seqnos.trailing_zeros() as usize, 7 - seqnos.leading_zeros() as usize))
    }

    /// Whether every change is valid: an append follows the head, and a truncate keeps the head.
    pub fn allow(log: &[Change]) -> bool {
        let mut shards = Shards::default();
        log.iter().all(|change| {
            let allowed = match *change {
                Change::Append { shard, seqno } => {
                    seqno == shards.bounds(shard).map_or(0, |(_, head)| head + 1)
                }
                Change::Truncate { cut, .. } => shards.bounds(0).is_some_and(|(_, head)| cut <= head),
            };
            shards.apply(*change);
            allowed && shards.are_intervals()
        })
    }

    fn are_intervals(&self) -> bool {
        (0..SHARDS).all(|shard| {
            self.bounds(shard).is_none_or(|(lo, head)| self.0[shard].count_ones() == (head - lo + 1) as u32)
        })
    }
}

/// A read of the first shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Query {
    /// The largest seqno.
    Head,
    /// Up to a limit of consecutive seqnos, and whether more follow.
    Scan {
        /// The first seqno.
        from: usize,
        /// The maximum number of entries.
        limit: usize,
    },
}

impl Query {
    /// The seqnos in the response, as a bit set, and whether more follow.
    pub fn answer(self, shards: &Shards) -> (u8, bool) {
        let Some((lo, head)) = shards.bounds(0) else { return (0, false) };
        match self {
            Query::Head => (1 << head, false),
            Query::Scan { from, limit } => {
                let first = from.max(lo);
                let seqnos = (first..=head).take(limit).fold(0, |seqnos, seqno| seqnos | 1 << seqno);
                (seqnos, first + limit <= head)
            }
        }
    }

    /// The first and last seqno that the response depends on, given the shard's bounds on the reading node
    /// (R3).
    pub fn touches(self, (lo, head): (usize, usize)) -> (usize, usize) {
        match self {
            Query::Head => (head, head + 1),
            Query::Scan { from, limit } => {
                let first = from.max(lo).min(head + 1);
                (first, (first + limit).min(head + 1))
            }
        }
    }
}

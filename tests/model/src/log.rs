//! What clients are promised: shards whose seqnos are one interval, changed by compare-and-set and truncate, read by head and scan.

/// Shards of a model. Reads are of the first; writes of the other only move the log on.
pub const SHARDS: usize = 2;

/// A write as the RW has decided it; its LSN is its place in the log, counted from 1.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Change {
    /// A compare-and-set that was made.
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

/// The state that a log leads to: the seqnos that each shard holds, a bit each.
#[derive(Clone, Copy, Default)]
pub struct Shards([u8; SHARDS]);

impl Shards {
    /// After these changes, whatever they are.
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

    /// Whether the abstract log, changed by one operation at a time, does all of this: appends to the head and nowhere else, and keeps the head
    /// when it truncates. That leaves every shard one interval.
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
    /// So many seqnos from one on, and whether there are more.
    Scan {
        /// The first.
        from: usize,
        /// How many at most.
        limit: usize,
    },
}

impl Query {
    /// The seqnos in the answer, a bit each, and whether there are more.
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

    /// The first and the last seqno that the answer can hang on, by the shard's bounds where it is read (R3).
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

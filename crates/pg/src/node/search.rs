//! Finds a shard's entries by LSN, in memory and in history files.
//!
//! LSNs never fall within a shard, and entries never change. The steps of a search therefore need no common lock, and
//! only a removal can fail it (R8).

use std::ops::RangeInclusive;

use headwater_protocol::{Consistency, Lsn, Seqno, ShardName};
use headwater_shard_log::Shard;

use super::{LogInstance, Node, State, number_of, seqno_of};
use crate::error::SqlError;

impl LogInstance {
    /// A live shard's state at `lsn`. `None` if that is lost: see [`Shard::at`].
    pub(crate) async fn state_at(
        &self,
        node: &mut Node,
        shard: &ShardName,
        lsn: Lsn,
    ) -> Result<Option<State>, SqlError> {
        let read = |shard: &Shard| Some((shard.at(lsn), shard.bounds(), shard.horizon()));
        let (lo, last, horizon) = match self.read(shard, read).await {
            Some((Some(earlier), ..)) => return Ok(State::earlier(earlier)),
            Some((None, now, horizon)) if horizon <= lsn => (number_of(now.lo), number_of(now.head), horizon),
            _ => return Ok(None),
        };
        let Some(head) = self.last_up_to(node, shard, (lo, last), lsn).await?.filter(|head| *head >= lo)
        else {
            return Ok(None);
        };
        let found = self.probe(node, shard, head).await?.filter(|(seqno, _)| *seqno == head);
        Ok(found.map(|(_, written)| State::Live { lo, head, lsn: horizon.max(written) }))
    }

    /// The last seqno of an inclusive range whose LSN is at most `lsn`, or `first - 1`. `None` if that depends on
    /// removed entries. The shard must have had the whole range.
    pub(crate) async fn last_up_to(
        &self,
        node: &mut Node,
        shard: &ShardName,
        (first, last): (i64, i64),
        lsn: Lsn,
    ) -> Result<Option<i64>, SqlError> {
        let narrow = |shard: &Shard| {
            if last > number_of(shard.bounds().head) {
                return None;
            }
            let low = last_where(first - 1, last, |seqno| *lsn_of(shard, seqno).end() <= lsn);
            Some((low, last_where(low, last, |seqno| *lsn_of(shard, seqno).start() <= lsn)))
        };
        // The result is within `low..=high`.
        let Some((mut low, mut high)) = self.read(shard, narrow).await else { return Ok(None) };
        while low < high {
            let middle = middle(low, high);
            match self.probe(node, shard, middle).await? {
                Some((seqno, written)) if written <= lsn => low = seqno.min(high),
                Some((seqno, _)) if seqno == middle => high = middle - 1,
                _ => return Ok(None),
            }
        }
        Ok(Some(low))
    }

    /// The seqno and LSN of the first entry from `from` on.
    async fn probe(
        &self,
        node: &mut Node,
        shard: &ShardName,
        from: i64,
    ) -> Result<Option<(i64, Lsn)>, SqlError> {
        // Boxed, because most searches end in memory.
        let (entries, metas, _) = Box::pin(node.scan(shard, from, 1, 1, true, Consistency::Eventual)).await?;
        self.check(node)?;
        Ok(entries.first().zip(metas.first()).map(|(entry, meta)| (number_of(entry.seqno), meta.lsn())))
    }
}

/// Bounds on the LSN of a resident, evicted or removed entry. Neither falls as `seqno` rises.
fn lsn_of(shard: &Shard, seqno: Seqno) -> RangeInclusive<Lsn> {
    let lo = shard.bounds().lo;
    if seqno < lo {
        Lsn::ZERO..=*lsn_of(shard, lo).end()
    } else if let Some(cold) = shard.cold_from(seqno) {
        let (start, end) = cold.lsn_of(seqno.get()).into_inner();
        // A checkpoint can leave a bound that is later than the first resident entry.
        start..=end.min(shard.meta(shard.first_with_meta()).lsn())
    } else {
        let lsn = shard.meta(seqno).lsn();
        lsn..=lsn
    }
}

/// The last seqno after `low` and up to `high` that passes `test`, or `low`. Those that pass must come first.
fn last_where(mut low: i64, mut high: i64, test: impl Fn(Seqno) -> bool) -> i64 {
    while low < high {
        let middle = middle(low, high);
        if test(seqno_of(middle)) { low = middle } else { high = middle - 1 }
    }
    low
}

/// Rounds up, so it is above `low`.
fn middle(low: i64, high: i64) -> i64 {
    high - (high - low) / 2
}

//! Ages the log by the time for which RWs have been running (T5). It reads no clock and does no I/O.
//!
//! Every age is a lower bound: downtime and lost updates only make records look younger.

use headwater_protocol::clock::ObservedAges;
use headwater_protocol::{History, Lsn};

/// An LSN, and the least age in ms of the records up to it.
pub(super) type Mark = (Lsn, u64);

/// This many keep the clock file within one block, which a full disk can still overwrite.
const MARKS_MAX: usize = 100;
/// The least time between two marks.
const MARK_EVERY_MS: u64 = 500;

/// Adds running time.
pub(super) fn advance(marks: &mut [Mark], by_ms: u64) {
    for (_, age_ms) in marks {
        *age_ms = age_ms.saturating_add(by_ms);
    }
}

/// Notes that the log of `history` has reached `end`.
pub(super) fn mark(observed: &mut Option<ObservedAges>, history: &History, end: Lsn) {
    let Some(&epoch) = history.current() else { return };
    if observed.as_ref().is_none_or(|observed| observed.epoch != epoch) {
        let marks = observed.take().and_then(|earlier| inherit(earlier, history)).unwrap_or_default();
        *observed = Some(ObservedAges { epoch, marks });
    }
    let Some(ObservedAges { marks, .. }) = observed else { return };
    if marks.last().is_none_or(|&(lsn, age_ms)| lsn < end && age_ms >= MARK_EVERY_MS) {
        marks.push((end, 0));
        thin(marks);
    }
}

/// The marks of an earlier epoch, as far as `history` continues its log. Later LSNs can belong to newer records.
fn inherit(ObservedAges { epoch, mut marks }: ObservedAges, history: &History) -> Option<Vec<Mark>> {
    let end = history.end_of_epoch_at(epoch.start).filter(|_| history.0.contains(&epoch))?;
    for (lsn, _) in &mut marks {
        *lsn = end.min(*lsn);
    }
    marks.dedup_by_key(|(lsn, _)| *lsn);
    Some(marks)
}

/// Drops the mark whose neighbours' ages have the lowest ratio. Its records then have the age of the next one.
fn thin(marks: &mut Vec<Mark>) {
    if marks.len() > MARKS_MAX {
        let age = |index: usize| marks[index].1.saturating_add(MARK_EVERY_MS) as f64;
        let ratio = |index: &usize| age(index - 1) / age(index + 1);
        let densest = (1..marks.len() - 1).min_by(|a, b| ratio(a).total_cmp(&ratio(b)));
        marks.remove(densest.expect("there are more than two marks"));
    }
}

/// The LSN up to which all records are certainly older than `age_ms`.
pub(super) fn older_than(marks: &[Mark], age_ms: u64) -> Lsn {
    marks[..marks.partition_point(|(_, least_ms)| *least_ms > age_ms)]
        .last()
        .map_or(Lsn::ZERO, |(lsn, _)| *lsn)
}

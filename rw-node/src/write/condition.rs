//! Commit conditions: the RO acknowledgements that a record needs in addition to the local flush.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Instant;

use headwater_protocol::regions::progress;
use headwater_protocol::{COMMIT_REPLICAS_MAX, CommitMode, Lsn};
use headwater_timestamp::Position;

/// What one record waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CommitCondition {
    pub(crate) mode: CommitMode,
    /// Set if the client chose the mode: from this instant on, the RW's default mode also suffices. The
    /// client has been told by then that the outcome is unknown, and must not block all later writes by
    /// requiring absent ROs. The default never lapses, because it is the operator's guarantee. The record
    /// cannot be cancelled instead: it is in the log, and may be on ROs (W8).
    pub(crate) fallback: Option<(Instant, CommitMode)>,
}

impl CommitCondition {
    /// Whether the record that ends at `lsn` has enough acknowledgements.
    pub(crate) fn is_met(&self, lsn: Lsn, positions: &ReplicaPositions) -> bool {
        positions.satisfy(self.mode, lsn)
            || self
                .fallback
                .is_some_and(|(from, mode)| positions.satisfy(mode, lsn) && Instant::now() >= from)
    }
}

/// Completes the sentence "it becomes visible when ..." in error messages.
impl fmt::Display for CommitCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("all earlier writes are visible and ")?;
        describe(self.mode, f)?;
        match self.fallback {
            None => Ok(()),
            Some((_, mode)) => {
                f.write_str(", or (the RW's default, after the deadline) ")?;
                describe(mode, f)
            }
        }
    }
}

fn describe(mode: CommitMode, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match mode {
        CommitMode::Local => f.write_str("it is flushed"),
        CommitMode::Received(n) | CommitMode::Applied(n) => {
            write!(f, "it is flushed and has been received by {}", ros(n))
        }
        CommitMode::Flushed(n) => write!(f, "it is flushed on the RW and on {}", ros(n)),
    }
}

/// "one RO" or "N ROs", for messages.
pub(crate) fn ros(count: u8) -> String {
    if count == 1 { "one RO".into() } else { format!("{count} ROs") }
}

/// Which of an RO's progress words a record waits for before it is visible; none with `local`.
pub(crate) fn position_word(mode: CommitMode) -> Option<usize> {
    match mode {
        CommitMode::Local => None,
        CommitMode::Received(_) | CommitMode::Applied(_) => Some(progress::RECEIVED),
        CommitMode::Flushed(_) => Some(progress::PERSISTED),
    }
}

/// The positions of the attached ROs that count toward the commit quorum, in the order of the progress words.
///
/// An RO contributes only what it has reported on its current link. A returning member counts from its first
/// report; a new one must first join (F10).
#[derive(Default)]
pub(crate) struct ReplicaPositions(pub(crate) Vec<[Lsn; progress::POSITIONS]>);

impl ReplicaPositions {
    /// Whether enough ROs have reached `lsn` for `mode`.
    fn satisfy(&self, mode: CommitMode, lsn: Lsn) -> bool {
        let Some(word) = position_word(mode) else { return true };
        self.lsns(word).filter(|position| *position >= lsn).count() >= usize::from(mode.replicas())
    }

    /// Whether a visible write at `lsn` can be acknowledged in `mode`.
    pub(crate) fn acknowledge(&self, mode: CommitMode, lsn: Lsn) -> bool {
        let CommitMode::Applied(replicas) = mode else { return self.satisfy(mode, lsn) };
        self.lsns(progress::APPLIED).filter(|position| *position >= lsn).count() >= usize::from(replicas)
    }

    fn lsns(&self, word: usize) -> impl Iterator<Item = Lsn> {
        self.0.iter().map(move |positions| positions[word - progress::RECEIVED])
    }
}

/// The RO positions that commits wait for. A record's are noted before it is appended, so a shipper that
/// finds the record also finds the note, and sends it with the log's tail in the control word `AWAITED`.
///
/// ROs notify the RW at once only for these positions. Notifying for every record would wake a thread per
/// write, reporting with heartbeats would delay commits, and polling would add a round trip on tcp.
#[derive(Default)]
pub(crate) struct Awaited {
    /// The end of the last record that needs ROs to receive it, and of the last that needs them to flush it. `Relaxed`
    /// suffices, because the record's append publishes the store.
    received: AtomicU64,
    persisted: AtomicU64,
    /// The number of [`AwaitsApplied`] guards.
    applied: AtomicU32,
}

impl Awaited {
    /// Call it before appending the record that ends at `lsn`.
    pub(crate) fn note(&self, condition: &CommitCondition, lsn: Lsn) {
        for mode in [Some(condition.mode), condition.fallback.map(|(_, mode)| mode)].into_iter().flatten() {
            let last = match mode {
                CommitMode::Local => continue,
                CommitMode::Received(_) | CommitMode::Applied(_) => &self.received,
                CommitMode::Flushed(_) => &self.persisted,
            };
            last.fetch_max(lsn.get(), Ordering::Relaxed);
        }
    }

    /// The control word `AWAITED`, given the commit LSN `published`.
    pub(crate) fn bits(&self, published: Lsn) -> u64 {
        let is_awaited = |last: &AtomicU64| last.load(Ordering::Relaxed) > published.get();
        let mut bits = 0;
        if is_awaited(&self.received) {
            bits |= progress::bit(progress::RECEIVED);
        }
        if is_awaited(&self.persisted) {
            bits |= progress::bit(progress::PERSISTED);
        }
        if self.applied.load(Ordering::Relaxed) > 0 {
            bits |= progress::bit(progress::APPLIED);
        }
        bits
    }
}

/// Element `i` is the highest LSN that `i + 1` ROs have applied.
pub(crate) struct Applied([Position; COMMIT_REPLICAS_MAX as usize]);

impl Default for Applied {
    fn default() -> Applied {
        Applied(std::array::from_fn(|_| Position::new(Lsn::ZERO)))
    }
}

impl Applied {
    pub(crate) fn advance(&self, positions: &ReplicaPositions) {
        let mut applied: Vec<Lsn> = positions.lsns(progress::APPLIED).collect();
        applied.sort_unstable_by(|a, b| b.cmp(a));
        self.0.iter().zip(applied).for_each(|(position, lsn)| position.advance(lsn));
    }

    /// Completes when `replicas` ROs have applied up to `lsn`.
    pub(crate) async fn reached(&self, replicas: u8, lsn: Lsn) {
        match usize::from(replicas).checked_sub(1).and_then(|at| self.0.get(at)) {
            Some(position) => position.reached(lsn).await,
            // No valid commit mode has this count.
            None => std::future::pending().await,
        }
    }
}

/// Held by a response in the mode `applied`. While one exists, ROs report their applied LSN at once.
pub(crate) struct AwaitsApplied(Arc<Awaited>);

impl AwaitsApplied {
    pub(crate) fn new(awaited: &Arc<Awaited>) -> AwaitsApplied {
        awaited.applied.fetch_add(1, Ordering::Relaxed);
        AwaitsApplied(awaited.clone())
    }
}

impl Drop for AwaitsApplied {
    fn drop(&mut self) {
        self.0.applied.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;

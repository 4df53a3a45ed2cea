//! Disables parts of the strong read path to measure their effect; see `scripts/bench ablations`. Only
//! `ro-node-ablations` includes this. In other programs [`BUILT`] is false, and the compiler removes the
//! code.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use headwater_protocol::Lsn;
use headwater_protocol::regions::region;
use headwater_shard_log::{LogView, Query, Scope};
use tokio::time::timeout_at;

use crate::read::levels::{Blocked, Levels};
use crate::read::queue::Interrupted;
use crate::read::stats::FETCHES;
use crate::read::strong::Source;
use crate::state::ReplicaState;
use crate::upstream::Upstream;

/// Whether this build has the `ablations` feature.
pub(crate) const BUILT: bool = cfg!(feature = "ablations");

/// Whether the environment variable `LEFT_OUT` names `reuse`, and whether it names `tracking`.
static LEFT_OUT: LazyLock<(bool, bool)> = LazyLock::new(|| {
    let named = std::env::var("LEFT_OUT").unwrap_or_default();
    (named.contains("reuse"), named.contains("tracking"))
});

/// Reads that waited although their shard had no unapplied change.
pub(crate) static FALSE_WAITS: AtomicU64 = AtomicU64::new(0);

/// Whether reads share the timestamps that they fetch (R1, R2).
#[inline]
pub(crate) fn shares() -> bool {
    !(BUILT && LEFT_OUT.0)
}

/// Whether reads check the shard and page timestamps when the global one does not suffice (R3).
pub(crate) fn tracks() -> bool {
    !(BUILT && LEFT_OUT.1)
}

/// Counts a wait as unnecessary if the shard has not changed since `found`, the applied LSN at the read's arrival.
pub(crate) fn count_false_wait(view: LogView<'_, &impl Query>, found: Lsn, levels: &Levels<'_>) {
    let (Scope::Head(_) | Scope::Scan(..)) = view.query().scope() else { return };
    if BUILT && levels.has_waited && view.shard_bounds().is_none_or(|bounds| bounds.lsn <= found) {
        FALSE_WAITS.fetch_add(1, Ordering::Relaxed);
    }
}

/// A strong read without reuse: it sends its own fetch and ignores those of other reads.
pub(crate) async fn read_alone<Q: Query>(
    state: &ReplicaState,
    upstream: &Upstream,
    query: &Q,
    deadline: Instant,
) -> Result<Q::Output, Interrupted> {
    let found = state.positions.applied.get();
    let mut levels = Levels::on(query.scope(), upstream);
    let read = async {
        loop {
            let bounds = state.log.view(query).await.shard_bounds();
            let words: Vec<usize> =
                [upstream.layout.global()].into_iter().chain(levels.words(bounds)).collect();
            state.stats.counts.add(FETCHES, 1);
            let values = upstream.link.read_many(region::TIMESTAMPS, &words).await;
            let values = values.map_err(|_| Interrupted::LinkClosed)?;
            if upstream.lease_left_us() == 0 {
                return Err(Interrupted::EpochLeaseExpired);
            }
            state.catch_up(upstream, Lsn::new(values[0]));
            let timestamp = |word: usize| Some(Lsn::new(values[words.iter().position(|at| *at == word)?]));
            loop {
                let view = state.log.view(query).await;
                match state.serve(view, &mut levels, Source::OwnFetch, timestamp) {
                    Ok(response) => {
                        count_false_wait(view, found, &levels);
                        return Ok(response);
                    }
                    Err(Blocked::OnApply) => state.reaches(levels.awaited().unwrap_or_default()).await,
                    Err(Blocked::OnTimestamp) => break,
                }
            }
        }
    };
    timeout_at(deadline.into(), read).await.unwrap_or(Err(Interrupted::Deadline))
}

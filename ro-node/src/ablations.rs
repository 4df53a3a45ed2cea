//! Disables parts of the strong read path to measure their effect; see `scripts/ablations`. Only
//! `ro-node-ablations` includes this. In other programs [`BUILT`] is false, and the compiler removes the
//! code.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use headwater_node::{Lookup, Reply};
use headwater_protocol::regions::region;
use headwater_protocol::{Lsn, Served};
use headwater_shard_log::ShardLog;
use tokio::time::timeout_at;

use crate::read::levels::{Blocked, Levels};
use crate::read::queue::Interrupted;
use crate::read::strong::Source;
use crate::replication::upstream::Upstream;
use crate::state::State;

/// Whether anything can be left out.
pub(crate) const BUILT: bool = cfg!(feature = "ablations");

/// What is left out: `reuse`, `tracking`, or both.
static LEFT_OUT: LazyLock<(bool, bool)> = LazyLock::new(|| {
    let named = std::env::var("LEFT_OUT").unwrap_or_default();
    (named.contains("reuse"), named.contains("tracking"))
});

/// Reads that waited although their shard had nothing new that was not applied.
pub(crate) static FALSE_WAITS: AtomicU64 = AtomicU64::new(0);

/// Whether reads share the timestamps that they fetch (R1, R2).
pub(crate) fn shares() -> bool {
    !(BUILT && LEFT_OUT.0)
}

/// Whether reads look at their shard's and their pages' timestamps where the global one does not suffice (R3).
pub(crate) fn tracks() -> bool {
    !(BUILT && LEFT_OUT.1)
}

/// Counts a wait as false if the shard was not changed after `found`, up to which everything was applied when the read came.
pub(crate) fn judge_wait(log: &ShardLog, query: &Lookup, found: Lsn, response: &Reply) {
    let (Reply::Head { reflects, .. } | Reply::Scan { reflects, .. }) = response else { return };
    let bounds = query.shard().and_then(|shard| log.bounds(shard.as_str()));
    if reflects.served == Served::Waited && bounds.is_none_or(|bounds| bounds.lsn <= found) {
        FALSE_WAITS.fetch_add(1, Ordering::Relaxed);
    }
}

/// A strong read without reuse: it sends its own fetch and ignores those of other reads.
pub(crate) async fn read_alone(
    state: &State,
    upstream: &Upstream,
    query: &Lookup,
    deadline: Instant,
) -> Result<Reply, Interrupted> {
    let mut levels = Levels::new(query, &upstream.layout, &state.log);
    let read = async {
        loop {
            let words: Vec<usize> = [upstream.layout.global()].into_iter().chain(levels.words()).collect();
            state.counters.fetches.fetch_add(1, Ordering::Relaxed);
            let values = upstream.link.read_many(region::TIMESTAMPS, &words).await;
            let values = values.map_err(|_| Interrupted::LinkClosed)?;
            if upstream.lease_left_us() == 0 {
                return Err(Interrupted::EpochLeaseExpired);
            }
            state.catch_up(upstream, Lsn::new(values[0]));
            let timestamp = |word: usize| Some(Lsn::new(values[words.iter().position(|at| *at == word)?]));
            loop {
                match state.serve(&mut levels, Source::OwnFetch, timestamp) {
                    Ok(response) => return Ok(response),
                    Err(Blocked::OnApply) => state.reaches(levels.awaited().unwrap_or_default()).await,
                    Err(Blocked::OnTimestamp) => break,
                }
            }
        }
    };
    timeout_at(deadline.into(), read).await.unwrap_or(Err(Interrupted::Deadline))
}

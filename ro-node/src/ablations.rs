//! Strong reads without some of their parts, to measure what each part is worth: see `scripts/ablations`. Only the program
//! `ro-node-ablations` has it; in any other [`BUILT`] is false, and the compiler leaves nothing of what follows.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use headwater_node::Query;
use headwater_protocol::response::Response;
use headwater_protocol::{Lsn, Served};
use headwater_shard_log::ShardLog;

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
pub(crate) fn judge_wait(log: &ShardLog, query: &Query, found: Lsn, response: &Response) {
    let (Response::Head { reflects, .. } | Response::Scan { reflects, .. }) = response else { return };
    let bounds = query.shard().and_then(|shard| log.bounds(shard.as_str()));
    if reflects.served == Served::Waited && bounds.is_none_or(|bounds| bounds.lsn <= found) {
        FALSE_WAITS.fetch_add(1, Ordering::Relaxed);
    }
}

//! One wait for all strong reads that arrived together. A future, a queue slot and a wake-up for each read would
//! cost more CPU time than the read itself.
//!
//! Waiting only saves work, and proves nothing. Afterwards each read checks its timestamps as usual, normally finds
//! them cached, and otherwise waits alone.

use std::time::Instant;

use futures_util::future::BoxFuture;
use headwater_rdma::Transport;
use headwater_shard_log::Query;

use crate::read::levels::Levels;
use crate::{ReplicaState, ablations};

/// While the replica keeps up, a batch prefetches shard and page timestamps for at most this many reads. Each costs an
/// extra shard lookup, which adds up in a long batch.
const SPECULATIVE_READS_MAX: usize = 4;

impl ReplicaState {
    /// Whether strong reads that arrived at `arrival` need a fetch over the network, and can get one.
    pub fn needs_fetch(&self, arrival: Instant) -> bool {
        self.current().as_deref().is_some_and(|upstream| {
            ablations::shares()
                && upstream.transport != Transport::Shm
                && upstream.leased_table().is_none()
                && upstream.fetched_since(upstream.layout.global(), self.nanos(arrival)).is_none()
                && upstream.lease_left_us() > 0
        })
    }

    /// A future that joins the next fetch for `reads`. It ends with that fetch, the link or `deadline`, and returns
    /// whether the batch was the first to request the fetch.
    pub fn prefetch(
        &self,
        reads: impl Iterator<Item = impl Query>,
        deadline: Instant,
    ) -> BoxFuture<'static, bool> {
        let Some(upstream) = self.current().clone().filter(|upstream| upstream.transport != Transport::Shm)
        else {
            return Box::pin(async { false });
        };
        let words_max = upstream.speculative_words_max();
        let room = if words_max > 1 { words_max.saturating_sub(upstream.queue.requested_words()) } else { 0 };
        // Most reads need two timestamps: their shard's and one page's.
        let reads_max = if upstream.is_behind() { room / 2 } else { SPECULATIVE_READS_MAX.min(room / 2) };
        let mut words = Vec::new();
        for read in reads.take(reads_max) {
            let Some(view) = self.log.try_view(&read) else { break };
            words.extend(Levels::new(read.scope(), &upstream.layout).words(view.shard_bounds()));
        }
        Box::pin(async move {
            let mut fetch = upstream.queue.join(words.into_iter(), words_max, deadline).await;
            (&mut fetch).await.is_ok() && fetch.is_first
        })
    }
}

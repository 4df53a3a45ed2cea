//! The task that sends timestamp fetches and runs the one timer of the read queue.
//!
//! No read owns a fetch. A session that is blocked on a slow client polls nothing, and would stall the reads
//! that share its fetch.
//!
//! A read can use only a fetch that was *sent* after it arrived (R1). One that merely completes later can be
//! stale. For the same reason, a value and its send time are published together (R2).

use std::collections::VecDeque;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Instant;

use futures_util::FutureExt;
use headwater_protocol::Lsn;
use headwater_protocol::regions::region;
use headwater_rdma::{LinkError, ReadMany};
use headwater_timestamp::{Nanos, Stamp};
use tokio::time::sleep_until;
use tracing::{debug, debug_span};

use crate::read::strong::FETCH_LOG_TARGET;
use crate::replication::upstream::Upstream;
use crate::state::State;

struct Fetch {
    words: Vec<usize>,
    sent_at: Instant,
    values: ReadMany,
}

impl State {
    /// Serves one link's queue after another. Never returns.
    pub(crate) async fn run_fetcher(self: Arc<State>) {
        loop {
            let upstream = self.attached().await;
            if let Err(error) = self.serve_queue(&upstream).await {
                debug!(%error, "timestamp fetch failed");
                upstream.link.close();
                upstream.queue.close();
            }
            self.replaced(&upstream).await;
        }
    }

    async fn serve_queue(&self, upstream: &Upstream) -> Result<(), LinkError> {
        let queue = &upstream.queue;
        let mut in_flight: VecDeque<Fetch> = VecDeque::new();
        let mut buffers: Vec<Vec<usize>> = Vec::new();
        let mut wakers: Vec<Waker> = Vec::new();
        let mut timer = pin!(sleep_until(Instant::now().into()));
        while let Some(work) = queue.work() {
            if work.is_fetch_due {
                queue.collect().await;
                let mut words = buffers.pop().unwrap_or_default();
                queue.take_fetch(&mut words);
                // After the last read has joined, and before the RW samples any word (R1).
                let sent_at = Instant::now();
                self.counters.fetches.fetch_add(1, Ordering::Relaxed);
                let values = upstream.link.read_many(region::TIMESTAMPS, &words);
                in_flight.push_back(Fetch { words, sent_at, values });
            }
            if let Some(at) = work.timer.filter(|at| timer.deadline() != (*at).into()) {
                timer.as_mut().reset(at.into());
            }
            tokio::select! {
                biased;
                () = &mut timer, if work.timer.is_some() => queue.expire(Instant::now(), &mut wakers),
                completed = oldest(&mut in_flight) => {
                    let (fetch, values) = completed?;
                    self.publish(upstream, &fetch, &values);
                    queue.complete_fetch(&mut wakers);
                    buffers.push(fetch.words);
                }
                () = queue.changed.notified() => {}
            }
            wakers.drain(..).for_each(Waker::wake);
        }
        Ok(())
    }

    /// Fetches a word over shared memory. That is a memory load, so each read does its own: batching would
    /// add tail latency and no throughput.
    pub(super) fn load(&self, upstream: &Upstream, word: usize) -> Result<u64, LinkError> {
        let _span = debug_span!(target: FETCH_LOG_TARGET, "fetch").entered();
        self.counters.fetches.fetch_add(1, Ordering::Relaxed);
        let began = Instant::now();
        let value = upstream
            .link
            .read(region::TIMESTAMPS, word)
            .now_or_never()
            .expect("a shared memory read completes immediately");
        self.stages.fetch.record_since(began);
        value
    }

    fn publish(&self, upstream: &Upstream, fetch: &Fetch, values: &[u64]) {
        self.stages.fetch.record_since(fetch.sent_at);
        let sent_at = Nanos(self.timer.nanos(fetch.sent_at));
        for (word, value) in fetch.words.iter().zip(values) {
            upstream.publish(*word, Stamp { lsn: Lsn::new(*value), sent_at });
        }
        let has_global = self.catch_up(upstream, upstream.known());
        upstream.is_behind.store(!has_global, Ordering::Relaxed);
    }
}

/// Waits for the oldest fetch and removes it. Cancelling loses nothing.
async fn oldest(in_flight: &mut VecDeque<Fetch>) -> Result<(Fetch, Vec<u64>), LinkError> {
    let Some(fetch) = in_flight.front_mut() else { return pending().await };
    let values = (&mut fetch.values).await?;
    Ok((in_flight.pop_front().expect("it was just polled"), values))
}

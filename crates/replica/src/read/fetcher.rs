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
use std::task::Waker;
use std::time::Instant;

use headwater_protocol::Lsn;
use headwater_protocol::regions::region;
use headwater_rdma::{LinkError, READ_POLL_MAX, ReadMany, ReadPolling, Transport};
use headwater_timestamp::Stamp;
use tokio::time::sleep_until;
use tracing::debug;

use crate::read::stats::FETCHES;
use crate::state::ReplicaState;
use crate::upstream::Upstream;

struct Fetch {
    words: Vec<usize>,
    number: u64,
    sent_at: Instant,
    values: ReadMany,
    is_polled: bool,
}

impl Fetch {
    fn keeps_polling(&mut self, polling: &mut ReadPolling) -> bool {
        if self.is_polled && self.sent_at.elapsed() >= READ_POLL_MAX {
            self.is_polled = false;
            polling.timed_out();
        }
        self.is_polled
    }
}

impl ReplicaState {
    /// Serves one link's queue after another. Never returns.
    pub async fn run_fetcher(self: Arc<ReplicaState>) {
        loop {
            let upstream = self.attached().await;
            self.fetch_for(&upstream).await;
            self.replaced(&upstream).await;
        }
    }

    /// Serves one link's queue until the link is replaced or fails. Over tcp, this task also receives the responses.
    pub async fn fetch_for(&self, upstream: &Upstream) {
        let result = match upstream.link.take_receiver() {
            None => self.serve_queue(upstream).await,
            Some(receiver) => tokio::select! {
                biased;
                error = receiver => Err(error),
                result = self.serve_queue(upstream) => result,
            },
        };
        if let Err(error) = result {
            debug!(%error, "timestamp fetch failed");
            upstream.link.close();
            upstream.queue.close();
        }
    }

    async fn serve_queue(&self, upstream: &Upstream) -> Result<(), LinkError> {
        let queue = &upstream.queue;
        let mut in_flight: VecDeque<Fetch> = VecDeque::new();
        let mut buffers: Vec<Vec<usize>> = Vec::new();
        let mut wakers: Vec<Waker> = Vec::new();
        let mut polling = ReadPolling::default();
        let mut timer = pin!(sleep_until(Instant::now().into()));
        let mut is_timer_set = false;
        while !queue.is_closed() {
            if queue.is_fetch_due() {
                queue.collect().await;
                let mut words = buffers.pop().unwrap_or_default();
                queue.take_fetch(&mut words);
                // Take both after the last read has joined the fetch, and before the RW samples any word (R1).
                let (number, sent_at) = (self.number_fetch(), Instant::now());
                self.stats.counts.add(FETCHES, 1);
                let values = upstream.link.read_many(region::TIMESTAMPS, &words);
                // A verbs link polls its completion queue itself.
                let is_polled = upstream.transport == Transport::Tcp && polling.sent();
                in_flight.push_back(Fetch { words, number, sent_at, values, is_polled });
            }
            if let Some(at) = queue.take_new_timer() {
                timer.as_mut().reset(at.into());
                is_timer_set = true;
            }
            let polls = in_flight.front_mut().is_some_and(|fetch| fetch.keeps_polling(&mut polling));
            tokio::select! {
                biased;
                () = &mut timer, if is_timer_set => {
                    is_timer_set = false;
                    queue.expire(Instant::now(), &mut wakers);
                }
                completed = oldest(&mut in_flight) => {
                    let (fetch, values) = completed?;
                    if polls {
                        polling.succeeded();
                    }
                    self.publish(upstream, &fetch, &values);
                    queue.complete_fetch(&mut wakers);
                    buffers.push(fetch.words);
                }
                () = queue.has_work() => {}
                // Tokio checks the sockets without blocking before it resumes a task that has yielded.
                () = tokio::task::yield_now(), if polls => {}
            }
            wakers.drain(..).for_each(Waker::wake);
        }
        Ok(())
    }

    fn publish(&self, upstream: &Upstream, fetch: &Fetch, values: &[u64]) {
        self.stats.fetch.record_since(fetch.sent_at);
        let sent_at = self.nanos(fetch.sent_at);
        for (word, value) in fetch.words.iter().zip(values) {
            upstream.publish(*word, Stamp { lsn: Lsn::new(*value), sent_at }, fetch.number);
        }
        upstream.note_fetch(self.catch_up(upstream, Lsn::new(values[0])));
    }
}

/// Waits for the oldest fetch and removes it. Cancelling loses nothing.
async fn oldest(in_flight: &mut VecDeque<Fetch>) -> Result<(Fetch, Vec<u64>), LinkError> {
    let Some(fetch) = in_flight.front_mut() else { return pending().await };
    let values = (&mut fetch.values).await?;
    Ok((in_flight.pop_front().expect("it was just polled"), values))
}

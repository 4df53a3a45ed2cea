//! Strong reads on a replica (R1–R6, L9–L11).
//!
//! A read takes its timestamps from the read lease's table, or from a fetch sent after it arrived. If they are
//! missing or ahead of the applied LSN, it waits for a fetch and for the apply pipeline, whichever suffices first.

use std::num::NonZero;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_protocol::{Lsn, Served};
use headwater_rdma::Transport;
use headwater_shard_log::{Bounds, LogView, Query};
use headwater_timestamp::Nanos;
use tokio::time::timeout_at;
use tracing::{Instrument, debug_span};

use crate::ablations;
use crate::read::levels::{Blocked, Current, Levels};
use crate::read::queue::{FETCH_WORDS_MAX, Interrupted, Park};
use crate::read::stats::{BY_LEASE, EXECUTED, FETCHES, STRONG};
use crate::state::ReplicaState;
use crate::unapplied::is_far_ahead;
use crate::upstream::Upstream;

/// Only one in this many reads is timed, because reading the clock costs almost as much as reading the state.
const TIMED_ONE_IN: u64 = 16;

/// Where a read's timestamps come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Lease,
    /// A fetch that this read was the first to request.
    OwnFetch,
    SharedFetch,
}

/// When a strong read arrived (R1).
#[derive(Clone, Copy)]
pub enum Arrival {
    /// Just now, so no earlier fetch can serve it. This saves reading the clock.
    Now,
    /// At this time.
    At(Nanos),
    /// Before a fetch that it has waited for. A coarse clock cannot show that order, but the fetch's number does.
    Before {
        /// When it arrived.
        at: Nanos,
        /// [`ReplicaState::next_fetch`] at some time after that.
        fetch: NonZero<u64>,
        /// Whether it was the first to request its fetch.
        is_first: bool,
    },
}

impl ReplicaState {
    /// Serves a query as of `arrival` or later, if that needs no waiting.
    #[inline]
    pub fn serve_strong<Q: Query>(&self, view: LogView<'_, &Q>, arrival: Arrival) -> Option<Q::Output> {
        let upstream = self.current();
        let upstream = upstream.as_deref().filter(|_| ablations::shares())?;
        let mut levels = Levels::on(view.query().scope(), upstream);
        self.attempt(upstream, view, &mut levels, arrival).ok()
    }

    /// Serves `query` as of `arrival` or later; none if `deadline` passes first.
    pub async fn strong<Q: Query>(&self, query: &Q, arrival: Nanos, deadline: Instant) -> Option<Q::Output> {
        loop {
            let upstream = self.current().clone();
            let result = match &upstream {
                Some(upstream) if ablations::shares() => {
                    self.strong_on(upstream, query, arrival, deadline).await
                }
                Some(upstream) => Box::pin(ablations::read_alone(self, upstream, query, deadline)).await,
                None => Err(Interrupted::LinkClosed),
            };
            match result {
                Ok(response) => return Some(response),
                Err(Interrupted::Deadline) => return None,
                // Boxed, so that this rare path does not enlarge every read's future.
                Err(why) => {
                    Box::pin(timeout_at(deadline.into(), self.recovered(upstream, why))).await.ok()?
                }
            }
        }
    }

    /// Returns when an interrupted read can start again.
    async fn recovered(&self, upstream: Option<Arc<Upstream>>, why: Interrupted) {
        let Some(upstream) = upstream else { return drop(self.attached().await) };
        tokio::select! {
            () = upstream.renewed(), if why == Interrupted::EpochLeaseExpired => {}
            () = self.replaced(&upstream) => {}
        }
    }

    /// Runs the read on one link. What it learns there is not used on another (R6).
    pub async fn strong_on<Q: Query>(
        &self,
        upstream: &Upstream,
        query: &Q,
        arrival: Nanos,
        deadline: Instant,
    ) -> Result<Q::Output, Interrupted> {
        let mut levels = Levels::on(query.scope(), upstream);
        let found = self.positions.applied.get();
        let mut since = Arrival::At(arrival);
        let mut fetch: Option<Park<'_>> = None;
        let mut words_max = upstream.speculative_words_max();
        loop {
            let indexed = upstream.pipeline.unapplied.end();
            let view = self.log.view(query).await;
            let blocked = match self.attempt(upstream, view, &mut levels, since) {
                Ok(response) => {
                    ablations::count_false_wait(view, found, &levels);
                    return Ok(response);
                }
                Err(blocked) => blocked,
            };
            // Fetch even under a read lease, whose timestamps may name a record that never commits (L10).
            if blocked == Blocked::OnTimestamp && fetch.is_none() {
                if upstream.link.closed() {
                    return Err(Interrupted::LinkClosed);
                }
                // On an open shm link, a missing timestamp means that the epoch lease had expired during the attempt.
                if upstream.lease_left_us() == 0 || upstream.transport == Transport::Shm {
                    return Err(Interrupted::EpochLeaseExpired);
                }
                let (number, was_first) = match since {
                    Arrival::Before { fetch, is_first, .. } => (fetch, is_first),
                    _ => (self.next_fetch(), false),
                };
                let words = levels.words(view.shard_bounds());
                let joined = upstream.queue.join(words, words_max, deadline).await;
                since =
                    Arrival::Before { at: arrival, fetch: number, is_first: joined.is_first || was_first };
                fetch = Some(joined);
                words_max = FETCH_WORDS_MAX;
            }
            let is_fetching = fetch.is_some();
            let mut parked = fetch.take().unwrap_or_else(|| upstream.queue.park(deadline));
            let span = is_fetching.then(|| debug_span!("fetch"));
            let fetched = (&mut parked).instrument(span.unwrap_or_else(tracing::Span::none));
            let Some(lsn) = levels.awaited() else {
                fetched.await?;
                continue;
            };
            let may_be_indexed = indexed < lsn && is_far_ahead(lsn, self.positions.applied.get());
            tokio::select! {
                biased;
                () = self.reaches(lsn) => {}
                () = upstream.pipeline.unapplied.reaches(lsn), if may_be_indexed => {}
                fetched = fetched => {
                    fetched?;
                    continue;
                }
            }
            fetch = is_fetching.then_some(parked);
        }
    }

    /// Tries the read lease, then fetched timestamps. If the link allows, this thread reads those that are missing.
    #[inline]
    fn attempt<Q: Query>(
        &self,
        upstream: &Upstream,
        view: LogView<'_, &Q>,
        levels: &mut Levels<'_>,
        arrival: Arrival,
    ) -> Result<Q::Output, Blocked> {
        if let Some(table) = upstream.leased_table()
            && let Ok(response) = self
                .serve(view, levels, Source::Lease, |word| Some(table.timestamp(view.query().scope(), word)))
        {
            return Ok(response);
        }
        let global = self.timestamp(upstream, upstream.layout.global(), arrival);
        if let Some((lsn, _)) = global {
            self.catch_up(upstream, lsn);
        } else if upstream.reads_directly() {
            return self.attempt_directly(upstream, view, levels);
        }
        self.serve(view, levels, global.map_or(Source::SharedFetch, |(_, source)| source), |word| {
            let stamp = if word == upstream.layout.global() {
                global
            } else {
                self.timestamp(upstream, word, arrival)
            };
            stamp.map(|(lsn, _)| lsn)
        })
    }

    /// A shard's timestamp suffices whenever the global one does, so a read that shares nothing starts there. An
    /// unchanged shard then takes one READ, however much else is unapplied.
    #[inline(never)]
    fn attempt_directly<Q: Query>(
        &self,
        upstream: &Upstream,
        view: LogView<'_, &Q>,
        levels: &mut Levels<'_>,
    ) -> Result<Q::Output, Blocked> {
        levels.starts_at_shard = true;
        let result = self.serve(view, levels, Source::OwnFetch, |word| {
            let lsn = upstream.read_directly(word)?;
            self.stats.counts.add(FETCHES, 1);
            self.catch_up(upstream, lsn);
            Some(lsn)
        });
        levels.starts_at_shard = false;
        result
    }

    /// A valid timestamp from a fetch that was sent after `arrival` (R1, R6). Over shared memory a fetch is a
    /// load, so only the reads of one thread share it.
    fn timestamp(&self, upstream: &Upstream, word: usize, arrival: Arrival) -> Option<(Lsn, Source)> {
        let load = || {
            let _span = debug_span!("fetch").entered();
            self.stats.counts.add(FETCHES, 1);
            upstream.load(word)
        };
        match (upstream.transport, arrival) {
            (Transport::Shm, Arrival::At(at)) if word == upstream.layout.global() => {
                let now = || self.nanos(Instant::now());
                let (stamp, is_cached) = upstream.loaded_global().load(at, now, load).ok()?;
                if !is_cached {
                    self.stats.fetch.record(Duration::from_nanos(now().0 - stamp.sent_at.0));
                }
                Some((
                    upstream.validate(stamp.lsn)?,
                    if is_cached { Source::SharedFetch } else { Source::OwnFetch },
                ))
            }
            // A span and a counter would cost more than the load.
            (Transport::Shm, Arrival::Now) => {
                Some((upstream.validate(Lsn::new(upstream.load(word).ok()?))?, Source::OwnFetch))
            }
            (Transport::Shm, _) => Some((upstream.validate(Lsn::new(load().ok()?))?, Source::OwnFetch)),
            (_, Arrival::At(at)) => Some((upstream.fetched_since(word, at)?, Source::SharedFetch)),
            (_, Arrival::Before { at, fetch, is_first }) => {
                let lsn = upstream.fetched_by(word, fetch).or_else(|| upstream.fetched_since(word, at))?;
                Some((lsn, if is_first { Source::OwnFetch } else { Source::SharedFetch }))
            }
            (_, Arrival::Now) => None,
        }
    }

    /// Serves and counts the read if these timestamps show that the state is current.
    #[inline]
    pub(crate) fn serve<Q: Query>(
        &self,
        view: LogView<'_, &Q>,
        levels: &mut Levels<'_>,
        source: Source,
        timestamp: impl Fn(usize) -> Option<Lsn>,
    ) -> Result<Q::Output, Blocked> {
        loop {
            let Current { mut served, pages } =
                levels.check(&self.positions.applied, || view.shard_bounds(), &timestamp)?;
            if (served, source) == (Served::ReusedGlobal, Source::OwnFetch) {
                served = Served::FetchedGlobal;
            }
            let counts = &self.stats.counts;
            let (response, bounds) = self.execute(view, served);
            if pages.is_some_and(|pages| !levels.stays_within(&pages, bounds)) {
                continue;
            }
            levels.has_waited = served == Served::Waited;
            let way = if source == Source::Lease && !levels.has_waited { BY_LEASE } else { served as usize };
            counts.add(way, Q::reads(&response));
            counts.add(STRONG, Q::reads(&response));
            return Ok(response);
        }
    }

    /// Returns whether `lsn` is applied. It has often arrived and only waits for the follower thread to be
    /// scheduled, so the caller first runs the apply pipeline itself.
    #[inline]
    pub fn catch_up(&self, upstream: &Upstream, lsn: Lsn) -> bool {
        if self.positions.applied.get() < lsn {
            upstream.pipeline.help(&self.log, &self.positions);
        }
        self.positions.applied.get() >= lsn
    }

    /// Waits until everything up to `lsn` is applied.
    pub async fn reaches(&self, lsn: Lsn) {
        let began = Instant::now();
        if let Some(upstream) = self.current().as_deref().filter(|_| self.positions.applied.get() < lsn) {
            upstream.pipeline.demand_log();
        }
        self.positions.applied.reached(lsn).instrument(debug_span!("wait", %lsn)).await;
        self.stats.wait.record_since(began);
    }

    /// Serves from the state as it is now.
    pub fn serve_applied<Q: Query>(&self, view: LogView<'_, &Q>, served: Served) -> Q::Output {
        let (response, _) = self.execute(view, served);
        self.stats.counts.add(served as usize, Q::reads(&response));
        response
    }

    #[inline(always)]
    fn execute<Q: Query>(&self, view: LogView<'_, &Q>, served: Served) -> (Q::Output, Option<Bounds>) {
        let began = self.stats.counts.add(EXECUTED, 1).is_multiple_of(TIMED_ONE_IN).then(Instant::now);
        let result = view.execute(self.positions.applied.get(), served);
        if let Some(each) = began.and_then(|began| began.elapsed().checked_div(Q::reads(&result.0) as u32)) {
            self.stats.serve.record_many(each, Q::reads(&result.0));
        }
        result
    }
}

#[cfg(test)]
mod tests;

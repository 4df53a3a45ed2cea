//! Superseded public items. The product does not call them.

#![allow(deprecated)]

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use headwater_attach::{Peer, PreferredTransport};
use headwater_protocol::regions::region;
use headwater_protocol::{Lsn, Served};
use headwater_rdma::{Read, Transport};
use headwater_shard_log::Query;

use crate::read::levels::Levels;
use crate::read::stats::FETCHES;
use crate::read::strong::Source;
use crate::{Arrival, LinkEnd, LogStream, ReplicaState, Upstream};

impl ReplicaState {
    #[deprecated(note = "use `serve_strong`")]
    #[doc(hidden)]
    pub fn strong_by_rdma<Q: Query>(
        &self,
        query: &Q,
        wait: impl FnOnce(Read, &Upstream) -> Option<u64>,
    ) -> Option<Q::Output> {
        let upstream = self.current();
        let upstream = upstream.as_deref().filter(|upstream| upstream.transport == Transport::Verbs)?;
        let word = upstream.layout.global();
        self.stats.counts.add(FETCHES, 1);
        let global =
            upstream.validate(Lsn::new(wait(upstream.link.read(region::TIMESTAMPS, word), upstream)?))?;
        self.catch_up(upstream, global);
        let mut levels = Levels::new(query.scope(), &upstream.layout);
        self.serve(self.log.blocking_view(query), &mut levels, Source::OwnFetch, |at| {
            (at == word).then_some(global)
        })
        .ok()
    }

    #[deprecated(note = "use `serve_strong`")]
    #[doc(hidden)]
    pub fn strong_at_once<Q: Query>(&self, query: &Q, arrival: Arrival) -> Option<Q::Output> {
        self.serve_strong(self.log.blocking_view(query), arrival)
    }

    #[deprecated(note = "use `serve_applied`")]
    #[doc(hidden)]
    pub fn answer<Q: Query>(&self, query: &Q, served: Served) -> Q::Output {
        self.serve_applied(self.log.blocking_view(query), served)
    }
}

/// Periodically probes better transports with a trial link, beside the current link.
#[deprecated(note = "use an embedded replica, which switches transports by itself")]
pub struct TransportProber {
    peer: Peer,
    better: Vec<PreferredTransport>,
    retry: Duration,
    at: Instant,
    trying: Option<JoinHandle<bool>>,
}

impl TransportProber {
    /// Probes `better` at this interval.
    pub fn new(peer: &Peer, better: Vec<PreferredTransport>, retry: Duration) -> TransportProber {
        TransportProber { peer: peer.clone(), better, retry, at: Instant::now() + retry, trying: None }
    }

    /// Whether a probe has succeeded. Starts one if it is due, and never blocks.
    fn has_found(&mut self) -> bool {
        if self.better.is_empty() {
            return false;
        }
        if self.trying.as_ref().is_some_and(JoinHandle::is_finished) {
            return self.trying.take().is_some_and(|trying| trying.join().unwrap_or(false));
        }
        if self.trying.is_none() && self.at <= Instant::now() {
            let peer = self.peer.clone();
            let better = self.better.clone();
            let probe = move || better.into_iter().any(|better| better.is_available(&peer));
            // The probe has timeouts, so its thread ends even if the prober is dropped.
            self.at = Instant::now() + self.retry;
            self.trying = std::thread::Builder::new().name("transport-probe".into()).spawn(probe).ok();
        }
        false
    }
}

#[allow(clippy::needless_lifetimes, reason = "the released listing names the lifetime")]
impl<'a> LogStream<'a> {
    #[deprecated(note = "use an embedded replica, which switches transports by itself")]
    #[doc(hidden)]
    pub fn run(&mut self, stop: impl FnMut() -> bool, mut prober: TransportProber) -> LinkEnd {
        self.run_until(stop, || prober.has_found())
    }
}

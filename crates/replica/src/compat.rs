//! Superseded public items. The product does not call them.

use headwater_protocol::regions::region;
use headwater_protocol::{Lsn, Served};
use headwater_rdma::{Read, Transport};
use headwater_shard_log::Query;

use crate::read::levels::Levels;
use crate::read::stats::FETCHES;
use crate::read::strong::Source;
use crate::{Arrival, ReplicaState, Upstream};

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

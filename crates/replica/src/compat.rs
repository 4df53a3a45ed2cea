//! Superseded public items. The product does not call them.

use headwater_protocol::Served;
use headwater_shard_log::Query;

use crate::{Arrival, ReplicaState};

impl ReplicaState {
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

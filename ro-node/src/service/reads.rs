//! Decides when the RO's state is current for a read at each consistency level.

use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_node::{Found, HeadRun, Lookup, Origin, ReadSource};
use headwater_protocol::{Consistency, Error, Lsn, Served};
use headwater_replica::Arrival;
use headwater_shard_log::{AsyncLog, LogView, Query, Scope};
use headwater_timestamp::Nanos;
use tokio::time::timeout_at;

use super::Ro;
use crate::state::State;

/// What a read needs before it is served.
enum Need {
    Nothing,
    /// The log, applied up to this LSN.
    Applied(Lsn),
    /// Timestamps from after this time (R1).
    Timestamps(Nanos),
}

impl ReadSource for Ro {
    fn log(&self) -> &AsyncLog {
        &self.log
    }

    #[inline]
    fn serve_now(
        &self,
        view: LogView<'_, &Lookup>,
        consistency: Consistency,
        origin: Origin<'_>,
    ) -> Option<Found> {
        match need(&self.state, view.query(), consistency, origin.arrival) {
            Need::Nothing => Some(self.state.serve_applied(view, Served::Local)),
            Need::Applied(_) => None,
            Need::Timestamps(at) => {
                self.state.serve_strong(view, arrival(at, origin.fetch, origin.has_fetched))
            }
        }
    }

    async fn serve_later(
        self: Arc<Self>,
        query: Lookup,
        consistency: Consistency,
        arrival: Instant,
        deadline: Instant,
    ) -> Found {
        let (state, mut served) = (&*self.state, Served::Local);
        loop {
            let view = self.log.view(&query).await;
            match need(state, &query, consistency, arrival) {
                Need::Nothing => return state.serve_applied(view, served),
                Need::Applied(lsn) => match timeout_at(deadline.into(), state.reaches(lsn)).await {
                    Ok(()) => served = Served::Waited,
                    Err(_) => return timed_out(state),
                },
                Need::Timestamps(at) => {
                    return state.strong(&query, at, deadline).await.unwrap_or_else(|| timed_out(state));
                }
            }
        }
    }
}

impl Ro {
    /// Serves the run if that needs no waiting.
    pub(super) fn serve_run(&self, heads: &HeadRun<'_>) {
        let Some(view) = self.log.try_view(heads) else { return };
        match need(&self.state, heads, heads.consistency, heads.arrival) {
            Need::Nothing => _ = self.state.serve_applied(view, Served::Local),
            Need::Applied(_) => {}
            Need::Timestamps(at) => _ = self.state.serve_strong(view, arrival(at, heads.fetch, false)),
        }
    }
}

#[inline]
fn arrival(at: Nanos, fetch: Option<NonZero<u64>>, is_first: bool) -> Arrival {
    fetch.map_or(Arrival::At(at), |fetch| Arrival::Before { at, fetch, is_first })
}

#[inline]
fn need(state: &State, query: &impl Query, consistency: Consistency, arrival: Instant) -> Need {
    match consistency {
        Consistency::Strong => Need::Timestamps(state.nanos(arrival)),
        // Served as a strong read that arrived `age` earlier, so both share one implementation and one proof.
        Consistency::Bounded(age) if !fresh_enough(state, age) => {
            Need::Timestamps(state.backdate(arrival, age))
        }
        Consistency::AtLeast(lsn) if state.positions.applied.get() < lsn => Need::Applied(lsn),
        // A checkpoint's shards are at different LSNs, so one may have a commit that another lacks (R7).
        _ if state.positions.consistent().is_none()
            && (state.log.features().has_commits || matches!(query.scope(), Scope::All)) =>
        {
            Need::Applied(Lsn::new(state.positions.consistency_point.load(Ordering::Acquire)))
        }
        Consistency::Bounded(_) | Consistency::AtLeast(_) | Consistency::Eventual => Need::Nothing,
    }
}

fn fresh_enough(state: &State, age: Duration) -> bool {
    state.age_us().is_some_and(|us| u128::from(us) <= age.as_micros())
}

/// Counts and reports a read whose deadline has passed.
fn timed_out(state: &State) -> Found {
    state.counters.timed_out.fetch_add(1, Ordering::Relaxed);
    Error::ReplicaBehind { applied: state.positions.applied.get(), why: timeout_reason(state) }.into()
}

/// Why a read was not served in time.
fn timeout_reason(state: &State) -> String {
    let upstream = state.upstream.borrow().clone();
    match upstream {
        None => format!("it is not attached to its RW: {}", state.link_info.lock().why),
        Some(upstream) if upstream.lease_left_us() == 0 => {
            "its lease has expired because the RW has not renewed it".into()
        }
        Some(_) => "timed out waiting for replication".into(),
    }
}

#[cfg(test)]
mod tests {
    use headwater_node::{Lookup, Stop, Timer};
    use headwater_protocol::{Seqno, ShardName};
    use headwater_replica::SeedAddresses;
    use headwater_shard_log::{Step, StepKind};

    use super::*;
    use crate::InitialState;

    #[test]
    fn r7_a_weak_read_waits_for_the_consistency_point_if_it_could_see_two_lsns() {
        let (point, shard) = (Lsn::new(800), ShardName::new("s").unwrap());
        let initial = InitialState { whole: point, ..InitialState::empty(None, None) };
        let seeds = SeedAddresses::new(Vec::new(), Default::default(), Default::default());
        let state = State::new(
            String::new(),
            Timer::start(),
            &initial,
            None,
            seeds,
            Default::default(),
            Stop::default(),
        );
        let lookups = [Lookup::Head(shard.clone()), Lookup::NamesBarrier, Lookup::Barrier(None)];
        let assert_awaited = |expected: [Option<Lsn>; 3]| {
            for level in [Consistency::Eventual, Consistency::AtLeast(Lsn::ZERO)] {
                let awaited = |lookup| match need(&state, &lookup, level, Instant::now()) {
                    Need::Nothing => None,
                    Need::Applied(lsn) => Some(lsn),
                    Need::Timestamps(_) => panic!("a weak read fetches timestamps"),
                };
                assert_eq!(lookups.clone().map(awaited), expected, "{level:?}");
            }
        };
        assert_awaited([None, None, Some(point)]);
        let step = Step::adding(StepKind::Append, shard, Seqno::ZERO, "data".into());
        state.log.record(Lsn::new(80), None).commit(vec![step]).unwrap();
        assert_awaited([Some(point); 3]);
        state.positions.applied.advance(point);
        assert_awaited([None; 3]);
    }
}

//! Serves consecutive head requests behind one freshness check, from the input buffer straight into the output.
//!
//! A run only takes requests that succeed from memory. It ends before any other, which then takes the general path (C1).

use std::cell::RefCell;
use std::num::NonZero;
use std::time::Instant;

use headwater_protocol::frame::Outgoing;
use headwater_protocol::request::PeekedRead;
use headwater_protocol::response::encode_head;
use headwater_protocol::{Consistency, Lsn, Served};
use headwater_shard_log::{Bounds, Query, Scope, ShardLog};

use crate::Gate;

/// The most requests in one run. Serving them takes much less than a time slice (C3).
const HEADS_MAX: usize = 128;

/// Head requests with one arrival time and consistency level. Executing it queues their responses, so a role must
/// check all its conditions first.
pub struct HeadRun<'a> {
    /// When the last of them had arrived (R1).
    pub arrival: Instant,
    /// As in [`Origin`](crate::Origin).
    pub fetch: Option<NonZero<u64>>,
    /// Their consistency level.
    pub consistency: Consistency,
    gate: &'a Gate,
    progress: RefCell<Progress<'a>>,
}

struct Progress<'a> {
    unread: &'a [u8],
    out: &'a mut Outgoing,
    /// The bytes that further responses may take.
    room: usize,
    served: usize,
}

impl Query for HeadRun<'_> {
    type Output = u64;

    fn scope(&self) -> Scope<'_> {
        Scope::All
    }

    fn execute(&self, log: &ShardLog, position: Lsn, path: Served) -> (u64, Option<Bounds>) {
        let Progress { unread, out, room, served } = &mut *self.progress.borrow_mut();
        while *served < HEADS_MAX
            && !log.is_busy()
            && let Some(read) = PeekedRead::of(unread).filter(|read| read.consistency == self.consistency)
            && let Some(shard) = read.head().filter(|shard| self.gate.may_read(shard.as_bytes()))
        {
            let mut respond = |head: Option<(Bounds, &bytes::Bytes)>| {
                *room = room.checked_sub(64 + head.map_or(0, |(_, data)| data.len()))?;
                let reflects = log.reflects(head.map(|(bounds, _)| bounds), position, path);
                encode_head(read.id, head.map(|(bounds, data)| (bounds.head, data)), reflects, out);
                Some(())
            };
            let found = log.read(shard, |shard| {
                log.note_read(shard, position);
                respond(Some((shard.bounds(), shard.resident_head()?)))
            });
            if found.unwrap_or_else(|| respond(None)).is_none() {
                break;
            }
            (*unread, *served) = (&unread[read.frame.len()..], *served + 1);
        }
        (*served as u64, None)
    }

    fn reads(served: &u64) -> u64 {
        *served
    }
}

impl<'a> HeadRun<'a> {
    /// A run from the start of `requests`, whose responses may take `room` bytes of `out`.
    #[inline]
    pub(crate) fn new(
        requests: &'a [u8],
        arrival: Instant,
        consistency: Consistency,
        gate: &'a Gate,
        (out, room): (&'a mut Outgoing, usize),
    ) -> HeadRun<'a> {
        let progress = RefCell::new(Progress { unread: requests, out, room, served: 0 });
        HeadRun { arrival, fetch: None, consistency, gate, progress }
    }

    /// The number of requests that were served, and the bytes that are left.
    #[inline]
    pub(crate) fn finish(self) -> (usize, usize) {
        let Progress { unread, served, .. } = self.progress.into_inner();
        (served, unread.len())
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use headwater_protocol::ShardName;
    use headwater_protocol::request::{Request, RequestFrame};
    use headwater_security::Principal;

    use super::*;
    use crate::memory::Account;

    #[test]
    fn a_run_ends_before_a_forbidden_shard_another_level_or_the_end_of_its_memory() {
        use Consistency::{Eventual, Strong};
        let principal = Principal { prefixes: vec!["a".into()], ..Principal::unrestricted() };
        let gate = Gate::new(Some(principal.into()), Account::unbounded());
        for (second, room, served) in [
            (("a", Eventual), 999, 3),
            (("b", Eventual), 999, 1),
            (("a", Strong), 999, 1),
            (("a", Eventual), 130, 2),
        ] {
            let (mut bytes, mut out) = (BytesMut::new(), Outgoing::default());
            for (shard, consistency) in [("a", Eventual), second, ("a", Eventual)] {
                let request = Request::Head { shard: ShardName::new(shard).unwrap(), consistency };
                RequestFrame { id: 0, deadline_ms: 0, request }.encode(&mut bytes);
            }
            let run = HeadRun::new(&bytes, Instant::now(), Eventual, &gate, (&mut out, room));
            assert_eq!(run.execute(&ShardLog::new(), Lsn::ZERO, Served::Local).0, served, "{second:?}");
        }
    }
}

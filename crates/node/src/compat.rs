//! Superseded public items. The product does not call them.
#![allow(deprecated)]

pub(crate) mod calls;
pub(crate) mod config;
mod host;
mod lookups;
mod messages;
pub(crate) mod planned;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::FutureExt;
use futures_util::stream::{BoxStream, StreamExt};
use headwater_protocol::limits::{HEADS_MAX, SCAN_BYTES_MAX, SCAN_ENTRIES_MAX, SHARDS_NAMES_MAX};
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, Error, Lsn, Seqno, Served, ShardName, v2};
use headwater_security::Principal;
use headwater_shard_log::{AsyncLog, Bounds, Query as _, ShardLog};

use crate::memory::{Account, BufferCharge, Memory};
use crate::native::codec::{self, Message};
use crate::request::gate::permissions::Permissions;
use crate::request::read::{loading, too_many_heads};
use crate::{
    Admitted, Current, Handled, Lookup, Operation, Origin, Read, Reply, stream_changes, stream_entries,
};
pub use calls::{Answer, AnswerV2, Call, Next, unsupported};
use messages::{first_version, reply};

// The released type has these traits. Only the variant for views, which is newer, lacks them.
impl std::panic::UnwindSafe for Operation {}
impl std::panic::RefUnwindSafe for Operation {}

#[deprecated(note = "use `unblock`")]
#[doc(hidden)]
pub async fn offload<T>(work: impl FnOnce() -> T) -> T {
    crate::unblock(work).await
}

impl Account {
    #[deprecated(note = "use `until_shed`")]
    #[doc(hidden)]
    pub async fn evicted(&self, has_unread: bool) -> Error {
        self.until_shed(has_unread).await
    }
}

impl Memory {
    /// A charge of zero bytes, on an account of its own.
    #[deprecated(note = "the node uses `Memory::account`")]
    pub fn buffer_charge(&self) -> BufferCharge {
        self.reserved_account().charge()
    }
}

impl Operation {
    /// Narrows a listing, prefix watch or feed to the user's prefixes, then checks that the user's role suffices and
    /// that every name and prefix is accessible.
    #[deprecated(note = "the node uses `Gate::admit`")]
    pub fn authorize(&mut self, user: &Principal) -> Result<(), Error> {
        Permissions { user, is_sql: false }.authorize(self)
    }
}

impl Current {
    /// Like [`Current::serve`], for a request that the caller has authorized.
    #[deprecated(note = "the node uses `Current::serve`")]
    pub async fn call(&self, operation: Operation, origin: Origin<'_>) -> Reply {
        self.serve(Admitted::unchecked(operation), origin).await
    }

    /// Like [`Current::call`], for the node's own request that arrives now.
    #[deprecated(note = "the node uses `Current::call_internal`")]
    pub async fn call_now(&self, operation: Operation, timeout: Duration) -> Reply {
        let now = Instant::now();
        self.call(operation, Origin::new(now, now + timeout, &Account::unbounded())).await
    }

    /// Like [`Current::open`], for a request that the caller has authorized.
    #[deprecated(note = "the node uses `Current::open`")]
    pub fn stream(&self, operation: Operation, origin: Origin<'_>) -> BoxStream<'static, Reply> {
        self.open(Admitted::unchecked(operation), origin)
    }

    /// Like [`Current::log`].
    #[deprecated(note = "the node uses `Current::log`")]
    pub fn shard_log(&self) -> Option<Arc<ShardLog>> {
        self.with_log(Arc::clone)
    }

    /// Executes and counts a request of protocol version 1.
    #[deprecated(note = "the node uses `Current::serve`")]
    pub async fn ask(&self, Call { request, arrival, deadline }: Call) -> Response {
        first_version(reply(self.ask_v2(request.into(), arrival, deadline).await))
    }

    /// Like [`Current::ask`], for a request of any protocol version.
    #[deprecated(note = "the node uses `Current::serve`")]
    pub async fn ask_v2(&self, request: v2::Request, arrival: Instant, deadline: Instant) -> v2::Response {
        codec::response(match codec::message(request) {
            Message::Operation(operation) => {
                self.call(operation, Origin::new(arrival, deadline, &Account::unbounded())).await
            }
            Message::Unwatch(_)
            | Message::View(_)
            | Message::Sync(..)
            | Message::Forwarded(_)
            | Message::Unsupported => Handled::unsupported().reply().await,
        })
    }

    /// Like [`Current::ask`], for a request that arrives now and times out after `timeout`.
    #[deprecated(note = "the node uses `Current::call_internal`")]
    pub async fn ask_now(&self, request: Request, timeout: Duration) -> Response {
        let arrival = Instant::now();
        self.ask(Call { request, arrival, deadline: arrival + timeout }).await
    }
}

/// A read request, with its limits clamped to the protocol's.
#[deprecated(note = "the node uses `Lookup`")]
#[derive(Clone, Debug)]
pub enum Query {
    /// The head of a shard.
    Head(ShardName),
    /// A scan: the shard, the first seqno, and the maximum numbers of entries and bytes.
    Scan(ShardName, Seqno, u32, u32),
    /// A listing: the prefix, the name to continue after, and the maximum number of names.
    Shards(String, String, u32),
}

impl Query {
    /// Splits a read into its query and consistency level. Returns any other request as the error.
    pub fn of(request: Request) -> Result<(Query, Consistency), Request> {
        Ok(match request {
            Request::Head { shard, consistency } => (Query::Head(shard), consistency),
            Request::Scan { shard, from, limit, bytes_max, consistency } => {
                let (limit, bytes_max) = (limit.min(SCAN_ENTRIES_MAX), bytes_max.min(SCAN_BYTES_MAX));
                (Query::Scan(shard, from, limit, bytes_max), consistency)
            }
            Request::Shards { prefix, after, limit, consistency } => {
                (Query::Shards(prefix, after, limit.min(SHARDS_NAMES_MAX)), consistency)
            }
            other => return Err(other),
        })
    }

    /// A read of nothing that is served only from a state that is current for every shard: an empty listing.
    pub fn barrier() -> Query {
        Query::Shards(String::new(), String::new(), 0)
    }

    /// Whether this is a [`Query::barrier`].
    pub fn is_barrier(&self) -> bool {
        matches!(self, Query::Shards(_, _, 0))
    }

    /// The shard that is read; `None` for a listing.
    pub fn shard(&self) -> Option<&ShardName> {
        match self {
            Query::Head(shard) | Query::Scan(shard, ..) => Some(shard),
            Query::Shards(..) => None,
        }
    }

    /// Like [`Lookup::execute`].
    pub fn answer(&self, log: &ShardLog, position: Lsn, served: Served) -> (Response, Option<Bounds>) {
        let lookup = match self.clone() {
            Query::Head(shard) => Lookup::Head(shard),
            Query::Scan(shard, from, limit, bytes_max) => {
                Lookup::Scan { shard, from, limit, bytes_max, with_meta: false }
            }
            Query::Shards(prefix, after, limit) => Lookup::Names { prefix, after, limit },
        };
        let (reply, bounds) = lookup.execute(log, position, served);
        (first_version(reply), bounds)
    }
}

/// A read that is new in protocol version 2.
#[deprecated(note = "the node uses `Read`")]
#[derive(Debug)]
pub struct SnapshotQuery(Read);

impl SnapshotQuery {
    /// Splits a read into its query and consistency level. Returns any other request as the error.
    pub fn of(request: v2::Request) -> Result<(SnapshotQuery, Consistency), v2::Request> {
        if !matches!(request, v2::Request::Heads { .. } | v2::Request::Tail { .. } | v2::Request::List { .. })
        {
            return Err(request);
        }
        let Message::Operation(Operation::Read(read, consistency)) = codec::message(request) else {
            unreachable!("these requests are reads")
        };
        Ok((SnapshotQuery(read), consistency))
    }

    /// Executes the query on `log`, once `serve` has served the barrier that it is given.
    pub fn answer(self, log: &Arc<ShardLog>, serve: impl FnOnce(Query) -> Answer) -> AnswerV2 {
        if matches!(&self.0, Read::Heads { shards, .. } if shards.len() > HEADS_MAX) {
            return AnswerV2::Now(too_many_heads().into());
        }
        let (log, loads) = (AsyncLog::from(log.clone()), log.loads());
        // Callers rely on an immediate answer after an immediate barrier, so this neither yields nor calls `unblock`.
        let read = move |listing: Reply| {
            let Some(barrier) = listing.reflects() else { return listing };
            let reply = self.0.read_at_once(log.blocking_view(), barrier).unwrap_or_else(|_| {
                Error::history_unreadable(barrier.lsn, "evicted heads need `Read::serve`").into()
            });
            if log.loads() == loads { reply } else { loading(barrier.lsn).into() }
        };
        AnswerV2::of(match serve(Query::barrier()).handled(true) {
            Handled::Now(listing) => Handled::Now(read(listing)),
            later => Handled::Later(later.reply().map(read).boxed()),
        })
    }
}

/// Like [`stream_entries`].
#[deprecated(note = "the node uses `stream_entries`")]
pub fn watch(log: Arc<ShardLog>, shard: ShardName, from: Seqno) -> BoxStream<'static, Response> {
    stream_entries(log, shard, from, false, &Account::unbounded()).map(first_version).boxed()
}

/// Like [`stream_changes`].
#[deprecated(note = "the node uses `stream_changes`")]
pub fn watch_prefix(
    log: Arc<ShardLog>,
    prefix: String,
    position: impl Fn() -> Option<Lsn> + Send + 'static,
) -> BoxStream<'static, v2::Response> {
    stream_changes(log, prefix.into(), false, position, &Account::unbounded()).map(codec::response).boxed()
}

impl crate::Counters {
    #[deprecated(note = "use `count_reads`")]
    #[doc(hidden)]
    pub fn served(&self, served: headwater_protocol::Served) -> u64 {
        // Concurrent calls return distinct counts.
        static CALLS: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _call = CALLS.lock();
        self.count_reads(served, 1);
        self.reads_served(served) - 1
    }
}

#[deprecated(note = "use `Endpoint`")]
#[doc(hidden)]
pub type Door = crate::Endpoint;

#[deprecated(note = "use `Endpoints`")]
#[doc(hidden)]
pub type Doors = crate::Endpoints;

#[deprecated(note = "use `ConnectionPermit`")]
#[doc(hidden)]
pub type Place = crate::ConnectionPermit;

#[deprecated(note = "use `ConnectionPermits`")]
#[doc(hidden)]
pub type Places = crate::ConnectionPermits;

impl Current {
    /// Makes later roles report the result of `probe` as their etcd error.
    #[deprecated(note = "the node programs report their etcd errors by themselves")]
    pub fn set_etcd_probe(&self, probe: impl Fn() -> Option<String> + Send + Sync + 'static) {
        crate::internal::set_failover_probe(self, move |health| health.etcd_error = probe());
    }
}

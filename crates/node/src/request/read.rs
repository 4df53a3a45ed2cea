//! Executes reads on a role's state.
//!
//! A role serves only [`Lookup`]s, which are short and read one instant. Any other read first passes a barrier at
//! its consistency level, and then reads the state, which is at least as new.

mod cold;
mod entries;
mod heads;

use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use headwater_protocol::limits::{HEADS_MAX, SCAN_BYTES_MAX, SCAN_ENTRIES_MAX, SHARDS_NAMES_MAX};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Consistency, Error, Lsn, PackedMeta, ShardInfo};
use headwater_shard_log::query::{HeadsQuery, ListQuery, NamesQuery, Range, RangeQuery, Start, page};
use headwater_shard_log::{AsyncLog, LogView, Query, Whole};

use crate::memory::Account;
use crate::pace::unblock_detached;
use crate::reserved::policies::Policies;
use crate::{Found, Handled, Lookup, Origin, Prefix, Read, Reply, next_slice, pace};
pub(crate) use cold::read_cold;
pub use cold::read_pinned;
use entries::SlicedRead;
use heads::PlannedHeads;

/// A read of more shards takes longer than a slice, so it first yields to the thread's other tasks.
pub(crate) const SHORT_SHARDS: u32 = 256;
/// A read of more shards runs in `unblock`.
const INLINE_SHARDS_MAX: u32 = 1024;

/// What reads need of a role: it decides when its state is current for a lookup.
pub trait ReadSource: Send + Sync + 'static {
    /// The role's state.
    fn log(&self) -> &AsyncLog;

    /// Serves or refuses a lookup, unless it has to wait.
    fn serve_now(
        &self,
        view: LogView<'_, &Lookup>,
        consistency: Consistency,
        origin: Origin<'_>,
    ) -> Option<Found>;

    /// Serves or refuses a lookup. Only a long commit can delay that beyond `deadline`.
    fn serve_later(
        self: Arc<Self>,
        query: Lookup,
        consistency: Consistency,
        arrival: Instant,
        deadline: Instant,
    ) -> impl Future<Output = Found> + Send + 'static;
}

/// How far a lookup has come without waiting.
pub(crate) enum LookupProgress<W> {
    Found(Found),
    /// The result's future is large, so this has it boxed, or has a function that creates it.
    Wait(W),
}

/// Waits until the role's state is current for all shards. The reply is that to a read of no heads.
pub fn barrier(source: &Arc<impl ReadSource>, consistency: Consistency, origin: Origin<'_>) -> Handled {
    let found =
        source.clone().serve_later(Lookup::Barrier(None), consistency, origin.arrival, origin.deadline);
    complete(|| found, source.log(), origin)
}

impl Read {
    /// Executes the read on a role.
    #[inline]
    pub fn serve(
        self,
        source: &Arc<impl ReadSource>,
        consistency: Consistency,
        origin: Origin<'_>,
    ) -> Handled {
        let log = source.log();
        let Origin { arrival, deadline, .. } = origin;
        let attempt = |lookup: Lookup| {
            if let Some(view) = log.try_view(&lookup)
                && let Some(found) = source.serve_now(view, consistency, origin)
            {
                return LookupProgress::Found(found);
            }
            let source = source.clone();
            LookupProgress::Wait(move || source.serve_later(lookup, consistency, arrival, deadline))
        };
        let lookup = match self {
            Read::Head { shard, with_meta: false } => Lookup::Head(shard),
            Read::Head { shard, with_meta: true } => Lookup::HeadWithMeta(shard),
            Read::Scan { shard, from, limit, bytes_max, with_meta }
                if entries::is_short(log, &shard, from, limit) =>
            {
                let (limit, bytes_max) = (limit.min(SCAN_ENTRIES_MAX), bytes_max.min(SCAN_BYTES_MAX));
                Lookup::Scan { shard, from, limit, bytes_max, with_meta }
            }
            Read::Names { prefix, after, limit }
                if prefix.parts().len() == 1
                    && log
                        .try_view(Whole)
                        .is_some_and(|view| count_roughly(view, &prefix, &after, limit) <= SHORT_SHARDS) =>
            {
                Lookup::Names { prefix: prefix.parts()[0].clone(), after, limit: limit.min(SHARDS_NAMES_MAX) }
            }
            Read::Heads { shards, .. } | Read::HeadsWithMeta { shards, .. } if shards.len() > HEADS_MAX => {
                return too_many_heads().into();
            }
            read => {
                return read.behind_barrier(log, origin, |barrier| match attempt(barrier) {
                    LookupProgress::Found(found) => LookupProgress::Found(found),
                    LookupProgress::Wait(wait) => LookupProgress::Wait(wait().boxed()),
                });
            }
        };
        match attempt(lookup) {
            LookupProgress::Found(Found::Reply(reply)) => Handled::Now(reply),
            LookupProgress::Found(unfinished) => complete(|| std::future::ready(unfinished), log, origin),
            LookupProgress::Wait(wait) => complete(wait, log, origin),
        }
    }

    #[inline(never)]
    fn behind_barrier(
        self,
        log: &AsyncLog,
        Origin { account, deadline, .. }: Origin<'_>,
        attempt: impl FnOnce(Lookup) -> LookupProgress<BoxFuture<'static, Found>>,
    ) -> Handled {
        // R7: while a checkpoint loads, shards are at different LSNs. Only reads of one shard and name listings tolerate
        // that, and only in a log without atomic commits. Other reads fail if `loads` changes before they finish.
        let (barrier, needs_one_lsn) = match &self {
            Read::Scan { shard, .. } | Read::Tail { shard, .. } => {
                (Lookup::Barrier(Some(shard.clone())), false)
            }
            Read::Names { .. } => (Lookup::NamesBarrier, false),
            _ => (Lookup::Barrier(None), true),
        };
        let loads = log.loads();
        let (passed, log, account) = (attempt(barrier), log.clone(), account.clone());
        let has_passed = matches!(passed, LookupProgress::Found(_));
        let mut reply = async move {
            let found = match passed {
                LookupProgress::Found(found) => found,
                LookupProgress::Wait(waiting) => waiting.await,
            };
            let barrier = match found {
                Found::Passed(barrier) => barrier,
                Found::Reply(failed) => return failed,
                Found::Planned(_) => unreachable!("a barrier reads no entries"),
            };
            if !has_passed {
                // Thousands of a connection's reads can pass their barriers at once, so let other sessions run.
                pace().await;
            }
            let reply = self.read(&log, barrier, &account, deadline).await.unwrap_or_else(Reply::Error);
            let is_valid = loads == log.loads() || !(needs_one_lsn || log.features().has_commits);
            if is_valid { reply } else { loading(barrier.lsn).into() }
        }
        .boxed();
        has_passed
            .then(|| (&mut reply).now_or_never())
            .flatten()
            .map_or_else(|| Handled::Later(reply), Handled::Now)
    }

    /// `log` must contain every record up to `barrier`.
    async fn read(
        self,
        log: &AsyncLog,
        barrier: Reflects,
        account: &Account,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let shards = match self {
            Read::Scan { ref shard, limit, bytes_max, with_meta, .. }
            | Read::Tail { ref shard, limit, bytes_max, with_meta } => {
                let start = if let Read::Scan { from, .. } = self { Start::From(from) } else { Start::Head };
                let range = Range::new(start, limit, bytes_max, with_meta);
                return SlicedRead { log, account, shard, range }.read(barrier, deadline).await;
            }
            Read::Heads { ref shards, .. } | Read::HeadsWithMeta { ref shards, .. } => shards.len() as u32,
            Read::Names { ref prefix, ref after, limit }
            | Read::List { ref prefix, ref after, limit, .. } => {
                count_roughly(log.view(Whole).await, prefix, after, limit.min(SHARDS_NAMES_MAX))
            }
            // Decoding the maximum number of policies takes about as long as reading this many shards.
            Read::Policies { .. } => INLINE_SHARDS_MAX,
            Read::Head { .. } => 1,
        };
        let found = if shards <= INLINE_SHARDS_MAX {
            if shards > SHORT_SHARDS {
                next_slice().await;
            }
            let view = log.view(Whole).await;
            self.read_at_once(view, barrier)
        } else {
            let (_exclusive, mut charge, log) = (account.exclusive().await, account.charge(), log.clone());
            let meta_bytes = if matches!(self, Read::HeadsWithMeta { .. }) { PackedMeta::BYTES } else { 0 };
            charge.raise_to(u64::from(shards) * (size_of::<Option<ShardInfo>>() + meta_bytes) as u64)?;
            unblock_detached(move || self.read_at_once(log.blocking_view(), barrier))
                .await
                .ok_or(Error::Stopping)?
        };
        match found {
            Ok(reply) => Ok(reply),
            Err(heads) => Box::pin(heads.read(log, account, deadline)).await,
        }
    }

    /// Reads without yielding. The log must contain every record up to `barrier`.
    pub(crate) fn read_at_once(
        self,
        view: LogView<'_, Whole>,
        barrier: Reflects,
    ) -> Result<Reply, PlannedHeads> {
        let Reflects { lsn, served } = barrier;
        Ok(match self {
            Read::Names { prefix, after, limit } => {
                let query = NamesQuery::new(prefix.parts(), &after, limit);
                let (names, more, reflects) = query.execute(&view, lsn, served).0;
                Reply::Names { names, more, reflects }
            }
            Read::Heads { ref shards, with_data } | Read::HeadsWithMeta { ref shards, with_data } => {
                let with_meta = matches!(self, Read::HeadsWithMeta { .. });
                let query = HeadsQuery::new(shards, with_data, with_meta);
                match query.execute(&view, lsn, served).0 {
                    Ok((shards, metas, reflects)) if query.lacks_data(&shards) => {
                        return Err(PlannedHeads { shards, metas, with_meta, reflects });
                    }
                    Ok((shards, metas, reflects)) => Reply::Heads { shards, reflects }.with_meta(metas),
                    Err(error) => error.into(),
                }
            }
            Read::List { prefix, after, limit, with_deleted } => {
                let query = ListQuery::new(NamesQuery::new(prefix.parts(), &after, limit), with_deleted);
                let (shards, more, reflects) = query.execute(&view, lsn, served).0;
                Reply::List { shards, more, reflects }
            }
            // It returns only resident entries.
            Read::Tail { shard, limit, bytes_max, with_meta } => {
                let query = RangeQuery::new(&shard, Range::new(Start::Head, limit, bytes_max, with_meta));
                Reply::scanned(query.execute(&view, lsn, served).0.unwrap_or_else(|tail| tail.finish()))
            }
            Read::Policies { prefix } => {
                Policies::load(&view).map_or_else(Reply::Error, |(policies, lsn)| {
                    let policies = policies.all().iter().filter(|policy| prefix.overlaps(&policy.prefix));
                    let reflects = Reflects { lsn: barrier.lsn.max(lsn), ..barrier };
                    Reply::Retention { policies: policies.cloned().collect(), reflects }
                })
            }
            Read::Head { .. } | Read::Scan { .. } => unreachable!("these are lookups"),
        })
    }
}

/// Waits for a lookup. If that finds entries evicted and returns only a plan, this reads them.
#[inline(never)]
fn complete<F: Future<Output = Found> + Send>(
    wait: impl FnOnce() -> F + Send + 'static,
    log: &AsyncLog,
    Origin { account, deadline, .. }: Origin<'_>,
) -> Handled {
    let (log, account) = (log.clone(), account.clone());
    Handled::Later(Box::pin(async move {
        let scan = match wait().await {
            Found::Reply(reply) => return reply,
            Found::Passed(reflects) => return Reply::Heads { shards: Vec::new(), reflects },
            Found::Planned(scan) => scan,
        };
        Box::pin(entries::read_planned(*scan, &log, &account, deadline)).await.unwrap_or_else(Reply::Error)
    }))
}

/// An upper bound on the size of a listing. It is close enough to choose where the listing runs.
fn count_roughly(view: LogView<'_, Whole>, prefix: &Prefix, after: &str, limit: u32) -> u32 {
    let names = |part: &str, limit| view.names(part, Some(after), limit);
    let is_enough = |count: &u32| limit > *count && !page(prefix.parts(), *count, names).1;
    [SHORT_SHARDS, INLINE_SHARDS_MAX].into_iter().find(is_enough).unwrap_or(limit)
}

pub(crate) fn too_many_heads() -> Error {
    Error::InvalidArgument(format!("a read of heads exceeds the limit of {HEADS_MAX} shards"))
}

/// The error of a read that needs one LSN, while a checkpoint leaves the shards at different ones (R7).
pub(crate) fn loading(applied: Lsn) -> Error {
    Error::ReplicaBehind { applied, why: "it is catching up from a checkpoint".into() }
}

//! Access to the part of the state that no long commit is changing (C3).

use std::marker::PhantomData;
use std::ops::Deref;

use headwater_protocol::{Lsn, Served, ShardName};

use crate::{Bounds, Query, Shard, ShardLog};

/// What a [`LogView`] can read: one shard, what a query reads, or the [`Whole`] state.
pub trait ViewScope: Copy {
    /// Its only shard, if it has one.
    fn only_shard(&self) -> Option<&ShardName>;
}

/// All shards, their names and the tombstones.
#[derive(Clone, Copy)]
pub struct Whole;

impl ViewScope for Whole {
    #[inline]
    fn only_shard(&self) -> Option<&ShardName> {
        None
    }
}

impl ViewScope for &ShardName {
    #[inline]
    fn only_shard(&self) -> Option<&ShardName> {
        Some(self)
    }
}

impl<Q: Query> ViewScope for &Q {
    #[inline]
    fn only_shard(&self) -> Option<&ShardName> {
        self.scope().shard()
    }
}

/// Shows that a reader has waited for any long commit that changes `S`. It holds no lock, and is no snapshot.
///
/// Another commit can begin while a task is suspended. A view is therefore not `Send`, so no task can keep one across
/// an `await`:
///
/// ```compile_fail
/// # use headwater_shard_log::{AsyncLog, Whole};
/// fn count(log: AsyncLog) -> impl Future<Output = usize> + Send {
///     async move {
///         let view = log.view(Whole).await;
///         std::future::ready(()).await;
///         view.len()
///     }
/// }
/// ```
#[derive(Clone, Copy)]
#[must_use]
pub struct LogView<'a, S> {
    log: &'a ShardLog,
    scope: S,
    not_send: PhantomData<*const ()>,
}

impl ShardLog {
    /// Waits for a long commit that changes `scope`, without blocking the thread. Cancel-safe.
    #[inline]
    pub async fn view<S: ViewScope>(&self, scope: S) -> LogView<'_, S> {
        if self.blocks(scope.only_shard()) {
            // Boxed, because every waiting read would carry the space.
            Box::pin(self.idle()).await;
        }
        self.blocking_view(scope)
    }

    /// Like [`ShardLog::view`], unless that would wait.
    #[inline]
    pub fn try_view<S: ViewScope>(&self, scope: S) -> Option<LogView<'_, S>> {
        (!(self.is_busy() && self.blocks(scope.only_shard()))).then(|| self.blocking_view(scope))
    }

    /// A view whose reads may block. It is for a thread that runs no other tasks.
    #[inline]
    pub fn blocking_view<S: ViewScope>(&self, scope: S) -> LogView<'_, S> {
        LogView { log: self, scope, not_send: PhantomData }
    }
}

impl<S: ViewScope> LogView<'_, S> {
    /// The bounds of the scope's only shard. `None` if it has no such shard, or if that has no entries.
    #[inline]
    pub fn shard_bounds(self) -> Option<Bounds> {
        self.log.bounds(self.scope.only_shard()?.as_str())
    }
}

impl LogView<'_, &ShardName> {
    /// See [`ShardLog::read`].
    #[inline]
    pub fn read<R>(self, read: impl FnOnce(&Shard) -> R) -> Option<R> {
        self.log.read(self.scope.as_str(), read)
    }
}

impl<'q, Q: Query> LogView<'_, &'q Q> {
    /// The query.
    #[inline]
    pub fn query(self) -> &'q Q {
        self.scope
    }

    /// See [`Query::execute`].
    #[inline(always)]
    pub fn execute(self, position: Lsn, served: Served) -> (Q::Output, Option<Bounds>) {
        self.scope.execute(self.log, position, served)
    }
}

impl Deref for LogView<'_, Whole> {
    type Target = ShardLog;

    #[inline]
    fn deref(&self) -> &ShardLog {
        self.log
    }
}

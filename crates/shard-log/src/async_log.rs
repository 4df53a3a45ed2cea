//! The state as async code holds it.

use std::io;
use std::ops::Deref;
use std::sync::{Arc, Weak};

use headwater_protocol::feed::Cursor;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Entry, Lsn, PackedMeta, Served, ShardName};

use crate::feed::{Effort, Meter, Reader, Sorted, WalSource};
use crate::view::LogView;
use crate::{
    Bounds, ColdStore, Expired, LogFormat, Pin, PrefixWatch, Shard, ShardLog, ViewScope, Watch, Whole,
};

/// A [`ShardLog`] without the methods that block during a long commit. Shards and names are readable only through a
/// [`LogView`], so a task cannot forget to wait (C3).
#[derive(Clone)]
pub struct AsyncLog(pub(crate) Arc<ShardLog>);

impl From<Arc<ShardLog>> for AsyncLog {
    fn from(log: Arc<ShardLog>) -> AsyncLog {
        AsyncLog(log)
    }
}

impl AsyncLog {
    /// See [`ShardLog::view`].
    #[inline]
    pub fn view<S: ViewScope>(&self, scope: S) -> impl Future<Output = LogView<'_, S>> {
        self.0.view(scope)
    }

    /// See [`ShardLog::try_view`].
    #[inline]
    pub fn try_view<S: ViewScope>(&self, scope: S) -> Option<LogView<'_, S>> {
        self.0.try_view(scope)
    }

    /// See [`ShardLog::blocking_view`].
    #[inline]
    pub fn blocking_view(&self) -> LogView<'_, Whole> {
        self.0.blocking_view(Whole)
    }

    /// See [`ShardLog::loads`].
    #[inline]
    pub fn loads(&self) -> u64 {
        self.0.loads()
    }

    /// See [`ShardLog::features`].
    #[inline]
    pub fn features(&self) -> LogFormat {
        self.0.features()
    }

    /// See [`ShardLog::format`].
    #[inline]
    pub fn format(&self) -> u32 {
        self.0.format()
    }

    /// See [`ShardLog::erasure`].
    #[inline]
    pub fn erasure(&self) -> Lsn {
        self.0.erasure()
    }

    /// See [`ShardLog::expired`].
    #[inline]
    pub fn expired(&self, prefix: &str) -> Expired {
        self.0.expired(prefix)
    }

    /// See [`ShardLog::shard_count`].
    #[inline]
    pub fn shard_count(&self) -> u64 {
        self.0.shard_count()
    }

    /// See [`ShardLog::has_evicted`].
    #[inline]
    pub fn has_evicted(&self) -> bool {
        self.0.has_evicted()
    }

    /// See [`ShardLog::idle_shards`].
    #[inline]
    pub fn idle_shards(&self) -> u64 {
        self.0.idle_shards()
    }

    /// See [`ShardLog::store`].
    #[inline]
    pub fn store(&self) -> Option<&Arc<dyn ColdStore>> {
        self.0.store()
    }

    /// See [`ShardLog::reflects`].
    #[inline]
    pub fn reflects(&self, bounds: Option<Bounds>, position: Lsn, served: Served) -> Reflects {
        self.0.reflects(bounds, position, served)
    }

    /// See [`ShardLog::note_read`].
    #[inline]
    pub fn note_read(&self, shard: &Shard, position: Lsn) {
        self.0.note_read(shard, position);
    }

    /// See [`ShardLog::restore_head`].
    pub fn restore_head(&self, name: &ShardName, head: &Entry, meta: PackedMeta) {
        self.0.restore_head(name, head, meta);
    }

    /// See [`ShardLog::watch`].
    #[inline]
    pub fn watch(&self, shard: &ShardName) -> Watch {
        self.0.watch(shard)
    }

    /// See [`ShardLog::prefix_watches`].
    #[inline]
    pub fn prefix_watches(&self) -> usize {
        self.0.prefix_watches()
    }

    /// See [`ShardLog::watch_prefix_within`].
    #[inline]
    pub fn watch_prefix_within(
        &self,
        prefix: &str,
        reserve: impl FnMut(u64) -> bool + Send + 'static,
    ) -> PrefixWatch {
        self.0.watch_prefix_within(prefix, reserve)
    }

    /// See [`ShardLog::pin`].
    pub async fn pin(
        &self,
        covers: impl Fn(&str) -> bool + Send + Sync + 'static,
        reserve: impl FnMut(usize) -> bool + Send + 'static,
    ) -> Pin {
        let _view = self.view(Whole).await;
        self.0.pin(covers, reserve)
    }

    /// See [`Reader::new`].
    pub fn feed_reader(
        &self,
        prefixes: Vec<String>,
        watches: Vec<PrefixWatch>,
        cursor: Cursor,
        wal: Option<Arc<dyn WalSource>>,
    ) -> FeedReader {
        FeedReader(Reader::new(self.0.clone(), prefixes, watches, cursor).with_wal(wal))
    }

    /// A handle that does not keep the state in memory.
    pub fn downgrade(&self) -> WeakLog {
        WeakLog(Arc::downgrade(&self.0))
    }

    /// Waits until a shard is deleted or a tombstone expires after `lsn`. Returns the LSN of the latest such record.
    pub async fn deletion_after(&self, lsn: Lsn) -> Lsn {
        loop {
            let deletion = self.0.deletions.notified();
            match self.0.deleted() {
                deleted if deleted > lsn => return deleted,
                _ => deletion.await,
            }
        }
    }
}

/// Identifies an [`AsyncLog`].
#[derive(Clone)]
pub struct WeakLog(Weak<ShardLog>);

impl WeakLog {
    /// The log, if it still exists.
    pub fn upgrade(&self) -> Option<AsyncLog> {
        self.0.upgrade().map(AsyncLog)
    }
}

impl PartialEq for WeakLog {
    fn eq(&self, other: &WeakLog) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

/// A feed's [`Reader`] that reads only with a view.
pub struct FeedReader(Reader);

impl FeedReader {
    /// Reads the changes so far from the state, which can cause a gap.
    pub fn avoid_wal(&mut self, _: LogView<'_, Whole>) {
        self.0.avoid_wal();
    }

    /// See [`Reader::read`].
    pub fn read(
        &mut self,
        _: LogView<'_, Whole>,
        effort: Effort,
        memory_max: u64,
        meter: Meter<'_>,
    ) -> io::Result<Option<Sorted>> {
        self.0.read(effort, memory_max, meter)
    }
}

impl Deref for FeedReader {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.0
    }
}

//! How a session reads and writes the catalog, and the database that it uses.

use std::sync::{Arc, Weak};
use std::time::Instant;

use headwater_protocol::commit::{Commit, Condition, Operation};
use headwater_protocol::{Consistency, Error, Lsn, Seqno};
use tokio::sync::MutexGuard;
use tracing::debug;

use super::Node;
use crate::catalog::{self, Catalog, SHARED, SharedCatalog, Version, format};
use crate::error::SqlError;

/// The size of the old versions that are kept, so that a later export continues an earlier one without a gap.
const HISTORY_BYTES: u64 = 256 << 10;

pub(crate) struct CatalogCache {
    /// What the session read last. It is gone once the node has read a later version.
    newest: Weak<Version>,
    /// Its seqno.
    version: Option<Seqno>,
    /// The database name in the startup message.
    pub(crate) requested: String,
    /// Whether that names a created database. Once known, it never changes, so a session never moves between
    /// namespaces. A stale catalog cannot show that it does not.
    is_own: Option<bool>,
}

impl CatalogCache {
    pub(super) fn new(requested: String) -> CatalogCache {
        CatalogCache { newest: Weak::new(), version: None, requested, is_own: None }
    }

    /// The session's database in the catalog.
    pub(crate) fn database(&self) -> &str {
        if self.is_own == Some(true) { &self.requested } else { SHARED }
    }

    pub(crate) fn knows_database(&self) -> bool {
        self.is_own.is_some()
    }

    /// Holds while the cached catalog is the newest.
    pub(crate) fn condition(&self) -> Condition {
        Condition::Head { shard: catalog::SHARD.clone(), expected: self.version }
    }
}

impl Node {
    /// The cached catalog, unless this node has applied a later one.
    ///
    /// A node applies its log in order. So the result is also the catalog of every response that the session has had
    /// since it cached that version.
    pub(crate) fn applied_catalog(&self) -> Option<Arc<Version>> {
        let cached = self.catalog.newest.upgrade()?;
        let is_head = self.shared.current.try_view(&catalog::SHARD, |view| {
            view.read(|shard| cached.has_head(shard.bounds().head, shard.head_data()))
                .unwrap_or(cached.entry.is_none())
        });
        is_head?.then_some(cached)
    }

    /// Reads the catalog, and decodes it unless another session has.
    pub(crate) async fn load_catalog(&mut self, consistency: Consistency) -> Result<Arc<Catalog>, SqlError> {
        Ok(self.load_version(consistency, false).await?.0.catalog.clone())
    }

    /// Also returns the LSN of its commit, or 0 if that is unknown or not requested.
    pub(crate) async fn load_version(
        &mut self,
        consistency: Consistency,
        with_lsn: bool,
    ) -> Result<(Arc<Version>, Lsn), SqlError> {
        let mut is_repeated = false;
        let (version, meta) = loop {
            let (entry, meta) = self.head(&catalog::SHARD, with_lsn, consistency).await?;
            if let Some(version) = self.shared.catalog.get(entry.as_ref()) {
                break (version, meta);
            }
            // If the cache is ahead, either another session overtook this read, or a failover lost that version.
            match Box::pin(self.shared.catalog.load(entry, is_repeated)).await? {
                Some(version) => break (version, meta),
                None => is_repeated = true,
            }
        };
        let cache = &mut self.catalog;
        (cache.newest, cache.version) = (Arc::downgrade(&version), version.seqno());
        if cache.is_own.is_none() {
            let is_own = version.catalog.databases.contains_key(&cache.requested);
            cache.is_own = (is_own || self.is_rw || consistency == Consistency::Strong).then_some(is_own);
        }
        Ok((version, meta.unwrap_or_default().lsn()))
    }

    /// Waits until no other session of this node commits DDL.
    pub(crate) async fn lock_catalog<'a>(
        &self,
        shared: &'a SharedCatalog,
    ) -> Result<MutexGuard<'a, ()>, SqlError> {
        let lock = tokio::time::timeout_at(self.deadline(Instant::now()).into(), shared.committing.lock());
        let lock = self.wait(lock, false).await?;
        lock.or_else(|_| {
            self.check_interrupts()?;
            Err(Error::Overloaded("timed out waiting for other DDL; nothing was written".into()).into())
        })
    }

    /// The version on which a commit is built, and which [`CatalogCache::condition`] then requires.
    pub(crate) async fn catalog_for_commit(&mut self, has_ddl: bool) -> Result<Arc<Version>, SqlError> {
        match self.applied_catalog() {
            Some(version) if !has_ddl => Ok(version),
            // The RW's own state is current. An RO's may not be, and the commit then conflicts and is rebuilt.
            _ => Ok(self.load_version(Consistency::Eventual, false).await?.0),
        }
    }

    /// Adds the operations that replace `stored` with `catalog`, and remove old versions.
    pub(crate) async fn write_catalog(
        &self,
        stored: &Version,
        catalog: Arc<Catalog>,
        commit: &mut Commit,
    ) -> Result<(), SqlError> {
        let data = self.shared.catalog.propose(stored, catalog).await?;
        if data
            == stored
                .entry
                .as_ref()
                .map_or_else(|| format::encode(&Catalog::default()), |entry| entry.data.clone())
        {
            return Ok(());
        }
        let shard = &*catalog::SHARD;
        let kept = HISTORY_BYTES / (data.len() as u64 + 1);
        let cut = stored.seqno().and_then(Seqno::next).and_then(|next| next.get().checked_sub(kept));
        commit.operations.push(Operation::Append { shard: shard.clone(), data });
        if let Some(cut) = cut.and_then(|cut| Seqno::new(cut).ok()) {
            commit.operations.push(Operation::Truncate { shard: shard.clone(), cut });
        }
        Ok(())
    }

    /// Removes all old versions, because they may be what fills the memory quota.
    pub(crate) async fn truncate_catalog(&mut self) {
        // A failure does not affect the statement, and the next DDL retries the truncate.
        if let Some(cut) = self.catalog.version
            && let Err(error) = self.commit(Commit::new().truncate(&catalog::SHARD, cut)).await
        {
            debug!(error = error.message, "cannot truncate the SQL catalog");
        }
    }
}

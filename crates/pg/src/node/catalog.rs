//! The newest catalog that a session has read, and the database that it uses.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_protocol::commit::Condition;
use headwater_protocol::{Consistency, Entry, Seqno};

use super::Node;
use crate::catalog::{self, Catalog, SHARED, format};
use crate::error::SqlError;

/// How long a session on an RO trusts that `public.consensus` still exists, while it finds live shards there.
const TRUSTED: Duration = Duration::from_secs(1);

pub(crate) struct CatalogCache {
    /// `None` before the first read.
    pub(crate) newest: Option<Arc<Catalog>>,
    /// The entry that it was decoded from.
    entry: Option<Entry>,
    /// When the read began, and `Shared::catalog_changes` at that time.
    read: Option<(Instant, u64)>,
    /// The database name in the startup message.
    pub(crate) requested: String,
    /// Whether that names a created database. Once known, it never changes, so a session never moves between
    /// namespaces. A stale catalog cannot show that it does not.
    is_own: Option<bool>,
}

impl CatalogCache {
    pub(super) fn new(requested: String) -> CatalogCache {
        CatalogCache { newest: None, entry: None, read: None, requested, is_own: None }
    }

    /// The session's database in the catalog.
    pub(crate) fn database(&self) -> &str {
        if self.is_own == Some(true) { &self.requested } else { SHARED }
    }

    pub(crate) fn knows_database(&self) -> bool {
        self.is_own.is_some()
    }

    pub(crate) fn version(&self) -> Option<Seqno> {
        self.entry.as_ref().map(|entry| entry.seqno)
    }

    /// Holds while the cached catalog is the newest.
    pub(crate) fn condition(&self) -> Condition {
        Condition::Head { shard: catalog::SHARD.clone(), expected: self.version() }
    }
}

impl Node {
    /// Whether the cached catalog is current: certainly on the RW, where all DDL runs, and nearly on an RO.
    pub(crate) fn has_recent_catalog(&self) -> bool {
        self.catalog.read.is_some_and(|(at, changes)| {
            changes == self.catalog_changes() && (self.is_rw || at.elapsed() < TRUSTED)
        })
    }

    fn catalog_changes(&self) -> u64 {
        self.shared.catalog_changes.load(Ordering::Acquire)
    }

    pub(crate) fn count_catalog_change(&self) {
        self.shared.catalog_changes.fetch_add(1, Ordering::Release);
    }

    /// Reads the catalog, and decodes it if it has changed.
    pub(crate) async fn load_catalog(&mut self, consistency: Consistency) -> Result<Arc<Catalog>, SqlError> {
        let read = Some((Instant::now(), self.catalog_changes()));
        let entry = self.head(&catalog::SHARD, consistency).await?;
        let cache = &mut self.catalog;
        let catalog = match (&cache.newest, &entry) {
            (Some(catalog), _) if cache.entry == entry => catalog.clone(),
            (_, Some(entry)) => Arc::new(format::decode(&entry.data)?),
            (_, None) => Arc::default(),
        };
        (cache.newest, cache.entry, cache.read) = (Some(catalog.clone()), entry, read);
        if cache.is_own.is_none() {
            let is_own = catalog.databases.contains_key(&cache.requested);
            cache.is_own = (is_own || self.is_rw || consistency == Consistency::Strong).then_some(is_own);
        }
        Ok(catalog)
    }
}

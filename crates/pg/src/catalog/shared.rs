//! The decoded catalog, of which a node keeps one copy for all its sessions.

use std::sync::Arc;

use bytes::Bytes;
use headwater_node::memory::{BufferCharge, Memory};
use headwater_node::reserved::catalog::{OBJECT_BYTES, Unreadable, objects_max};
use headwater_node::unblock;
use headwater_protocol::{Entry, Seqno};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{Catalog, Digest, format};
use crate::cost::unblock_if;
use crate::error::SqlError;

/// Decoding or dropping a catalog with more JSON would delay other sessions.
const DECODED_BYTES_MAX: usize = 8 << 10;
/// So would encoding or hashing one with more objects.
const ENCODED_OBJECTS_MAX: u64 = 2_000;
/// A smaller catalog is not worth an account.
const UNCHARGED_BYTES: u64 = 64 << 10;

/// One committed state of the catalog.
pub(crate) struct Version {
    /// `None` if the catalog was never written.
    pub(crate) entry: Option<Entry>,
    pub(crate) catalog: Arc<Catalog>,
    digest: OnceCell<Arc<Digest>>,
    _charge: Option<BufferCharge>,
}

impl Version {
    pub(crate) fn seqno(&self) -> Option<Seqno> {
        self.entry.as_ref().map(|entry| entry.seqno)
    }

    pub(crate) async fn digest(&self) -> Arc<Digest> {
        let is_large = self.catalog.objects > ENCODED_OBJECTS_MAX;
        self.digest.get_or_init(|| unblock_if(is_large, || Arc::new(Digest::of(&self.catalog)))).await.clone()
    }

    /// Takes constant time: reads share the stored bytes, whose address cannot be reused while `self` has them.
    pub(crate) fn has_head(&self, seqno: Seqno, data: &Bytes) -> bool {
        self.entry.as_ref().is_some_and(|own| own.seqno == seqno && std::ptr::eq(&*own.data, &**data))
    }

    fn is(&self, entry: Option<&Entry>) -> bool {
        entry.map_or(self.entry.is_none(), |entry| self.has_head(entry.seqno, &entry.data))
    }
}

/// Invariant: sessions hold a [`Version`] only during a statement, so idle ones keep no old catalog in memory.
#[derive(Default)]
pub(crate) struct SharedCatalog {
    memory: Memory,
    newest: Mutex<Option<Arc<Version>>>,
    /// What this node encoded last. If that commits, it needs no decoding.
    proposed: Mutex<Option<(Bytes, Arc<Catalog>)>>,
    /// Held while `newest` is replaced, so that each version is decoded once.
    decoding: tokio::sync::Mutex<()>,
    /// Held during a commit with DDL. Otherwise concurrent ones would conflict, and all but one would encode again.
    pub(crate) committing: tokio::sync::Mutex<()>,
}

impl SharedCatalog {
    pub(crate) fn new(memory: Memory) -> SharedCatalog {
        SharedCatalog { memory, ..SharedCatalog::default() }
    }

    /// The version with this head, if it is the cached one.
    pub(crate) fn get(&self, entry: Option<&Entry>) -> Option<Arc<Version>> {
        self.newest.lock().as_ref().filter(|newest| newest.is(entry)).cloned()
    }

    /// Decodes and caches the version with this head. Returns `None` if a later seqno is cached, unless `forced`.
    pub(crate) async fn load(
        &self,
        entry: Option<Entry>,
        forced: bool,
    ) -> Result<Option<Arc<Version>>, SqlError> {
        let _decoding = self.decoding.lock().await;
        let previous = self.newest.lock().clone();
        match &previous {
            Some(previous) if previous.is(entry.as_ref()) => return Ok(Some(previous.clone())),
            Some(previous) if previous.seqno() > entry.as_ref().map(|entry| entry.seqno) && !forced => {
                return Ok(None);
            }
            _ => {}
        }
        let is_proposed =
            |(json, _): &mut (Bytes, _)| entry.as_ref().is_some_and(|entry| entry.data == *json);
        let proposed = self.proposed.lock().take_if(is_proposed);
        let bytes = |entry: &Option<Entry>| entry.as_ref().map_or(0, |entry| entry.data.len());
        let (old_bytes, new_bytes) = (previous.as_ref().map_or(0, |old| bytes(&old.entry)), bytes(&entry));
        // A proposed catalog shares its tables with the previous one, except for those that it has dropped.
        let work =
            if proposed.is_some() { old_bytes.saturating_sub(new_bytes) } else { old_bytes.max(new_bytes) };
        let replace = move || {
            // Two decoded copies of a large catalog may not fit.
            *self.newest.lock() = None;
            drop(previous);
            let catalog = match (proposed, &entry) {
                (Some((_, catalog)), _) => catalog,
                (None, Some(entry)) => {
                    // Like other stored data, it opens if the process can hold it.
                    Arc::new(format::decode(&entry.data, self.memory.beside_data() / OBJECT_BYTES)?)
                }
                (None, None) => Arc::default(),
            };
            let version =
                Arc::new(Version { _charge: self.charge(&catalog), entry, catalog, digest: OnceCell::new() });
            *self.newest.lock() = Some(version.clone());
            Ok(Some(version))
        };
        if work > DECODED_BYTES_MAX { unblock(replace).await } else { replace() }
    }

    /// Encodes a catalog that is about to be committed.
    pub(crate) async fn propose(&self, stored: &Version, catalog: Arc<Catalog>) -> Result<Bytes, SqlError> {
        let objects_max = objects_max(self.memory.plan());
        if catalog.objects > objects_max.max(stored.catalog.objects) {
            return Err(format::unreadable(Unreadable::TooLarge(objects_max)));
        }
        let is_large = catalog.objects > ENCODED_OBJECTS_MAX;
        let encode = || {
            let json = format::encode(&catalog);
            let _failed = self.proposed.lock().replace((json.clone(), catalog));
            json
        };
        Ok(if is_large { unblock(encode).await } else { encode() })
    }

    /// Every session needs the catalog, so the charge cannot be refused. It is capped, so that it cannot lock
    /// clients out. The rest counts toward the quota, as heap beyond the data does.
    fn charge(&self, catalog: &Catalog) -> Option<BufferCharge> {
        let bytes = (catalog.objects * OBJECT_BYTES).min(self.memory.plan().buffers / 8);
        (bytes > UNCHARGED_BYTES).then(|| {
            let mut charge = self.memory.reserved_account().charge();
            charge.set(bytes);
            charge
        })
    }
}

//! The archive as shared storage: what nodes may rely on, and how they read it (`docs/operations/shared-storage.md`).

use std::io::{self, ErrorKind};
use std::ops::Range;

use bytes::Bytes;
use headwater_protocol::{History, Lsn};
use headwater_wal::layers::{LayerName, UNAVAILABLE};
use object_store::ObjectStoreExt;
use object_store::path::Path;

use crate::names::EpochDir;
use crate::{Archive, ArchiveError, ArchivedLayer, branches, coverage};

/// While this object exists, nodes of another branch of the log may rely on the archive's layers (A2).
const HOLD: &str = "hold";

/// A listing of an archive's layers, of every history.
#[derive(Default, Debug)]
pub struct Catalog {
    /// Both are sorted.
    dirs: Vec<EpochDir>,
    layers: Vec<ArchivedLayer>,
}

impl Catalog {
    /// The best copy of a layer: the longest, and among those the one that a prune keeps.
    pub fn find(&self, name: &LayerName) -> Option<&ArchivedLayer> {
        let end = self.layers.partition_point(|layer| layer.name <= *name);
        self.layers[..end].last().filter(|layer| layer.name == *name)
    }

    /// Whether a copy of the layer counts for `history`. A promotion can discard the epoch that uploaded it.
    pub fn has_in(&self, name: &LayerName, history: &History) -> bool {
        let copies = &self.layers[self.layers.partition_point(|layer| layer.name < *name)..];
        copies.iter().take_while(|layer| layer.name == *name).any(|layer| layer.is_in(history))
    }

    /// Whether a prune follows `history`. A restored cluster shares epochs with the original, but not its last one.
    pub fn follows(&self, history: &History) -> bool {
        self.dirs.last().is_some_and(|newest| newest.is_in(history)) && !self.has_diverged(history)
    }

    /// Whether the archive also has a rival branch of `history` (A7).
    pub fn has_diverged(&self, history: &History) -> bool {
        !branches::rivals(&self.dirs, history).is_empty()
    }

    /// Whether the RW of the last epoch of `history` also writes to this archive.
    pub fn is_current(&self, history: &History) -> bool {
        self.follows(history) && history.current().map(EpochDir::of).as_ref() == self.dirs.last()
    }

    /// The layers of `history` that `is_usable` accepts: those that a prune keeps, and those that they supersede. Both
    /// are sorted.
    pub fn split(&self, history: &History, is_usable: impl Fn(&LayerName) -> bool) -> [Vec<LayerName>; 2] {
        let usable = self.layers.iter().filter(|layer| layer.is_in(history) && is_usable(&layer.name));
        let mut usable = Vec::from_iter(usable.cloned());
        // Of several copies, the latest decides the rank.
        usable.reverse();
        usable.dedup_by_key(|layer| layer.name);
        let (current, mut superseded) = coverage::split(&usable, Lsn::new(u64::MAX));
        superseded.sort_unstable();
        [current, superseded].map(|layers| layers.iter().map(|layer| layer.name).collect())
    }
}

impl Archive {
    /// Lists the layers.
    pub async fn catalog(&self) -> Result<Catalog, ArchiveError> {
        self.unless_hung(self.check_directory()).await?;
        let dirs = self.unless_hung(self.epoch_dirs()).await?;
        Ok(Catalog { layers: self.layers_in(&dirs).await?, dirs })
    }

    /// Reads a part of a layer, with the errors of a [`Remote`](headwater_wal::layers::Remote).
    pub async fn read_layer(&self, layer: &ArchivedLayer, range: Range<u64>) -> io::Result<Bytes> {
        let read = self.unless_hung(self.get_range(&self.layer_path(layer), range)).await;
        read.map_err(|error| {
            io::Error::new(if error.is_not_found() { ErrorKind::NotFound } else { UNAVAILABLE }, error)
        })
    }

    /// A layer's key or path, for messages.
    pub fn layer_name(&self, layer: &ArchivedLayer) -> String {
        self.name(&self.layer_path(layer))
    }

    /// Bounds one step on a directory, whose mount can hang. A bucket's client has its own timeouts.
    pub(crate) async fn unless_hung<T>(
        &self,
        step: impl Future<Output = Result<T, ArchiveError>>,
    ) -> Result<T, ArchiveError> {
        let Some(limit) = self.step_max else { return step.await };
        let hung =
            |_| ArchiveError::Place { place: self.name(&self.root), why: "timed out reading it".into() };
        tokio::time::timeout(limit, step).await.map_err(hung)?
    }

    pub(crate) fn hold_path(&self) -> Path {
        self.root.clone().join(HOLD)
    }

    /// Fails while the archive has a hold.
    pub(crate) async fn check_hold(&self) -> Result<(), ArchiveError> {
        let path = self.hold_path();
        match self.store.head(&path).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(ArchiveError::store("read", &path)(error)),
            Ok(_) => {
                let why = format!(
                    "an RW with shared storage has diverged from it, and may need any of its history files; once no \
                     node of that branch uses this archive, delete {}",
                    self.name(&path)
                );
                Err(ArchiveError::Place { place: self.name(&self.root), why })
            }
        }
    }
}

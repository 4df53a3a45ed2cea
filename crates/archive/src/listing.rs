//! Listing an archive: in full for commands, and as a summary for nodes, whose memory must not grow with its log.

mod runs;

use futures_util::TryStreamExt;
use headwater_protocol::Lsn;
use object_store::ObjectStore;

use self::runs::Runs;
use crate::contents::{Contents, LogObject, Object};
use crate::names::{EpochDir, OBJECT_BYTES};
use crate::{Archive, ArchiveError, branches};

/// The most runs that one pass over a directory holds.
const RUNS_MAX: usize = 32 << 10;

impl Archive {
    /// The epoch directories directly under the root, oldest first. Anything deeper may be another cluster's archive.
    pub(crate) async fn epoch_dirs(&self) -> Result<Vec<EpochDir>, ArchiveError> {
        let listed = self.store.list_with_delimiter(Some(&self.root)).await;
        let paths = listed.map_err(ArchiveError::store("list", &self.root))?.common_prefixes;
        let mut dirs = Vec::from_iter(paths.iter().filter_map(|path| EpochDir::parse(path.filename()?)));
        dirs.sort();
        Ok(dirs)
    }

    /// The directories from which a node may take objects that it knows only by their LSNs (A7).
    pub(crate) async fn unambiguous_dirs(&self) -> Result<Vec<EpochDir>, ArchiveError> {
        let dirs = self.epoch_dirs().await?;
        Ok(dirs.iter().copied().filter(|dir| !branches::is_ambiguous(*dir, &dirs)).collect())
    }

    /// Visits a directory's objects in any order. It may skip log that ends before `from`, and earlier checkpoints.
    pub(crate) async fn each_object(
        &self,
        dir: EpochDir,
        from: Lsn,
        mut visit: impl FnMut(Object),
    ) -> Result<(), ArchiveError> {
        let path = self.root.clone().join(dir.to_string());
        let mut listing = match from.get().checked_sub(OBJECT_BYTES) {
            Some(first) => {
                self.store.list_with_offset(Some(&path), &path.clone().join(format!("{first:020}")))
            }
            None => self.store.list(Some(&path)),
        };
        let failed = ArchiveError::store("list", &path);
        while let Some(listed) = listing.try_next().await.map_err(&failed)? {
            if let Some(layer) = self.layer_of(dir, &listed) {
                visit(Object::Layer(layer));
            } else if listed.location.as_ref().rfind('/') == Some(path.as_ref().len())
                && let Some(object) = Object::of(listed)
            {
                visit(object);
            }
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    /// The first `count` log objects in the order of `key`, which returns `None` to skip one.
    pub(crate) async fn select_log<K: Ord>(
        &self,
        dir: EpochDir,
        count: usize,
        key: impl Fn(&LogObject) -> Option<K>,
    ) -> Result<Vec<LogObject>, ArchiveError> {
        let mut selected = Vec::new();
        self.each_object(dir, Lsn::ZERO, |object| match object {
            Object::Log(object) if key(&object).is_some() => keep_first(&mut selected, count, &object, &key),
            _ => {}
        })
        .await?;
        Ok(selected)
    }

    /// Every object.
    pub(crate) async fn contents(&self) -> Result<Contents, ArchiveError> {
        let mut contents = Contents::default();
        for dir in self.epoch_dirs().await? {
            self.each_object(dir, Lsn::ZERO, |object| contents.add(dir, object)).await?;
        }
        // A listing can show a new checkpoint, and miss the layers that were uploaded before it (H8).
        contents.layers = self.all_layers().await?;
        Ok(contents.sorted())
    }

    /// Like [`Archive::contents`], but without false gaps while the RW is writing.
    ///
    /// A listing can show a new object and miss the one before it. A second listing has every object up to the
    /// newest one in the first.
    pub(crate) async fn stable_contents(&self) -> Result<Contents, ArchiveError> {
        let mut first = self.contents().await?.dirs.into_iter().rev();
        let newest = first.find_map(|(dir, objects)| Some((dir, objects.log.last()?.from)));
        let mut second = self.contents().await?;
        for (dir, objects) in &mut second.dirs {
            objects.log.retain(|object| Some((*dir, object.from)) <= newest);
        }
        Ok(second)
    }

    /// The contents from `from` on, with each run of adjacent log objects as one that has no path.
    pub(crate) async fn summary(&self, from: Lsn) -> Result<Contents, ArchiveError> {
        let mut contents = Contents::default();
        let dirs = self.epoch_dirs().await?;
        for &dir in &dirs {
            self.summarize(dir, from, &mut contents).await?;
            // Without `history.json`, the newest epoch is identified by other objects, which may precede `from`.
            // The directories of pruned epochs have none either, and stay for their layers.
            let is_newest = dirs.last().is_some_and(|newest| newest.epoch == dir.epoch);
            if from > Lsn::ZERO
                && is_newest
                && contents.dirs.get(&dir).is_none_or(|objects| objects.history.is_none())
            {
                return Box::pin(self.summary(Lsn::ZERO)).await;
            }
        }
        Ok(contents)
    }

    async fn summarize(&self, dir: EpochDir, from: Lsn, contents: &mut Contents) -> Result<(), ArchiveError> {
        let mut pass = Some(Lsn::ZERO);
        while let Some(start) = pass {
            let mut runs = Runs::new(start, RUNS_MAX);
            self.each_object(dir, from.max(start), |object| match object {
                Object::Log(object) => runs.add(&object),
                other if start == Lsn::ZERO => contents.add_recent(dir, other),
                _ => {}
            })
            .await?;
            pass = runs.finish(|run| contents.add(dir, Object::Log(run)));
        }
        Ok(())
    }
}

/// Adds `object` to `kept` if it is among the first `count` in the order of `key`.
pub(crate) fn keep_first<K: Ord>(
    kept: &mut Vec<LogObject>,
    count: usize,
    object: &LogObject,
    key: impl Fn(&LogObject) -> K,
) {
    let index = kept.partition_point(|other| key(other) <= key(object));
    if index < count {
        kept.insert(index, object.clone());
        kept.truncate(count);
    }
}

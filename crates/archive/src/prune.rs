//! Retention: deleting what no restore to a recent time needs.

use std::ops::ControlFlow;
use std::path::{Path as FilePath, PathBuf};
use std::{fs, io};

use futures_util::{StreamExt, stream};
use headwater_protocol::{History, LastRecord, Lsn};
use headwater_wal::FileError;
use headwater_wal::layers::{self, LayerName};
use object_store::ObjectStore;
use object_store::path::Path;

use crate::contents::{Checkpoint, Contents};
use crate::names::{EpochDir, ObjectName};
use crate::time_search::{SKEW_MS_MAX, now_ms};
use crate::{Archive, ArchiveError, ArchivedLayer, coverage};

/// What [`Archive::prune`] deletes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PrunePlan {
    /// The verified checkpoint that becomes the oldest one. If none is old enough, nothing is deleted.
    pub base: Option<Checkpoint>,
    /// The total size of the objects.
    pub bytes: u64,
    /// The directories that are kept, because nothing in them shows which cluster wrote them (A7).
    pub unknown_directories: Vec<String>,
    /// The checkpoints, then the log from its start, then the layers.
    paths: Vec<Path>,
    checkpoints: usize,
    /// The remains of interrupted uploads to a directory, which the store neither lists nor deletes.
    partial: Vec<PathBuf>,
}

impl PrunePlan {
    /// The number of objects.
    pub fn objects(&self) -> u64 {
        (self.paths.len() + self.partial.len()) as u64
    }

    /// Selects everything before the checkpoint whose replay starts after `base`.
    fn before(contents: &Contents, base: &LastRecord) -> PrunePlan {
        let (mut checkpoints, mut rest) = (Vec::new(), Vec::new());
        for (dir, objects) in &contents.dirs {
            // The base has the history of these epochs, and all of their records that count.
            let is_earlier = dir.epoch < base.epoch;
            let older =
                objects.checkpoints.iter().filter(|checkpoint| is_earlier || checkpoint.from < base.lsn);
            checkpoints.extend(older.map(|checkpoint| (&checkpoint.path, checkpoint.bytes)));
            // An object that ends exactly at the base stays: it may be the last, which tells the RW where to resume.
            let older = objects.log.iter().filter(|object| is_earlier || object.written_to < base.lsn);
            rest.extend(older.map(|object| (&object.path, object.to.since(object.from))));
            let history = objects.history.iter().filter(|_| is_earlier);
            rest.extend(history.map(|object| (&object.location, object.size)));
        }
        let modes = contents.modes.iter().filter(|(dir, _)| dir.epoch < base.epoch);
        rest.extend(modes.flat_map(|(_, objects)| objects).map(|object| (&object.path, 0)));
        let all = checkpoints.iter().chain(&rest);
        let bytes = all.clone().map(|(_, bytes)| bytes).sum();
        PrunePlan {
            bytes,
            checkpoints: checkpoints.len(),
            paths: all.map(|(path, _)| (*path).clone()).collect(),
            ..PrunePlan::default()
        }
    }

    /// Adds the files `OBJECT#N` below `root` that precede `base`, or whose layers are `superseded`.
    fn add_partial_uploads(
        &mut self,
        root: &FilePath,
        base: &LastRecord,
        superseded: &[ArchivedLayer],
    ) -> io::Result<()> {
        for dir in fs::read_dir(root)? {
            let dir = dir?;
            let Some(EpochDir { epoch, .. }) = dir.file_name().to_str().and_then(EpochDir::parse) else {
                continue;
            };
            let layers = match fs::read_dir(dir.path().join(layers::DIRECTORY)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                layers => Some(layers?),
            };
            for file in fs::read_dir(dir.path())?.chain(layers.into_iter().flatten()) {
                let file = file?;
                let name = file.file_name();
                let object = name.to_str().and_then(|name| {
                    let (object, number) = name.rsplit_once('#')?;
                    number.parse::<u64>().ok().and(Some(object))
                });
                let is_older = object.is_some_and(|object| match ObjectName::parse(object) {
                    None if LayerName::parse(object).is_none() => false,
                    _ if epoch < base.epoch => true,
                    Some(ObjectName::Log { from, .. } | ObjectName::Checkpoint { from, .. }) => {
                        from < base.lsn
                    }
                    Some(ObjectName::History) => false,
                    None => superseded.iter().any(|layer| Some(layer.name) == LayerName::parse(object)),
                });
                // A running upload may complete meanwhile.
                if is_older && let Ok(metadata) = file.metadata() {
                    self.bytes += metadata.len();
                    self.partial.push(file.path());
                }
            }
        }
        Ok(())
    }
}

/// The checkpoints up to `keep_from_ms`, newest first. One from the future is dated by its upload. One that is dated
/// before its predecessor is left out, because either time may be wrong. So is one that was uploaded after that time,
/// because the RW's clock may have been behind.
fn expired<'a>(
    oldest_first: impl Iterator<Item = &'a Checkpoint>,
    keep_from_ms: u64,
    now_ms: u64,
) -> Vec<&'a Checkpoint> {
    let (mut expired, mut highest_ms) = (Vec::new(), 0);
    for checkpoint in oldest_first {
        let is_past = |time_ms: &u64| *time_ms <= now_ms + SKEW_MS_MAX;
        let Some(time_ms) = [checkpoint.time_ms, checkpoint.uploaded_ms].into_iter().find(is_past) else {
            continue;
        };
        let is_recent = is_past(&checkpoint.uploaded_ms)
            && checkpoint.uploaded_ms > keep_from_ms.saturating_add(SKEW_MS_MAX);
        if (highest_ms..=keep_from_ms).contains(&time_ms) && !is_recent {
            expired.push(checkpoint);
        }
        highest_ms = highest_ms.max(time_ms);
    }
    expired.reverse();
    expired
}

impl Archive {
    /// Finds the objects that no restore to `keep_from_ms` (Unix ms) or later needs. The RW may be running.
    ///
    /// Fails if the checkpoint that would become the oldest is corrupt, or the log up to its consistency point is.
    /// The same holds for the history files that take the place of what is deleted.
    /// Unlike a restore, it also fails on a corrupt `history.json`: nothing is deleted on doubtful evidence.
    pub async fn plan_prune(&self, keep_from_ms: u64) -> Result<PrunePlan, ArchiveError> {
        self.check_directory().await?;
        self.check_hold().await?;
        let mut contents = self.contents().await?;
        let log = self.newest_log(&contents).await?.ok_or(ArchiveError::Nothing)?;
        let unknown = self.check_unmixed(&contents, &log).await?;
        if let Some(dir) = contents.active_branch(&log.history, keep_from_ms) {
            return Err(self.diverged(*dir, &log.history));
        }
        // A7: these may be another cluster's only copies.
        contents.dirs.retain(|dir, _| !unknown.contains(dir));
        contents.layers.retain(|layer| !unknown.contains(&layer.dir));
        contents.modes.retain(|dir, _| dir.is_in(&log.history) || contents.dirs.contains_key(dir));
        let unknown_directories = Vec::from_iter(unknown.iter().map(ToString::to_string));
        let (layers, mut missing) = (contents.layers_of(&log.history), None);
        // No point before `expired_to` has to stay restorable, and every point from `retained` on has to.
        let (mut expired_to, mut retained) = (Lsn::ZERO, Lsn::new(u64::MAX));
        for checkpoint in expired(contents.checkpoints_of(&log.history).rev(), keep_from_ms, now_ms()) {
            let (mut extents, end) = contents.log_from(&log.history, checkpoint.from);
            if end < checkpoint.whole || retained <= checkpoint.whole {
                continue;
            }
            let earliest = match coverage::restorable_from(&layers, checkpoint) {
                Ok(earliest) => earliest,
                Err(gap) => {
                    missing.get_or_insert(gap);
                    continue;
                }
            };
            let base = self.verify_checkpoint(&log, checkpoint).await?;
            if let Some(lsn) = self.find_retained(&contents, &log.history, &base, keep_from_ms).await? {
                retained = lsn;
                continue;
            }
            expired_to = expired_to.max(checkpoint.whole);
            // H3: with layers that were compacted after it, a checkpoint restores only later points.
            if expired_to.min(end) < earliest || retained <= earliest {
                continue;
            }
            extents.retain(|extent| extent.from < earliest);
            let mut last = base;
            let _ = self
                .read_log(&log.history, &extents, &mut last, drop, |_, _| Ok(ControlFlow::Continue(())))
                .await?;
            let mut plan = PrunePlan {
                base: Some(checkpoint.clone()),
                unknown_directories,
                ..PrunePlan::before(&contents, &base)
            };
            let superseded = self.superseded_layers(&contents, &log.history, checkpoint, earliest).await?;
            let abandoned = contents
                .layers
                .iter()
                .filter(|layer| layer.dir.epoch < base.epoch && !layer.is_in(&log.history));
            for layer in superseded.iter().chain(abandoned) {
                plan.bytes += layer.bytes;
                plan.paths.push(self.layer_path(layer));
            }
            if let Some(root) = &self.directory {
                plan.add_partial_uploads(root, &base, &superseded).map_err(FileError::of("list", root))?;
            }
            return Ok(plan);
        }
        match missing {
            Some(gap) => {
                Err(self.missing_layers(&gap, "nothing can be pruned until the RW has replaced them"))
            }
            None => Ok(PrunePlan { unknown_directories, ..PrunePlan::default() }),
        }
    }

    /// The layers that no restore to `earliest` or later needs.
    ///
    /// Verifies the layers that become the only copy of a range, not the whole history: those that supersede others,
    /// and those with entries of the log and checkpoints before `base`.
    async fn superseded_layers(
        &self,
        contents: &Contents,
        history: &History,
        base: &Checkpoint,
        earliest: Lsn,
    ) -> Result<Vec<ArchivedLayer>, ArchiveError> {
        let layers = contents.layers_of(history);
        let (current, superseded) = coverage::split(&layers, earliest);
        let ends = contents.checkpoints_of(history).map(|checkpoint| checkpoint.layers_end);
        let start = ends.chain(contents.log_start(history)).min().unwrap_or_default();
        let ranges = Vec::from_iter(
            superseded.iter().map(|layer| layer.name.range()).chain(Some(start..base.layers_end)),
        );
        for layer in current {
            if ranges.iter().any(|range| coverage::overlaps(&layer.name, range)) {
                self.verify_layer(layer).await?;
            }
        }
        Ok(superseded.into_iter().cloned().collect())
    }

    /// The first record before `base` that is within the retention period, because the clock went back in between.
    /// Reads only the intervals between checkpoints that have log uploaded in that period: usually none.
    async fn find_retained(
        &self,
        contents: &Contents,
        history: &History,
        base: &LastRecord,
        keep_from_ms: u64,
    ) -> Result<Option<Lsn>, ArchiveError> {
        let checkpoints = Vec::from_iter(contents.checkpoints_of(history).rev());
        let times = keep_from_ms.max(base.time_ms).saturating_add(1)..=now_ms() + SKEW_MS_MAX;
        let (mut read_to, mut found) = (Lsn::ZERO, None);
        for recent in
            contents.extents(history, Lsn::ZERO).filter(|extent| extent.object.uploaded_ms > keep_from_ms)
        {
            while found.is_none() && read_to.max(recent.from) < recent.to.min(base.lsn) {
                let index =
                    checkpoints.partition_point(|checkpoint| checkpoint.from <= read_to.max(recent.from));
                read_to = checkpoints.get(index).map_or(base.lsn, |next| next.from);
                let mut last = self.last_start(&checkpoints[..index]).await?;
                let (mut extents, _) = contents.log_from(history, last.lsn);
                extents.retain(|extent| extent.from < read_to);
                let read = self.read_log(history, &extents, &mut last, drop, |info, _| {
                    found = (info.end <= base.lsn && times.contains(&info.time_ms)).then_some(info.end);
                    Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
                });
                // What follows corrupt log cannot be restored anyway.
                if let Some(error) = read.await.err().filter(|error| !error.is_corruption()) {
                    return Err(error);
                }
            }
        }
        Ok(found)
    }

    /// Deletes the objects in `plan`. An interrupted run can be repeated.
    pub async fn prune(&self, plan: &PrunePlan) -> Result<(), ArchiveError> {
        // Planning can take hours.
        self.check_hold().await?;
        // These go first, so that the store finds their directories empty and removes them.
        for file in &plan.partial {
            match fs::remove_file(file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(FileError::of("delete", file))?,
            }
        }
        // The store deletes concurrently. With two calls, a failure leaves no checkpoint without its log.
        let (checkpoints, rest) = plan.paths.split_at(plan.checkpoints);
        self.delete(checkpoints.to_vec()).await?;
        self.delete(rest.to_vec()).await
    }

    async fn delete(&self, paths: Vec<Path>) -> Result<(), ArchiveError> {
        let mut deleted = self.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(ArchiveError::store("delete from", &self.root)(error)),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contents::tests::{IN_A, IN_B, contents};

    #[test]
    fn only_objects_before_the_base_are_deleted_and_checkpoints_go_first() {
        let contents = contents(&[
            (IN_A, "history.json", 1),
            (IN_A, "0-1.log", 400),
            (IN_A, "400-1.log", 9000),
            (IN_A, "80-80-5.checkpoint", 2),
            (IN_B, "history.json", 1),
            (IN_B, "480-480-6.checkpoint", 2),
            (IN_B, "4000-2.log", 80),
            (IN_B, "4080-2.log", 80),
            (IN_B, "4160-4160-7.checkpoint", 2),
        ]);
        let deleted = |epoch, lsn| {
            let plan = PrunePlan::before(
                &contents,
                &LastRecord { epoch, lsn: Lsn::new(lsn), ..LastRecord::default() },
            );
            (Vec::from_iter(plan.paths.iter().filter_map(Path::filename)).join(" "), plan.bytes)
        };
        // This checkpoint is in the second epoch's directory, but its replay starts in the first.
        assert_eq!(deleted(IN_A.epoch, 480), ("80-80-5.checkpoint 0-1.log".into(), 402));
        let expected = "80-80-5.checkpoint 480-480-6.checkpoint 0-1.log 400-1.log history.json 4000-2.log";
        assert_eq!(deleted(IN_B.epoch, 4160), (expected.into(), 9485));
    }

    #[test]
    fn a_wrong_time_neither_stops_pruning_nor_hastens_it() {
        const FUTURE: u64 = 1 << 40;
        // Each checkpoint's time and upload time, and the index of the base for the time 50.
        for (times, expected) in [
            (&[(10, 99), (50, 99), (60, 99)][..], Some(1)),
            (&[(FUTURE, 10), (FUTURE, 40), (FUTURE, 60)], Some(1)),
            (&[(FUTURE, FUTURE), (40, 40)], Some(1)),
            (&[(40, 40), (1, 1), (2, 2), (70, 70)], Some(0)),
            (&[(60, 60), (1, 70)], None),
            (&[(10, 10), (20, 51 + SKEW_MS_MAX)], Some(0)),
        ] {
            let checkpoints =
                Vec::from_iter((0..).map(Lsn::new).zip(times).map(|(from, &(time_ms, uploaded_ms))| {
                    Checkpoint {
                        path: Path::default(),
                        from,
                        whole: from,
                        time_ms,
                        layers_end: Lsn::ZERO,
                        bytes: 0,
                        uploaded_ms,
                    }
                }));
            assert_eq!(
                expired(checkpoints.iter(), 50, 100).first().map(|base| base.from.get()),
                expected,
                "{times:?}"
            );
        }
    }
}

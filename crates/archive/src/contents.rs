//! What an archive holds, judged by the names and sizes of its objects. No I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use headwater_protocol::{EpochStart, History, Lsn};
use object_store::ObjectMeta;
use object_store::path::Path;

use crate::commit_mode::ModeObject;
use crate::names::{EpochDir, ObjectName};
use crate::{ArchivedLayer, coverage};

const RECENT_CHECKPOINTS: usize = 256;

/// An object with a range of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LogObject {
    pub(crate) path: Path,
    pub(crate) from: Lsn,
    pub(crate) to: Lsn,
    /// Where it ended when it was written: past `to` if it was truncated since.
    pub(crate) written_to: Lsn,
    /// Unix ms, on the store's clock.
    pub(crate) uploaded_ms: u64,
}

/// A range of the log within one object.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Extent<'a> {
    pub(crate) object: &'a LogObject,
    pub(crate) from: Lsn,
    pub(crate) to: Lsn,
}

/// A checkpoint in an archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    pub(crate) path: Path,
    /// Where replay starts.
    pub from: Lsn,
    /// The consistency point: the state is consistent once replay reaches it.
    pub whole: Lsn,
    /// The time of its last record or a later one, in Unix ms.
    pub time_ms: u64,
    /// The LSN up to which it needs history files; zero if it has all entries itself.
    pub layers_end: Lsn,
    /// Its size.
    pub bytes: u64,
    /// Unix ms, on the store's clock.
    pub(crate) uploaded_ms: u64,
}

/// A listed object that Headwater named.
pub(crate) enum Object {
    History(ObjectMeta),
    Log(LogObject),
    Checkpoint(Checkpoint),
    Layer(ArchivedLayer),
    Mode(ModeObject),
}

impl Object {
    pub(crate) fn of(object: ObjectMeta) -> Option<Object> {
        if let Some(mode) = ModeObject::at(&object.location) {
            return Some(Object::Mode(mode));
        }
        let uploaded_ms = object.last_modified.timestamp_millis().try_into().unwrap_or(0);
        Some(match ObjectName::parse(object.location.filename()?)? {
            ObjectName::History => Object::History(object),
            ObjectName::Log { from, bytes } => {
                let to = from.advance(object.size - object.size % 8);
                let written_to = to.max(from.advance(bytes));
                Object::Log(LogObject { path: object.location, from, to, written_to, uploaded_ms })
            }
            ObjectName::Checkpoint { from, whole, time_ms, layers_end } => {
                let ObjectMeta { location: path, size: bytes, .. } = object;
                Object::Checkpoint(Checkpoint { path, from, whole, time_ms, layers_end, bytes, uploaded_ms })
            }
        })
    }
}

/// The objects in one epoch's directory.
#[derive(Default)]
pub(crate) struct EpochObjects {
    pub(crate) history: Option<ObjectMeta>,
    /// Sorted by `from`. They overlap if an upload was retried, or if two RWs archived the same range.
    pub(crate) log: Vec<LogObject>,
    pub(crate) checkpoints: Vec<Checkpoint>,
}

/// An archive's objects. Every directory in it has at least one.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) dirs: BTreeMap<EpochDir, EpochObjects>,
    /// Of every history. They do not count as objects of `dirs`, because they outlast their epoch's log.
    pub(crate) layers: Vec<ArchivedLayer>,
    /// These do not count either, because a prune by an earlier release leaves them.
    pub(crate) modes: BTreeMap<EpochDir, Vec<ModeObject>>,
}

impl Contents {
    /// Log that is added out of order needs [`Contents::sorted`].
    pub(crate) fn add(&mut self, dir: EpochDir, object: Object) {
        let objects = self.dirs.entry(dir);
        match object {
            Object::History(history) => objects.or_default().history = Some(history),
            Object::Log(log) => objects.or_default().log.push(log),
            Object::Checkpoint(checkpoint) => objects.or_default().checkpoints.push(checkpoint),
            Object::Layer(layer) => self.layers.push(layer),
            Object::Mode(mode) => self.modes.entry(dir).or_default().push(mode),
        }
    }

    /// Like [`Contents::add`], but keeps only the directory's newest checkpoints.
    pub(crate) fn add_recent(&mut self, dir: EpochDir, object: Object) {
        self.add(dir, object);
        let Some(EpochObjects { checkpoints, .. }) = self.dirs.get_mut(&dir) else { return };
        if checkpoints.len() > 2 * RECENT_CHECKPOINTS {
            checkpoints.sort_by_key(|checkpoint| Reverse(checkpoint.from));
            checkpoints.truncate(RECENT_CHECKPOINTS);
        }
    }

    pub(crate) fn sorted(mut self) -> Contents {
        for objects in self.dirs.values_mut() {
            objects.log.sort_unstable_by_key(|object| (object.from, Reverse(object.to)));
        }
        self
    }

    /// The directories with any object, including those that have only layers, oldest first.
    pub(crate) fn all_dirs(&self) -> Vec<EpochDir> {
        let dirs = self.dirs.keys().copied().chain(self.layers.iter().map(|layer| layer.dir));
        BTreeSet::from_iter(dirs).into_iter().collect()
    }

    pub(crate) fn of(&self, epoch: &EpochStart) -> Option<&EpochObjects> {
        self.dirs.get(&EpochDir::of(epoch))
    }

    /// The archived epochs of a log, with their LSNs. A superseded RW may have written past its epoch's end.
    fn epochs(&self, history: &History) -> impl Iterator<Item = (&EpochObjects, Range<Lsn>)> {
        history.0.iter().filter_map(|epoch| {
            let end = history.end_of_epoch_at(epoch.start).unwrap_or(Lsn::new(u64::MAX));
            Some((self.of(epoch)?, epoch.start..end))
        })
    }

    /// The checkpoints of a log, newest first, except those with records that a promotion discarded (E4).
    pub(crate) fn checkpoints_of(&self, history: &History) -> std::vec::IntoIter<&Checkpoint> {
        let mut valid = Vec::new();
        for (objects, epoch) in self.epochs(history) {
            // After a rollback, a later epoch reuses the LSNs past this epoch's end.
            let is_valid =
                |checkpoint: &&Checkpoint| checkpoint.from <= epoch.end && history.has(checkpoint.whole);
            valid.extend(objects.checkpoints.iter().filter(is_valid));
        }
        valid.sort_by_key(|checkpoint| Reverse(checkpoint.from));
        valid.into_iter()
    }

    /// The layers of a log.
    pub(crate) fn layers_of(&self, history: &History) -> Vec<ArchivedLayer> {
        self.layers.iter().filter(|layer| layer.is_in(history)).cloned().collect()
    }

    /// The newest checkpoint that has its layers.
    pub(crate) fn newest_complete(&self, history: &History) -> Option<&Checkpoint> {
        let (layers, end) = (self.layers_of(history), self.log_end(history));
        self.checkpoints_of(history).find(|checkpoint| {
            coverage::first_gap(&layers, checkpoint.layers_end, checkpoint.whole.max(end)).is_none()
        })
    }

    /// Where a restore of the latest state starts to replay.
    pub(crate) fn newest_base(&self, history: &History) -> Lsn {
        self.newest_complete(history).map_or(Lsn::ZERO, |newest| newest.from)
    }

    /// The objects of a log in order, each with the end of its epoch.
    fn objects(&self, history: &History) -> impl Iterator<Item = (&LogObject, Lsn)> {
        self.epochs(history).flat_map(|(objects, Range { start, end })| {
            let within = objects.log.iter().filter(move |object| (start..end).contains(&object.from));
            within.map(move |object| (object, end))
        })
    }

    /// A directory with log that was uploaded after `since_ms`, and after all the log of `history`. Its RW may
    /// still be running on another branch.
    pub(crate) fn active_branch(&self, history: &History, since_ms: u64) -> Option<&EpochDir> {
        let latest = self.objects(history).map(|(object, _)| object.uploaded_ms).fold(since_ms, u64::max);
        let is_active = |objects: &EpochObjects| objects.log.iter().any(|object| object.uploaded_ms > latest);
        self.dirs.iter().find_map(|(dir, objects)| is_active(objects).then_some(dir))
    }

    /// All archived log from `at` on, in order and without overlap.
    pub(crate) fn extents(&self, history: &History, mut at: Lsn) -> impl Iterator<Item = Extent<'_>> {
        self.objects(history).filter_map(move |(object, end)| {
            let (from, to) = (object.from.max(at), object.to.min(end));
            at = at.max(to);
            (from < to).then_some(Extent { object, from, to })
        })
    }

    /// The log from `from` up to the first gap, and where its next byte would be.
    pub(crate) fn log_from(&self, history: &History, from: Lsn) -> (Vec<Extent<'_>>, Lsn) {
        let mut at = history.next_start(from);
        let mut extents = Vec::new();
        for extent in self.extents(history, from) {
            if extent.from > at {
                break;
            }
            at = history.next_start(extent.to);
            extents.push(extent);
        }
        (extents, at)
    }

    /// The parts of `range` that are missing. Each may span epochs.
    pub(crate) fn gaps(&self, history: &History, range: Range<Lsn>) -> Vec<Range<Lsn>> {
        let present = self.extents(history, range.start).map(|extent| (extent.from, extent.to));
        let mut at = history.next_start(range.start);
        let mut gaps = Vec::new();
        for (from, to) in present.take_while(|(from, _)| *from < range.end).chain([(range.end, range.end)]) {
            if at < from {
                gaps.push(at..from);
            }
            at = history.next_start(to);
        }
        gaps
    }

    /// The start of the oldest log object.
    pub(crate) fn log_start(&self, history: &History) -> Option<Lsn> {
        self.objects(history).next().map(|(object, _)| object.from)
    }

    /// How far the log was archived, regardless of gaps; zero if none is left.
    pub(crate) fn log_end(&self, history: &History) -> Lsn {
        self.objects(history).map(|(object, end)| object.written_to.min(end)).max().unwrap_or_default()
    }

    /// Directories of epochs after `history`. If that is the newest known history, their start is lost.
    pub(crate) fn orphans(&self, history: &History) -> impl Iterator<Item = &EpochDir> {
        self.dirs.keys().filter(|dir| dir.epoch > history.epoch())
    }
}

#[cfg(test)]
pub(crate) mod tests;

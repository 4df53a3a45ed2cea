//! What an archive holds, by the names of its objects.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;
use headwater_protocol::{Epoch, EpochStart, History, Lsn};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};
use uuid::Uuid;

use crate::{Archive, ArchiveError, Log};

const HISTORY: &str = "history.json";
const LOG: &str = "log";
const CHECKPOINT: &str = "checkpoint";

/// An epoch and the node that reigned: who has written a folder.
type Reign = (Epoch, Uuid);

/// An object with bytes of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LogObject {
    pub(crate) path: Path,
    pub(crate) from: Lsn,
    pub(crate) to: Lsn,
}

/// Bytes of the log that lie in one object.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Stretch<'a> {
    pub(crate) object: &'a LogObject,
    pub(crate) from: Lsn,
    pub(crate) to: Lsn,
}

/// A checkpoint in an archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checkpoint {
    pub(crate) path: Path,
    /// Replay begins there.
    pub from: Lsn,
    /// Where replay must have come before the state is one that was.
    pub whole: Lsn,
    /// No record in it is of a later time, ms since 1970.
    pub time_ms: u64,
    /// Its size.
    pub bytes: u64,
}

/// Everything in an archive.
#[derive(Default)]
pub(crate) struct Contents {
    /// Reigns that have said which log they are of.
    reigns: Vec<Reign>,
    /// By the reign in which the bytes were appended; in the order of `from`.
    logs: BTreeMap<Reign, Vec<LogObject>>,
    /// Newest first.
    checkpoints: Vec<(Reign, Checkpoint)>,
}

impl Archive {
    pub(crate) fn history_path(&self, of: &EpochStart) -> Path {
        self.folder(of).join(HISTORY)
    }

    /// For log from `from` on, which was appended in the epoch `of` and is written by the RW of the epoch `by`.
    pub(crate) fn log_path(&self, of: &EpochStart, from: Lsn, by: Epoch) -> Path {
        self.folder(of).join(format!("{:020}-{:020}.{LOG}", from.get(), by.get()))
    }

    pub(crate) fn checkpoint_path(&self, of: &EpochStart, from: Lsn, whole: Lsn, time_ms: u64) -> Path {
        self.folder(of).join(format!("{:020}-{:020}-{time_ms:020}.{CHECKPOINT}", from.get(), whole.get()))
    }

    fn folder(&self, of: &EpochStart) -> Path {
        self.root.clone().join(folder_name((of.epoch, of.node)))
    }
}

fn folder_name((epoch, node): Reign) -> String {
    format!("{:020}-{node}", epoch.get())
}

impl Contents {
    pub(crate) async fn list(archive: &Archive) -> Result<Contents, ArchiveError> {
        let mut contents = Contents::default();
        let mut objects = archive.store.list(Some(&archive.root));
        while let Some(object) =
            objects.try_next().await.map_err(ArchiveError::store("list", &archive.root))?
        {
            contents.add(object);
        }
        contents.logs.values_mut().for_each(|log| log.sort_by_key(|object| object.from));
        contents.checkpoints.sort_by_key(|(_, checkpoint)| std::cmp::Reverse(checkpoint.from));
        Ok(contents)
    }

    /// What does not have a name of ours is not looked at.
    fn add(&mut self, object: ObjectMeta) -> Option<()> {
        let ObjectMeta { location: path, size: bytes, .. } = object;
        let folder = path.parent()?;
        let (epoch, node) = folder.filename()?.split_once('-')?;
        let reign = (Epoch::new(epoch.parse().ok()?), node.parse().ok()?);
        let name = path.filename()?;
        if name == HISTORY {
            self.reigns.push(reign);
            return Some(());
        }
        let (numbers, extension) = name.split_once('.')?;
        let numbers: Vec<u64> =
            numbers.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        match (extension, &*numbers) {
            (LOG, [from, _]) => {
                let from = Lsn::new(*from);
                let to = from.advance(bytes - bytes % 8);
                self.logs.entry(reign).or_default().push(LogObject { path, from, to });
            }
            (CHECKPOINT, [from, whole, time_ms]) => {
                let (from, whole, time_ms) = (Lsn::new(*from), Lsn::new(*whole), *time_ms);
                self.checkpoints.push((reign, Checkpoint { path, from, whole, time_ms, bytes }));
            }
            _ => {}
        }
        Some(())
    }

    /// The log of the newest epoch; none if there is none yet.
    pub(crate) async fn newest_log(&self, archive: &Archive) -> Result<Option<Log>, ArchiveError> {
        let Some((epoch, _)) = self.reigns.iter().max() else { return Ok(None) };
        let newest: Vec<Reign> = self.reigns.iter().filter(|reign| reign.0 == *epoch).copied().collect();
        let [newest] = &*newest else {
            let folders = newest.into_iter().map(folder_name).collect();
            return Err(ArchiveError::Forked { epoch: *epoch, folders });
        };
        let path = archive.root.clone().join(folder_name(*newest)).join(HISTORY);
        let json = archive.get(&path).await?;
        let log = serde_json::from_slice(&json);
        log.map(Some).map_err(|source| ArchiveError::History { object: path.to_string(), source })
    }

    /// The checkpoints of a log, newest first. Not one of an RW that was passed over, if it holds what that one did after.
    pub(crate) fn checkpoints_of<'a>(&'a self, history: &'a History) -> impl Iterator<Item = &'a Checkpoint> {
        let of_it = |(reign, checkpoint): &&(Reign, Checkpoint)| {
            let of = |epoch: &&EpochStart| (epoch.epoch, epoch.node) == *reign;
            history.0.iter().any(|epoch| of(&epoch)) && history.has(checkpoint.whole)
        };
        self.checkpoints.iter().filter(of_it).map(|(_, checkpoint)| checkpoint)
    }

    /// The log's bytes from `from` on as far as they go without a gap, and where that is.
    pub(crate) fn log_from<'a>(&'a self, history: &History, from: Lsn) -> (Vec<Stretch<'a>>, Lsn) {
        let mut at = from;
        let mut stretches = Vec::new();
        for epoch in &history.0 {
            let end = history.end_of_epoch_at(epoch.start).unwrap_or(Lsn::new(u64::MAX));
            if at >= end {
                continue;
            }
            if at < epoch.start {
                if at != epoch.previous_end {
                    break;
                }
                at = epoch.start;
            }
            for object in self.logs.get(&(epoch.epoch, epoch.node)).into_iter().flatten() {
                if object.from > at {
                    break;
                }
                let to = object.to.min(end);
                if to > at {
                    stretches.push(Stretch { object, from: at, to });
                    at = to;
                }
            }
            if at < end {
                break;
            }
        }
        (stretches, at)
    }

    /// Where the newest bytes of that log end, with or without a gap before them; zero if there are none.
    pub(crate) fn log_end(&self, history: &History) -> Lsn {
        let ends = history.0.iter().flat_map(|epoch| {
            let last = history.end_of_epoch_at(epoch.start).unwrap_or(Lsn::new(u64::MAX));
            let objects = self.logs.get(&(epoch.epoch, epoch.node)).into_iter().flatten();
            objects.filter(move |object| object.from < last).map(move |object| object.to.min(last))
        });
        ends.max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;

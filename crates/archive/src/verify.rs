//! Verifying an archive, and finding the points that can be restored.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::time::Duration;

use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::layers::cover;
use headwater_wal::{FileError, checkpoint};
use serde::Serialize;

use crate::contents::{Checkpoint, Contents};
use crate::layers::describe_gap;
use crate::samples::Samples;
use crate::time_search::{SKEW_MS_MAX, describe_fall, format_time, now_ms};
use crate::{Archive, ArchiveError, Log, coverage};

/// The RW uploads the log right after a checkpoint. Log that is still missing after this long is a gap.
const LOG_DELAY_MAX: Duration = Duration::from_mins(10);
const JUMPS_MAX: usize = 100;

/// The result of [`Archive::verify`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Verification {
    /// What can be restored, oldest first.
    pub ranges: Vec<RestorableRange>,
    /// The number of valid checkpoints.
    pub checkpoints: u64,
    /// The number of valid history files.
    pub history_files: u64,
    /// The bytes read.
    pub bytes: u64,
    /// Corrupt objects, gaps, and objects of another log. A recent checkpoint that is ahead of the log is not one: the log may be on its way.
    pub problems: Vec<String>,
    /// Signs of a wrong clock, which make some times ambiguous. Only the first 100 jumps are listed.
    pub warnings: Vec<String>,
}

/// An interval in which every point can be restored. Both ends are included, and times are Unix ms.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct RestorableRange {
    /// The earliest LSN.
    pub from_lsn: Lsn,
    /// The earliest time.
    pub from_time_ms: u64,
    /// The end of the last record.
    pub to_lsn: Lsn,
    /// The time of the last record. A gap may hold more of that millisecond; then only `to_lsn` selects this point.
    pub to_time_ms: u64,
}

impl Verification {
    /// Records corruption, and passes other errors on.
    fn record<T>(&mut self, result: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
        match result {
            Err(error) if error.is_corruption() => {
                self.problems.push(error.to_string());
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

impl Archive {
    /// Reads and verifies every checkpoint, history file and log object that a restore can use. The RW may be running.
    ///
    /// The temporary directory must have space for one checkpoint or history file. `progress` receives the bytes read
    /// and their total.
    pub async fn verify(
        &self,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<Verification, ArchiveError> {
        self.check_directory().await?;
        let mut contents = self.stable_contents().await?;
        if contents.dirs.values().all(|objects| objects.log.is_empty() && objects.checkpoints.is_empty()) {
            return Err(ArchiveError::Nothing);
        }
        let mut found = Verification::default();
        let log = self.salvage_log(&mut contents, |error| found.problems.push(error.to_string())).await?;
        if let Some(log) = log {
            self.find_ranges(&contents, &log, &mut found, progress).await?;
            for dir in contents.modes.keys().filter(|dir| dir.is_in(&log.history)) {
                found.problems.extend(self.mode_in(&contents, *dir).err().map(|error| error.to_string()));
            }
            // Retention leaves unusable objects before the oldest range. Those are not a problem.
            let due_ms = now_ms().saturating_sub(LOG_DELAY_MAX.as_millis() as u64);
            let is_due = |checkpoint: &&Checkpoint| checkpoint.uploaded_ms < due_ms;
            let due = contents.checkpoints_of(&log.history).filter(is_due).map(|checkpoint| checkpoint.whole);
            let end = due.fold(contents.log_end(&log.history), Lsn::max);
            for gap in
                contents.gaps(&log.history, found.ranges.first().map_or(end, |first| first.from_lsn)..end)
            {
                found.problems.push(format!("the log from LSN {} to {} is missing", gap.start, gap.end));
            }
            for dir in contents.orphans(&log.history) {
                found.problems.push(format!("{dir} has neither a valid checkpoint nor the start of its log"));
            }
        }
        if let Some(last) = found.ranges.last().filter(|last| last.to_time_ms > now_ms() + SKEW_MS_MAX) {
            found
                .warnings
                .push(format!("the last record is dated {}, in the future", format_time(last.to_time_ms)));
        }
        if found.ranges.is_empty() {
            let problem = "nothing can be restored: that needs the start of the log, or a checkpoint and the log after it";
            found.problems.push(problem.into());
        }
        Ok(found)
    }

    async fn find_ranges(
        &self,
        contents: &Contents,
        log: &Log,
        found: &mut Verification,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<(), ArchiveError> {
        let history = &log.history;
        let (mut listed, mut layers, mut samples) =
            (contents.layers_of(history), Vec::new(), Samples::default());
        listed.sort_by_key(|layer| (layer.name.to, Reverse(layer.name.from)));
        let total = listed.iter().map(|layer| layer.bytes).sum::<u64>()
            + contents.checkpoints_of(history).map(|checkpoint| checkpoint.bytes).sum::<u64>()
            + history
                .bytes_between(contents.log_start(history).unwrap_or_default(), contents.log_end(history));
        for layer in listed {
            found.bytes += layer.bytes;
            let sampled = self.verified_copy(&layer).await.and_then(|file| {
                let object = self.layer_name(&layer);
                Ok(samples
                    .add_layer(file, &layer.name, &object)
                    .map_err(FileError::of("use", object.as_ref()))?)
            });
            match sampled {
                // A prune may have deleted it. If not, it shows as a gap.
                Err(error) if error.is_not_found() => {}
                verified => layers.extend(found.record(verified)?.map(|()| layer)),
            }
            progress(found.bytes, total);
        }
        found.history_files = layers.len() as u64;
        let needed = contents
            .checkpoints_of(history)
            .map(|checkpoint| checkpoint.layers_end)
            .max()
            .unwrap_or_default();
        let (_, gaps) = cover(layers.iter().map(|layer| layer.name), Lsn::ZERO..needed);
        found.problems.extend(gaps.iter().map(describe_gap));
        let mut bases = vec![(None, LastRecord::default())];
        for checkpoint in contents.checkpoints_of(history).rev() {
            found.bytes += checkpoint.bytes;
            if let Some(from) = found.record(self.verify_checkpoint(log, checkpoint).await)? {
                found.checkpoints += 1;
                samples.add_checkpoint(&from, self.name(&checkpoint.path));
                bases.push((Some(checkpoint), from));
            }
            progress(found.bytes, total);
        }
        for (base, mut last) in bases {
            if found.ranges.last().is_some_and(|verified| last.lsn <= verified.to_lsn) {
                continue;
            }
            let Ok(earliest) = base.map_or(Ok(Lsn::ZERO), |base| coverage::restorable_from(&layers, base))
            else {
                continue;
            };
            let mut first = base
                .filter(|base| base.whole == earliest)
                .map(|checkpoint| (checkpoint.whole, checkpoint.time_ms));
            let (extents, _) = contents.log_from(history, last.lsn);
            let advance = |bytes| {
                found.bytes += bytes;
                progress(found.bytes, total);
            };
            let mut previous = (last.lsn, last.time_ms);
            let read = self.read_log(history, &extents, &mut last, advance, |info, _| {
                samples.check_record(info);
                if info.end >= earliest {
                    first.get_or_insert((info.end, info.time_ms));
                }
                let (lsn, time_ms) = std::mem::replace(&mut previous, (info.end, info.time_ms));
                if info.time_ms < time_ms && found.warnings.len() < JUMPS_MAX {
                    found.warnings.push(describe_fall(lsn, time_ms, info.time_ms));
                }
                Ok(ControlFlow::Continue(()))
            });
            let read = read.await;
            found.record(read)?;
            if let Some((from_lsn, from_time_ms)) = first.filter(|(lsn, _)| *lsn <= last.lsn) {
                found.ranges.push(RestorableRange {
                    from_lsn,
                    from_time_ms,
                    to_lsn: last.lsn,
                    to_time_ms: last.time_ms,
                });
            }
        }
        found.problems.extend(samples.problems());
        Ok(())
    }

    /// Verifies a checkpoint's checksums and identity, and returns the record after which replay starts.
    pub(crate) async fn verify_checkpoint(
        &self,
        log: &Log,
        checkpoint: &Checkpoint,
    ) -> Result<LastRecord, ArchiveError> {
        self.read_checkpoint(log, checkpoint, &std::env::temp_dir(), checkpoint::verify).await
    }
}

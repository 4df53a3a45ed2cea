//! Replays a data directory's log from its newest usable checkpoint.
//!
//! The log is read twice, because its end decides which layers are valid (H3), and those are needed first.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::checkpoint::{self, Metadata};
use headwater_wal::{LogEnd, OpenError, RecordInfo};

use super::{DataCopy, OFFLOADED, log_of};
use crate::layers::describe_gap;
use crate::names::EpochDir;
use crate::restore::destination::{Destination, Point};
use crate::restore::layers::Layers;
use crate::restore::request::{RestoreOutcome, RestoreRequest};
use crate::restore::staging::Staging;
use crate::{Archive, ArchiveError, coverage};

/// The log between two reports of progress.
const PROGRESS_BYTES: u64 = 1 << 20;

/// What all attempts of one restore share.
struct Job<'a> {
    copy: &'a DataCopy,
    to: Destination<'a>,
    /// Where replay stops, unless that is the end of the log.
    lsn: Option<Lsn>,
    history_from: Option<&'a Archive>,
    progress: &'a (dyn Fn(u64, u64) + Send + Sync),
}

/// A place to start from. The default is the start of the log.
#[derive(Default)]
struct Base {
    about: Option<Metadata>,
    whole: Lsn,
    layers_end: Lsn,
}

/// A consistent state that is ready to be installed.
struct Replayed<'a> {
    staging: Staging,
    layers: Layers<'a>,
    last: LastRecord,
    /// Its damage and doubt are set only if they affect the requested point.
    end: LogEnd,
    /// Whether the log has never had a later record.
    is_last: bool,
}

pub(super) async fn restore(
    copy: &DataCopy,
    request: RestoreRequest<'_>,
    lsn: Option<Lsn>,
    history_from: Option<&Archive>,
    progress: &(dyn Fn(u64, u64) + Send + Sync),
) -> Result<RestoreOutcome, ArchiveError> {
    let mut warnings = Vec::new();
    let commit = request.choose_mode(&mut warnings, |_| Ok(copy.dir.commit()?))?;
    let job = Job { copy, to: Destination::open(request).await?, lsn, history_from, progress };
    let mut skipped = Vec::new();
    let mut replayed = job.first_usable(false, &mut skipped).await?;
    if replayed.is_none() && request.salvage {
        skipped.clear();
        replayed = job.first_usable(true, &mut skipped).await?;
    }
    // The newest checkpoint's error is the one that an operator can act on.
    let Replayed { staging, layers, last, end, is_last } = replayed.ok_or_else(|| skipped.remove(0))?;
    warnings.extend(end.doubt.map(|why| {
        format!(
            "the log may lack its last acknowledged writes: {why}. Another node's directory may have them"
        )
    }));
    if request.commit.is_none() && commit.is_some() && last.epoch < end.last.epoch {
        warnings.push(format!(
            "a data directory records only its latest commit mode, which may differ from that of epoch {}; \
             --commit-mode sets another",
            last.epoch
        ));
    }
    let point = Point {
        log: log_of(end.identity),
        last,
        commit,
        had_layers: !copy.layers.is_empty(),
        is_cut_short: end.damage.is_some(),
        is_last,
    };
    let mut data = job.to.finish(&staging, &layers, point, progress).await?;
    data.damage.extend(skipped.iter().filter(|error| is_damage(error)).map(ToString::to_string));
    data.damage.extend(end.damage.map(|error| error.to_string()));
    if !request.salvage {
        warnings.extend(data.damage.drain(..).map(|error| format!("restored without a file: {error}")));
    }
    if data.lost_ranges.iter().any(|gap| job.needs_archive(gap)) {
        warnings.push(OFFLOADED.into());
    }
    Ok(RestoreOutcome { data, commit, warnings })
}

fn is_damage(error: &ArchiveError) -> bool {
    error.is_corruption()
        || matches!(error, ArchiveError::Open(OpenError::Damaged(_) | OpenError::Header { .. }))
}

impl<'a> Job<'a> {
    /// Tries the checkpoints, newest first, and then the start of the log. Each failure adds to `skipped`.
    async fn first_usable(
        &self,
        accepts_losses: bool,
        skipped: &mut Vec<ArchiveError>,
    ) -> Result<Option<Replayed<'a>>, ArchiveError> {
        let checkpoints = checkpoint::list(self.copy.dir.path())?;
        for index in 0..=checkpoints.len() {
            let file = checkpoints.get(index).map(|(_, file)| file.as_path());
            match self.attempt(file, accepts_losses).await {
                Ok(Ok(replayed)) => return Ok(Some(replayed)),
                Ok(Err(error)) | Err(error @ ArchiveError::Open(OpenError::NoLog(_))) => skipped.push(error),
                Err(error) if is_damage(&error) => skipped.push(error),
                // A full disk or an unreachable archive is no reason to accept losses.
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// The inner error says why the checkpoint `file` cannot give the requested state.
    async fn attempt(
        &self,
        file: Option<&Path>,
        accepts_losses: bool,
    ) -> Result<Result<Replayed<'a>, ArchiveError>, ArchiveError> {
        let base = file.map(Base::read).transpose()?.unwrap_or_default();
        let mut end = self.copy.dir.read_log(base.about.as_ref(), |_, _| Ok(()))?;
        let is_intact = end.damage.is_none();
        if self.lsn.is_some_and(|lsn| lsn <= end.last.lsn) {
            end.damage = None;
            end.doubt = None;
        } else if self.lsn.is_some() && end.damage.is_none() {
            let why = format!("its log ends at LSN {}, before --lsn", end.last.lsn);
            return Err(self.copy.error(ErrorKind::InvalidInput, &why));
        }
        let reach = self.lsn.map_or(end.last.lsn, |lsn| lsn.min(end.last.lsn));
        if let Some(error) = end.damage.take_if(|_| !accepts_losses || reach < base.whole) {
            return Ok(Err(error.into()));
        }
        if reach < base.whole {
            return Ok(Err(self.too_early(base.whole, reach)));
        }
        let staging = Staging::new(&self.to.dir, base.whole)?;
        let mut layers = self.layers(&end).await?;
        layers.accepts_gaps = accepts_losses;
        // Files that were compacted after the requested point are not lost, so not even a salvage omits them.
        let horizon = coverage::horizon(&layers.usable, base.layers_end).unwrap_or_default();
        if end.damage.is_none() && reach < horizon && horizon <= end.last.lsn {
            return Ok(Err(self.too_early(horizon, reach)));
        }
        if let Err(gap) = layers.fetch(&staging, base.layers_end, reach, self.progress).await? {
            return Ok(Err(layers.corruption.pop().unwrap_or_else(|| self.missing(&gap))));
        }
        if let Some(file) = file {
            checkpoint::load(file, &staging.state)?;
        }
        let last = self.replay(&staging, base.about.as_ref(), reach)?;
        let is_last = is_intact && last.lsn == end.last.lsn;
        Ok(Ok(Replayed { staging, layers, last, end, is_last }))
    }

    fn replay(
        &self,
        staging: &Staging,
        origin: Option<&Metadata>,
        reach: Lsn,
    ) -> Result<LastRecord, OpenError> {
        let mut last = origin.map(|origin| origin.from).unwrap_or_default();
        let from = last.lsn;
        staging.advance(from)?;
        self.copy.dir.read_log(origin, |info, record| {
            let RecordInfo { start, end: lsn, epoch, chain, time_ms, .. } = *info;
            if lsn <= reach {
                let replayed = record.apply_with(staging.state.record(lsn, Some(time_ms)).replaying());
                replayed.map_err(|what| OpenError::Replay { lsn, what: what.to_string() })?;
                staging.advance(lsn)?;
                last = LastRecord { lsn, start, chain, epoch, time_ms };
                if start.get() / PROGRESS_BYTES < lsn.get() / PROGRESS_BYTES {
                    (self.progress)(lsn.since(from), reach.since(from));
                }
            }
            Ok(())
        })?;
        Ok(last)
    }

    async fn layers(&self, end: &LogEnd) -> Result<Layers<'a>, ArchiveError> {
        let mut usable = self.copy.files.layers_in(&[EpochDir::DATA_DIR]).await?;
        if let Some(archive) = self.history_from {
            usable.extend(archive.layers(&end.identity.history).await?);
            // A name includes the checksum, so it does not matter which epoch has uploaded one of the copy's own layers.
            let all = archive.all_layers().await?;
            usable
                .extend(all.into_iter().filter(|layer| self.copy.layers.binary_search(&layer.name).is_ok()));
        }
        let mut layers = Layers::new(&self.copy.files, usable, self.to.request.offload_to.is_some());
        layers.history_from = self.history_from;
        Ok(layers)
    }

    fn needs_archive(&self, gap: &Range<Lsn>) -> bool {
        self.history_from.is_none() && self.copy.offloaded().any(|name| coverage::overlaps(name, gap))
    }

    fn missing(&self, gap: &Range<Lsn>) -> ArchiveError {
        if self.needs_archive(gap) {
            return self.copy.error(ErrorKind::NotFound, OFFLOADED);
        }
        let remark = match self.history_from {
            Some(_) => "the archive of --history-from lacks them too",
            None => "--history-from reads them from the original cluster's archive",
        };
        self.copy.error(ErrorKind::InvalidData, &format!("{}; {remark}", describe_gap(gap)))
    }

    fn too_early(&self, needed: Lsn, reach: Lsn) -> ArchiveError {
        let why = format!(
            "its checkpoint and history files need the log up to LSN {needed}, but the restore would end at {reach}; \
             restore the archive or another node's directory instead"
        );
        self.copy
            .error(if self.lsn.is_some() { ErrorKind::InvalidInput } else { ErrorKind::InvalidData }, &why)
    }
}

impl Base {
    fn read(file: &Path) -> Result<Base, OpenError> {
        let (about, info) = checkpoint::inspect(file)?;
        Ok(Base { about: Some(about), whole: info.whole, layers_end: checkpoint::layers_end(file)? })
    }
}

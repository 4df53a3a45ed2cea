//! Point-in-time restore into the data directory of a new cluster.

pub(crate) mod data_copy;
mod destination;
mod layers;
mod offload;
pub(crate) mod request;
mod salvage;
mod staging;

use std::ops::ControlFlow;

use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::{OpenError, Record, RecordInfo, checkpoint};
use tracing::warn;
use uuid::Uuid;

use self::destination::{Destination, Point};
use self::layers::Layers;
use self::request::{RestoreOutcome, RestoreRequest};
pub use self::salvage::Salvaged;
use self::staging::Staging;
use crate::contents::{Checkpoint, Contents, Extent};
use crate::history::warn_skipped;
use crate::{Archive, ArchiveError, Log};

/// Which state is restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// The latest state in the archive.
    End,
    /// Changes up to that LSN.
    Lsn(Lsn),
    /// Changes made at or before that time, in Unix ms on the RW's clock.
    Time(u64),
}

/// Where replay stops.
#[derive(Clone, Copy)]
struct Target {
    until: Until,
    /// The log up to here is restored, whatever its times.
    lsn: Lsn,
}

impl Target {
    fn includes(self, end: Lsn, time_ms: u64) -> bool {
        end <= self.lsn || matches!(self.until, Until::Time(until_ms) if time_ms <= until_ms)
    }
}

/// What was restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The cluster's name.
    pub cluster: String,
    /// The new cluster's id.
    pub cluster_id: Uuid,
    /// The end of the last restored record.
    pub lsn: Lsn,
    /// The time of that record, in Unix ms.
    pub time_ms: u64,
    /// The archive has later log or a later checkpoint, beyond a gap.
    pub is_cut_short: bool,
    /// The archive has no later record. Changes between this one and a requested time may be missing.
    pub is_last: bool,
    /// The number of shards.
    pub shards: u64,
    /// The number of entries.
    pub entries: u64,
    /// The size of the entries' data.
    pub data_bytes: u64,
}

struct Replay {
    last: LastRecord,
    /// Replay stopped at a record after the requested point.
    is_over: bool,
    /// It stopped at a corrupt record.
    damage: Option<ArchiveError>,
}

/// What all attempts of one restore share.
struct Job<'a> {
    archive: &'a Archive,
    contents: Contents,
    log: Log,
    to: Destination<'a>,
    target: Target,
    /// Why the requested time is ambiguous.
    doubts: Vec<String>,
}

impl Archive {
    async fn restore_completely(
        &self,
        request: RestoreRequest<'_>,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<RestoreOutcome, ArchiveError> {
        let until = request.until;
        let job = Job::new(self, request).await?;
        let (mut layers, mut why) = (job.layers(false), ArchiveError::Nothing);
        for begin in job.bases() {
            let (extents, end) = job.log_from(begin);
            let needed = begin.map_or(Lsn::new(1), |checkpoint| checkpoint.whole);
            let needed = if let Until::Lsn(lsn) = until { needed.max(lsn) } else { needed };
            if end < needed {
                if end > Lsn::ZERO && matches!(why, ArchiveError::Nothing) {
                    why = ArchiveError::TooShort { end };
                }
                continue;
            }
            let (whole, layers_end) = begin.map(|begin| (begin.whole, begin.layers_end)).unwrap_or_default();
            let staging = Staging::new(&job.to.dir, whole)?;
            let rest = replay_bytes(begin, &extents);
            let advance = |fetched, total| progress(fetched, total + rest);
            let fetched = match layers.fetch(&staging, layers_end, job.target.lsn.min(end), advance).await? {
                Ok(fetched) => fetched,
                Err(gap) => {
                    let remark = "`headwater archive verify` lists what can be restored, and `headwater restore \
                                  --salvage` restores the rest";
                    let (error, from) =
                        (self.missing_layers(&gap, remark), begin.map_or(Lsn::ZERO, |begin| begin.from));
                    warn!(%error, checkpoint = %from, "skipping a checkpoint without its history files");
                    if !why.is_corruption() {
                        why = layers.corruption.pop().unwrap_or(error);
                    }
                    continue;
                }
            };
            let progress = |done, total| progress(fetched + done, fetched + total);
            let replay = match job.replay(&staging, begin, &extents, &progress).await {
                Err(error @ ArchiveError::Open(OpenError::Checkpoint { .. } | OpenError::Version { .. })) => {
                    warn!(%error, "skipping an unreadable checkpoint in the archive");
                    why = error;
                    continue;
                }
                Ok(Replay { damage: Some(error), .. }) => return Err(error),
                replay => replay?,
            };
            let is_cut_short = job.is_cut_short(&replay, end);
            // The gap may hold changes from before the requested time.
            if is_cut_short && job.has_gap(end) && matches!(until, Until::Time(_)) {
                return Err(ArchiveError::TooShort { end });
            }
            let progress = |done, total| progress(rest + done, rest + total);
            return job.finish(&staging, &replay, &layers, is_cut_short, progress).await;
        }
        Err(why)
    }
}

impl<'a> Job<'a> {
    async fn new(archive: &'a Archive, request: RestoreRequest<'a>) -> Result<Job<'a>, ArchiveError> {
        let mut contents = archive.stable_contents().await?;
        let log = archive.salvage_log(&mut contents, warn_skipped).await?.ok_or(ArchiveError::Nothing)?;
        let to = Destination::open(request).await?;
        let until = request.until;
        let (lsn, doubts) = match until {
            Until::End => (Lsn::new(u64::MAX), Vec::new()),
            Until::Lsn(lsn) => (lsn, Vec::new()),
            Until::Time(time_ms) => archive.find_time(&contents, &log.history, time_ms).await?,
        };
        Ok(Job { archive, contents, log, to, target: Target { until, lsn }, doubts })
    }

    /// The checkpoints up to the target, newest first, and then the start of the log.
    fn bases(&self) -> Vec<Option<&Checkpoint>> {
        let checkpoints = self.contents.checkpoints_of(&self.log.history);
        checkpoints.filter(|checkpoint| checkpoint.whole <= self.target.lsn).map(Some).chain([None]).collect()
    }

    fn layers(&self, accepts_gaps: bool) -> Layers<'a> {
        let usable = self.contents.layers_of(&self.log.history);
        let mut layers = Layers::new(self.archive, usable, self.to.request.offload_to.is_some());
        layers.accepts_gaps = accepts_gaps;
        layers
    }

    /// The log after `begin` up to the first gap, and its end.
    fn log_from(&self, begin: Option<&Checkpoint>) -> (Vec<Extent<'_>>, Lsn) {
        self.contents.log_from(&self.log.history, begin.map_or(Lsn::ZERO, |begin| begin.from))
    }

    /// Whether the archive has log beyond a gap at `end`.
    fn has_gap(&self, end: Lsn) -> bool {
        self.contents.log_end(&self.log.history) > end
            || self.contents.orphans(&self.log.history).next().is_some()
    }

    /// Whether `replay` lacks changes, because its log stops at `end`.
    fn is_cut_short(&self, replay: &Replay, end: Lsn) -> bool {
        // Checkpoints are uploaded sooner than log. One that is ahead shows that changes are missing.
        let is_behind =
            self.contents.checkpoints_of(&self.log.history).any(|checkpoint| checkpoint.whole > end);
        !replay.is_over && (self.has_gap(end) || is_behind)
    }

    async fn replay(
        &self,
        staging: &Staging,
        begin: Option<&Checkpoint>,
        extents: &[Extent<'_>],
        progress: &(impl Fn(u64, u64) + Send + Sync),
    ) -> Result<Replay, ArchiveError> {
        let (archive, log, target) = (self.archive, &self.log, self.target);
        let (total, state) = (replay_bytes(begin, extents), &staging.state);
        let mut last = LastRecord::default();
        if let Some(begin) = begin {
            last = archive
                .read_checkpoint(log, begin, &staging.path, |path| checkpoint::load(path, state))
                .await?;
            staging.advance(last.lsn)?;
        }
        let mut fetched = replay_bytes(begin, &[]);
        progress(fetched, total);
        let advance = |bytes| {
            fetched += bytes;
            progress(fetched, total);
        };
        let apply = |info: &RecordInfo, record: Record| {
            if !target.includes(info.end, info.time_ms) {
                return Ok(ControlFlow::Break(()));
            }
            let replayed = record.apply_with(state.record(info.end, Some(info.time_ms)).replaying());
            replayed.map_err(|what| ArchiveError::Replay { lsn: info.end, what: what.to_string() })?;
            staging.advance(info.end)?;
            Ok(ControlFlow::Continue(()))
        };
        let (is_over, damage) = match archive.read_log(&log.history, extents, &mut last, advance, apply).await
        {
            // The corrupt record comes after the requested point.
            Err(ArchiveError::Damaged { lsn, .. }) if target.until == Until::Lsn(lsn) => (true, None),
            Err(error @ ArchiveError::Damaged { .. }) => (false, Some(error)),
            read => (read?.is_break(), None),
        };
        Ok(Replay { last, is_over, damage })
    }

    async fn finish(
        &self,
        staging: &Staging,
        replay: &Replay,
        layers: &Layers<'_>,
        is_cut_short: bool,
        progress: impl Fn(u64, u64),
    ) -> Result<RestoreOutcome, ArchiveError> {
        let history = &self.log.history;
        let had_layers = self.contents.layers.iter().any(|layer| layer.is_in(history))
            || self.contents.checkpoints_of(history).any(|checkpoint| checkpoint.layers_end > Lsn::ZERO);
        let mut warnings = Vec::new();
        let commit = self.to.request.choose_mode(&mut warnings, |warnings| {
            self.archive.mode_at(&self.contents, history, replay.last.epoch, warnings)
        })?;
        let point = Point {
            log: self.log.clone(),
            last: replay.last,
            commit,
            had_layers,
            is_cut_short,
            is_last: !replay.is_over,
        };
        let mut data = self.to.finish(staging, layers, point, progress).await?;
        data.ambiguities.clone_from(&self.doubts);
        Ok(RestoreOutcome { data, commit, warnings })
    }
}

fn replay_bytes(begin: Option<&Checkpoint>, extents: &[Extent<'_>]) -> u64 {
    extents.iter().map(|extent| extent.to.since(extent.from)).chain(begin.map(|begin| begin.bytes)).sum()
}

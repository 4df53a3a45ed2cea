//! Point-in-time restore into the data directory of a new cluster.

mod offload;
mod salvage;
mod staging;

use std::fs;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::checkpoint::{self, Metadata};
use headwater_wal::{AnyRecord, AnyRecordInfo, DataDir, OpenError};
use tracing::{info, warn};
use uuid::Uuid;

pub use self::salvage::Salvaged;
use self::staging::Staging;
use crate::contents::{Checkpoint, Contents, Extent};
use crate::history::warn_skipped;
use crate::names::EpochDir;
use crate::{Archive, ArchiveError, ArchivedLayer, Log, coverage};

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

/// The archive's layers, less those that a download has found corrupt or deleted.
struct Layers {
    usable: Vec<ArchivedLayer>,
    corruption: Vec<ArchiveError>,
    /// Whether a range without a valid layer becomes a missing one, instead of failing the attempt.
    accepts_gaps: bool,
    /// If the restore offloads: those for which the current attempt has stubs.
    offloaded: Option<Vec<ArchivedLayer>>,
}

/// What all attempts of one restore share.
struct Job<'a> {
    archive: &'a Archive,
    contents: Contents,
    log: Log,
    dir: DataDir,
    offload_to: Option<&'a Archive>,
    target: Target,
    /// Why the requested time is ambiguous.
    doubts: Vec<String>,
}

impl Archive {
    /// Restores the state as of `until` into `dir`, which must hold no log, for the RW of a new cluster.
    ///
    /// Every byte is verified, and from log format 3 on, older entries go to history files instead of memory.
    /// `progress` receives the bytes fetched and their total. If a time is ambiguous, the likeliest point is restored,
    /// and the reasons are returned too. With `offload_to`, the history files go to that archive instead of `dir`.
    ///
    /// The original cluster may still run or return, with other records at the same LSNs (E2). A new cluster
    /// id keeps their nodes and archives apart. With only a new epoch, like a PostgreSQL timeline, the
    /// original's ROs would quarantine their newer state.
    pub async fn restore_into(
        &self,
        dir: &Path,
        offload_to: Option<&Archive>,
        until: Until,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<(Restored, Vec<String>), ArchiveError> {
        let job = Job::new(self, dir, offload_to, until).await?;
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
            let (staging, rest) = (Staging::new(&job.dir, whole)?, replay_bytes(begin, &extents));
            let advance = |fetched, total| progress(fetched, total + rest);
            let fetched = match self
                .restore_layers(&staging, &mut layers, layers_end, job.target.lsn.min(end), advance)
                .await?
            {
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
            let restored = job.finish(&staging, &replay, &layers, is_cut_short, progress).await?;
            return Ok((restored, job.doubts.clone()));
        }
        Err(why)
    }

    /// Fetches layers up to `end` for a replay that stops at `lsn`. Returns their size, or a range without a valid one.
    async fn restore_layers(
        &self,
        staging: &Staging,
        layers: &mut Layers,
        end: Lsn,
        lsn: Lsn,
        progress: impl Fn(u64, u64),
    ) -> Result<Result<u64, Range<Lsn>>, ArchiveError> {
        let mut fetched = 0;
        layers.offloaded.iter_mut().for_each(Vec::clear);
        'choose: loop {
            let (chosen, gaps) = coverage::available(&layers.usable, staging.store.end()..end, lsn);
            if let Some(gap) = gaps.into_iter().next().filter(|_| !layers.accepts_gaps) {
                return Ok(Err(gap));
            }
            let total = fetched + chosen.iter().map(|layer| layer.bytes).sum::<u64>();
            for layer in chosen {
                progress(fetched, total);
                match self.restore_layer(staging, layers, &layer).await {
                    Err(error) if error.is_corruption() || error.is_not_found() => {
                        warn!(%error, "skipping an unreadable history file in the archive");
                        layers.usable.retain(|other| *other != layer);
                        layers.corruption.extend(Some(error).filter(ArchiveError::is_corruption));
                        continue 'choose;
                    }
                    restored => restored?,
                }
                fetched += layer.bytes;
            }
            staging.store.require(end);
            return Ok(Ok(fetched));
        }
    }

    /// Verifies `layer`, and extends the store with it or its stub. A range before it is marked as missing.
    async fn restore_layer(
        &self,
        staging: &Staging,
        layers: &mut Layers,
        layer: &ArchivedLayer,
    ) -> Result<(), ArchiveError> {
        let Some(offloaded) = &mut layers.offloaded else {
            let file = self.fetch_layer(layer, &staging.path).await?;
            staging.store.require(layer.name.from);
            staging.store.extend(&file)?;
            // The file is still there if only a part of it was copied.
            let _ = fs::remove_file(&file.path);
            return Ok(());
        };
        let file = self.verified_copy(layer).await?;
        staging.store.require(layer.name.from);
        staging.store.extend_offloaded(&[layer.name])?;
        offloaded.push(layer.clone());
        if layers.accepts_gaps {
            staging.fill_last_stub(&file)?;
        }
        Ok(())
    }
}

impl<'a> Job<'a> {
    async fn new(
        archive: &'a Archive,
        dir: &Path,
        offload_to: Option<&'a Archive>,
        until: Until,
    ) -> Result<Job<'a>, ArchiveError> {
        let mut contents = archive.stable_contents().await?;
        let log = archive.salvage_log(&mut contents, warn_skipped).await?.ok_or(ArchiveError::Nothing)?;
        let dir = DataDir::open(dir)?;
        if dir.has_log()? {
            return Err(ArchiveError::NotEmpty(dir.path().display().to_string()));
        }
        if let Some(target) = offload_to {
            target.check_unused(|other| other.node == dir.node()).await?;
        }
        let (lsn, doubts) = match until {
            Until::End => (Lsn::new(u64::MAX), Vec::new()),
            Until::Lsn(lsn) => (lsn, Vec::new()),
            Until::Time(time_ms) => archive.find_time(&contents, &log.history, time_ms).await?,
        };
        Ok(Job { archive, contents, log, dir, offload_to, target: Target { until, lsn }, doubts })
    }

    /// The checkpoints up to the target, newest first, and then the start of the log.
    fn bases(&self) -> Vec<Option<&Checkpoint>> {
        let checkpoints = self.contents.checkpoints_of(&self.log.history);
        checkpoints.filter(|checkpoint| checkpoint.whole <= self.target.lsn).map(Some).chain([None]).collect()
    }

    fn layers(&self, accepts_gaps: bool) -> Layers {
        let (usable, offloaded) =
            (self.contents.layers_of(&self.log.history), self.offload_to.map(|_| Vec::new()));
        Layers { usable, corruption: Vec::new(), accepts_gaps, offloaded }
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
        let apply = |info: &AnyRecordInfo, record: AnyRecord| {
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

    /// Copies the offloaded layers, and writes the checkpoint from which the new cluster's RW starts.
    async fn finish(
        &self,
        staging: &Staging,
        replay: &Replay,
        layers: &Layers,
        is_cut_short: bool,
        progress: impl Fn(u64, u64),
    ) -> Result<Restored, ArchiveError> {
        let (dir, from) = (&self.dir, replay.last);
        if from.lsn == Lsn::ZERO {
            return Err(ArchiveError::Nothing);
        }
        if from.lsn < staging.store.horizon() {
            return Err(ArchiveError::TooShort { end: from.lsn });
        }
        if let Some((target, offloaded)) = self.offload_to.zip(layers.offloaded.as_ref()) {
            let own = EpochDir { epoch: from.epoch, node: dir.node(), id: None };
            self.archive.copy_layers(offloaded, target, own, progress).await?;
        }
        let Log { cluster, segment_bytes, mut history, .. } = self.log.clone();
        let had_layers = self.contents.layers.iter().any(|layer| layer.is_in(&history))
            || self.contents.checkpoints_of(&history).any(|checkpoint| checkpoint.layers_end > Lsn::ZERO);
        history.0.retain(|epoch| epoch.epoch <= from.epoch);
        if let Some(current) = history.0.last_mut() {
            // The new cluster has no leases to wait for, and this directory's node is its first RW.
            (current.node, current.lease_ms) = (dir.node(), 0);
        }
        let cluster_id = Uuid::new_v4();
        let about = Metadata { cluster, cluster_id, segment_bytes, history, from };
        let checkpoint::Info { shards, entries, data_bytes, .. } =
            staging.install(dir, &about, had_layers)?;
        info!(dir = %dir.path().display(), lsn = %from.lsn, "restored");
        let (cluster, lsn, time_ms) = (about.cluster, from.lsn, from.time_ms);
        let is_last = !replay.is_over;
        Ok(Restored { cluster, cluster_id, lsn, time_ms, is_cut_short, is_last, shards, entries, data_bytes })
    }
}

fn replay_bytes(begin: Option<&Checkpoint>, extents: &[Extent<'_>]) -> u64 {
    extents.iter().map(|extent| extent.to.since(extent.from)).chain(begin.map(|begin| begin.bytes)).sum()
}

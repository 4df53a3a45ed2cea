//! Point-in-time restore into the data directory of a new cluster.

mod offload;
mod staging;

use std::fs;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::checkpoint::{self, Metadata};
use headwater_wal::{AnyRecord, AnyRecordInfo, DataDir, OpenError};
use tracing::{info, warn};
use uuid::Uuid;

use self::staging::Staging;
use crate::contents::{Checkpoint, Extent};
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
}

/// The archive's layers, less those that a download has found corrupt or deleted.
struct Layers {
    usable: Vec<ArchivedLayer>,
    corruption: Option<ArchiveError>,
    /// If the restore offloads: those for which the current attempt has stubs.
    offloaded: Option<Vec<ArchivedLayer>>,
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
        let mut contents = self.stable_contents().await?;
        let log = self.salvage_log(&mut contents, warn_skipped).await?.ok_or(ArchiveError::Nothing)?;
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
            Until::Time(time_ms) => self.find_time(&contents, &log.history, time_ms).await?,
        };
        let target = Target { until, lsn };
        // Try the checkpoints from newest to oldest, then the start of the log.
        let candidates =
            contents.checkpoints_of(&log.history).filter(|checkpoint| checkpoint.whole <= target.lsn);
        let candidates = Vec::from_iter(candidates.map(Some).chain([None]));
        let mut why = ArchiveError::Nothing;
        let mut layers =
            Layers { usable: contents.layers_of(&log.history), corruption: None, offloaded: None };
        let had_layers = !layers.usable.is_empty()
            || contents.checkpoints_of(&log.history).any(|checkpoint| checkpoint.layers_end > Lsn::ZERO);
        for begin in candidates {
            let from = begin.map_or(Lsn::ZERO, |checkpoint| checkpoint.from);
            let (extents, end) = contents.log_from(&log.history, from);
            let needed = begin.map_or(Lsn::new(1), |checkpoint| checkpoint.whole);
            let needed = if let Until::Lsn(lsn) = until { needed.max(lsn) } else { needed };
            if end < needed {
                if end > Lsn::ZERO && matches!(why, ArchiveError::Nothing) {
                    why = ArchiveError::TooShort { end };
                }
                continue;
            }
            let (whole, layers_end) = begin.map(|begin| (begin.whole, begin.layers_end)).unwrap_or_default();
            let (staging, rest) = (Staging::new(&dir, whole)?, replay_bytes(begin, &extents));
            layers.offloaded = offload_to.map(|_| Vec::new());
            let advance = |fetched, total| progress(fetched, total + rest);
            let fetched = match self
                .restore_layers(&staging, &mut layers, layers_end, target.lsn.min(end), advance)
                .await?
            {
                Ok(fetched) => fetched,
                Err(gap) => {
                    let error =
                        self.missing_layers(&gap, "`headwater archive verify` lists what can be restored");
                    warn!(%error, checkpoint = %from, "skipping a checkpoint without its history files");
                    if !why.is_corruption() {
                        why = layers.corruption.take().unwrap_or(error);
                    }
                    continue;
                }
            };
            let progress = |done, total| progress(fetched + done, fetched + total);
            let replay = match self.replay(&staging, &log, begin, &extents, target, &progress).await {
                Err(error @ ArchiveError::Open(OpenError::Checkpoint { .. } | OpenError::Version { .. })) => {
                    warn!(%error, "skipping an unreadable checkpoint in the archive");
                    why = error;
                    continue;
                }
                replay => replay?,
            };
            // The gap may hold changes from before the requested time.
            let has_gap =
                contents.log_end(&log.history) > end || contents.orphans(&log.history).next().is_some();
            // Checkpoints are uploaded sooner than log. One that is ahead shows that changes are missing.
            let is_behind = contents.checkpoints_of(&log.history).any(|checkpoint| checkpoint.whole > end);
            let is_cut_short = !replay.is_over && (has_gap || is_behind);
            if is_cut_short && has_gap && matches!(until, Until::Time(_)) {
                return Err(ArchiveError::TooShort { end });
            }
            if replay.last.lsn == Lsn::ZERO {
                return Err(ArchiveError::Nothing);
            }
            if replay.last.lsn < staging.store.horizon() {
                return Err(ArchiveError::TooShort { end: replay.last.lsn });
            }
            if let Some((target, offloaded)) = offload_to.zip(layers.offloaded) {
                let own = EpochDir { epoch: replay.last.epoch, node: dir.node(), id: None };
                self.copy_layers(&offloaded, target, own, |done, total| progress(rest + done, rest + total))
                    .await?;
            }
            return Ok((
                bootstrap_cluster(&dir, log.clone(), &staging, &replay, had_layers, is_cut_short)?,
                doubts,
            ));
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
        while staging.store.end() < end {
            let chosen = match coverage::choose(&layers.usable, staging.store.end()..end, lsn) {
                Ok(chosen) => chosen,
                Err(gap) => return Ok(Err(gap)),
            };
            let total = fetched + chosen.iter().map(|layer| layer.bytes).sum::<u64>();
            for layer in chosen {
                progress(fetched, total);
                let file = match layers.offloaded {
                    Some(_) => self.verify_layer(&layer).await.map(|()| None),
                    None => self.fetch_layer(&layer, &staging.path).await.map(Some),
                };
                let file = match file {
                    Err(error) if error.is_corruption() || error.is_not_found() => {
                        warn!(%error, "skipping an unreadable history file in the archive");
                        layers.usable.retain(|other| *other != layer);
                        if error.is_corruption() {
                            layers.corruption = Some(error);
                        }
                        break;
                    }
                    file => file?,
                };
                fetched += layer.bytes;
                if let Some(file) = file {
                    staging.store.extend(&file)?;
                    // The file is still there if only a part of it was copied.
                    let _ = fs::remove_file(&file.path);
                } else {
                    staging.store.extend_offloaded(&[layer.name])?;
                    layers.offloaded.get_or_insert_default().push(layer);
                }
            }
        }
        Ok(Ok(fetched))
    }

    async fn replay(
        &self,
        staging: &Staging,
        log: &Log,
        begin: Option<&Checkpoint>,
        extents: &[Extent<'_>],
        target: Target,
        progress: &(impl Fn(u64, u64) + Send + Sync),
    ) -> Result<Replay, ArchiveError> {
        let (total, state) = (replay_bytes(begin, extents), &staging.state);
        let mut last = LastRecord::default();
        if let Some(begin) = begin {
            last =
                self.read_checkpoint(log, begin, &staging.path, |path| checkpoint::load(path, state)).await?;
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
        let is_over = match self.read_log(&log.history, extents, &mut last, advance, apply).await {
            // The corrupt record comes after the requested point.
            Err(ArchiveError::Damaged { lsn, .. }) if target.until == Until::Lsn(lsn) => true,
            read => read?.is_break(),
        };
        Ok(Replay { last, is_over })
    }
}

fn replay_bytes(begin: Option<&Checkpoint>, extents: &[Extent<'_>]) -> u64 {
    extents.iter().map(|extent| extent.to.since(extent.from)).chain(begin.map(|begin| begin.bytes)).sum()
}

/// Writes the checkpoint from which the new cluster's RW starts.
fn bootstrap_cluster(
    dir: &DataDir,
    log: Log,
    staging: &Staging,
    replay: &Replay,
    had_layers: bool,
    is_cut_short: bool,
) -> Result<Restored, ArchiveError> {
    let Log { cluster, segment_bytes, mut history, .. } = log;
    let (cluster_id, from) = (Uuid::new_v4(), replay.last);
    history.0.retain(|epoch| epoch.epoch <= from.epoch);
    if let Some(current) = history.0.last_mut() {
        // The new cluster has no leases to wait for, and this directory's node is its first RW.
        (current.node, current.lease_ms) = (dir.node(), 0);
    }
    let about = Metadata { cluster, cluster_id, segment_bytes, history, from };
    let written = staging.install(dir, &about, had_layers)?;
    info!(dir = %dir.path().display(), lsn = %from.lsn, "restored");
    let checkpoint::Info { shards, entries, data_bytes, .. } = written;
    let (cluster, lsn, time_ms, is_last) = (about.cluster, from.lsn, from.time_ms, !replay.is_over);
    Ok(Restored { cluster, cluster_id, lsn, time_ms, is_cut_short, is_last, shards, entries, data_bytes })
}

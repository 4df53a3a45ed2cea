//! Turns a replayed state into the data directory of a new cluster.

use headwater_protocol::{EpochStart, LastRecord, Lsn};
use headwater_wal::checkpoint::{Info, Metadata};
use headwater_wal::{DataDir, StoredMode};
use tracing::info;
use uuid::Uuid;

use super::layers::Layers;
use super::request::RestoreRequest;
use super::staging::{Losses, Staging};
use super::{Restored, Salvaged};
use crate::names::EpochDir;
use crate::{ArchiveError, Log};

/// A locked directory without a log.
pub(super) struct Destination<'a> {
    pub(super) dir: DataDir,
    pub(super) request: RestoreRequest<'a>,
}

/// Where in the source a replay has ended.
pub(super) struct Point {
    pub(super) log: Log,
    pub(super) last: LastRecord,
    pub(super) commit: Option<StoredMode>,
    /// Whether the original had evicted entries.
    pub(super) had_layers: bool,
    pub(super) is_cut_short: bool,
    pub(super) is_last: bool,
}

impl<'a> Destination<'a> {
    pub(super) async fn open(request: RestoreRequest<'a>) -> Result<Destination<'a>, ArchiveError> {
        let dir = DataDir::open(request.dir)?;
        Staging::undo_partial_install(&dir)?;
        if dir.has_log()? {
            return Err(ArchiveError::NotEmpty(dir.path().display().to_string()));
        }
        if let Some(target) = request.offload_to {
            target.check_unused(|other| other.node == dir.node()).await?;
        }
        Ok(Destination { dir, request })
    }

    /// Copies the offloaded layers, and writes the checkpoint from which the new cluster's RW starts.
    pub(super) async fn finish(
        &self,
        staging: &Staging,
        layers: &Layers<'_>,
        point: Point,
        progress: impl Fn(u64, u64),
    ) -> Result<Salvaged, ArchiveError> {
        let Point { log, last: from, commit, had_layers, is_cut_short, is_last } = point;
        let dir = &self.dir;
        if from.lsn == Lsn::ZERO {
            return Err(ArchiveError::Nothing);
        }
        if from.lsn < staging.store.horizon() {
            return Err(ArchiveError::TooShort { end: from.lsn });
        }
        // The mode is durable before the checkpoint, so no crash leaves the data without it.
        dir.reset_for_new_cluster(commit)?;
        if let Some(target) = self.request.offload_to {
            let own = EpochDir { epoch: from.epoch, node: dir.node(), id: None };
            layers.copy_offloaded(target, own, progress).await?;
        }
        let Log { cluster, segment_bytes, mut history, .. } = log;
        history.0.retain(|epoch| epoch.epoch <= from.epoch);
        if let Some(current) = history.0.last_mut() {
            // The new cluster has no leases to wait for, and this directory's node is its first RW.
            *current = EpochStart { node: dir.node(), lease_ms: 0, id: None, ..*current };
        }
        let cluster_id = Uuid::new_v4();
        let about = Metadata { cluster: cluster.clone(), cluster_id, segment_bytes, history, from };
        let Info { shards, entries, data_bytes, .. } = staging.install(dir, &about, had_layers)?;
        let LastRecord { lsn, time_ms, .. } = from;
        info!(dir = %dir.path().display(), %lsn, "restored");
        let Losses { lost_ranges, lost_entries, endangered_heads } =
            if layers.accepts_gaps { staging.losses(dir)? } else { Default::default() };
        Ok(Salvaged {
            restored: Restored {
                cluster,
                cluster_id,
                lsn,
                time_ms,
                is_cut_short,
                is_last,
                shards,
                entries,
                data_bytes,
            },
            ambiguities: Vec::new(),
            lost_ranges,
            lost_entries,
            endangered_heads,
            damage: layers.corruption.iter().map(ToString::to_string).collect(),
        })
    }
}

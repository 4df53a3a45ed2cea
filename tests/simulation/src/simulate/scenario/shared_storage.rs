//! Seeds with an archive, to which their nodes may also offload history files.

use std::time::Duration;

use headwater_archive::{Archive, ArchiveError, PrunePlan};
use headwater_harness::cluster::eventually;
use headwater_harness::offload::archive_read_bytes;
use tracing::info;

use super::{Cluster, NODES, PATIENCE};
use crate::kernel;

/// It is on no host's disk, so it survives a power loss. The path is absolute, but the same in every run.
pub(super) const ARCHIVE: &str = "/proc/self/cwd/archive";
pub(super) const ARCHIVE_EVERY: &str = "200ms";
/// Long enough for an RW to replace an object that it has offloaded.
const OPERATOR_DELAY: Duration = Duration::from_secs(10);

impl Cluster {
    /// In two of three seeds, no node keeps a full copy.
    pub(super) fn offload_above(&self, node: usize) -> &'static str {
        let all: [_; NODES] = ["0", "16KiB", if self.outcome.seed.is_multiple_of(3) { "off" } else { "0" }];
        all[node]
    }

    /// Keeps only the newest checkpoint, so the result does not depend on the files' real modification times.
    pub(super) async fn prune(&mut self) -> Result<(), String> {
        self.remove_abandoned_branch().await?;
        let failed = |error| format!("cannot prune the archive: {error}");
        let archive = Archive::open(ARCHIVE).map_err(failed)?;
        // A checkpoint from a clock that is ahead never expires, and `prune` stops at a damaged object.
        let may_be_empty = self.outcome.faults.contains_key("clock");
        let may_fail = self.has_damaged_archive();
        let plan =
            eventually("a checkpoint is archived", async || match archive.plan_prune(u64::MAX).await {
                Err(ArchiveError::Nothing) | Ok(PrunePlan { base: None, .. }) => {
                    (may_be_empty || may_fail).then_some(Ok(None))
                }
                Err(error) if may_fail && is_damage(&error) => {
                    info!(%error, "the damaged archive is not pruned");
                    Some(Ok(None))
                }
                plan => Some(plan.map(Some)),
            });
        let Some(plan) = plan.await.map_err(failed)? else { return Ok(()) };
        info!(objects = plan.objects(), "pruning the archive");
        *self.outcome.faults.entry("prune".into()).or_default() += u32::from(plan.objects() > 0);
        archive.prune(&plan).await.map_err(failed)
    }

    pub(super) async fn check_shared_storage(&mut self) -> Result<(), String> {
        self.remove_abandoned_branch().await?;
        let read_all = async {
            let mut bytes = 0;
            for node in &self.nodes {
                bytes += archive_read_bytes(node, PATIENCE).await?;
            }
            Ok::<_, String>(bytes)
        };
        self.outcome.archive_read_bytes += tokio::select! {
            biased;
            bytes = read_all => bytes?,
            never = self.delete_corrupt_objects(), if self.has_damaged_archive() => match never {},
        };
        Ok(())
    }

    pub(super) fn has_damaged_archive(&self) -> bool {
        self.outcome.faults.contains_key("damaged-archive")
    }

    /// Does what the manual tells an operator to do with a corrupt object that the RW has not offloaded itself.
    pub(super) async fn delete_corrupt_objects(&self) -> ! {
        loop {
            tokio::time::sleep(OPERATOR_DELAY).await;
            for node in &self.nodes {
                let error = node.status().await.history.and_then(|history| history.offload_error);
                if let Some(object) =
                    error.as_ref().and_then(|error| error.strip_suffix(" is corrupt in the archive"))
                {
                    let deleted = kernel::outside(|| std::fs::remove_file(object));
                    info!(object, ?deleted, "the operator deletes a corrupt object");
                }
            }
        }
    }
}

/// Whether a corrupt or missing object explains `error`.
fn is_damage(error: &ArchiveError) -> bool {
    match error {
        ArchiveError::History { .. } | ArchiveError::TooShort { .. } => true,
        ArchiveError::Place { why, .. } => why.contains("until the RW has replaced them"),
        error => error.is_corruption(),
    }
}

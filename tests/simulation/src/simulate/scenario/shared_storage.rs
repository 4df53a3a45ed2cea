//! Seeds whose nodes offload their history files to an archive.

use headwater_archive::{Archive, ArchiveError, PrunePlan};
use headwater_harness::cluster::eventually;
use headwater_harness::offload::archive_read_bytes;
use tracing::info;

use super::{Cluster, NODES, PATIENCE};

/// Lower seeds have no archive.
const FIRST_SEED: u64 = 3000;
/// It is on no host's disk, so it survives a power loss. The path is absolute, but the same in every run.
pub(super) const ARCHIVE: &str = "/proc/self/cwd/archive";
pub(super) const ARCHIVE_EVERY: &str = "200ms";

impl Cluster {
    pub(super) fn offloads(&self) -> bool {
        self.outcome.seed >= FIRST_SEED && self.evicts() && self.outcome.seed % 8 < 4
    }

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
        let plan =
            eventually("a checkpoint is archived", async || match archive.plan_prune(u64::MAX).await {
                Err(ArchiveError::Nothing) | Ok(PrunePlan { base: None, .. }) => None,
                plan => Some(plan),
            });
        let plan = plan.await.map_err(failed)?;
        info!(objects = plan.objects(), "pruning the archive");
        *self.outcome.faults.entry("prune".into()).or_default() += u32::from(plan.objects() > 0);
        archive.prune(&plan).await.map_err(failed)
    }

    pub(super) async fn check_shared_storage(&mut self) -> Result<(), String> {
        self.remove_abandoned_branch().await?;
        for node in &self.nodes {
            self.outcome.archive_read_bytes += archive_read_bytes(node, PATIENCE).await?;
        }
        Ok(())
    }
}

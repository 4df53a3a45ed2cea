//! Prunes the archive while the nodes read from it.

use std::time::{Duration, SystemTime};

use headwater_archive::Archive;

use super::Chaos;

/// The archive is pruned after this many faults.
const FAULTS_PER_PRUNE: u64 = 3;
/// So short that a node can still have stubs of the deleted files.
const KEEP: Duration = Duration::from_secs(1);

impl Chaos {
    /// All ROs must have caught up: a lagging one that is promoted by force may need the deleted files.
    pub(super) async fn prune_if_due(&mut self) -> Result<(), String> {
        if !self.report.faults.values().sum::<u64>().is_multiple_of(FAULTS_PER_PRUNE) {
            return Ok(());
        }
        let keep_from = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(KEEP);
        let failed = |error| format!("cannot prune the archive: {error}");
        let archive = Archive::open(&self.cluster.archive().display().to_string()).map_err(failed)?;
        let plan = archive.plan_prune(keep_from.as_millis() as u64).await.map_err(failed)?;
        archive.prune(&plan).await.map_err(failed)?;
        self.report.pruned_objects += plan.objects();
        self.say(format!("   pruned {} objects from the archive", plan.objects()));
        Ok(())
    }
}

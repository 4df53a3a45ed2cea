//! Takes a backup while a client writes, and turns it into the disks of a new cluster.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use headwater_archive::{Archive, ArchiveError, DataCopy, RestoreRequest, Until};
use headwater_harness::accidents::Testbed;
use headwater_harness::cluster::eventually;
use headwater_harness::files::{copy_all, snapshot_all};
use headwater_harness::snapshot::Snapshot;
use headwater_protocol::status::{NodeStatus, ProblemKind};
use headwater_protocol::{CommitMode, Epoch, Lsn};
use tokio::time::timeout;
use tracing::info;

use super::ledger::Ledger;
use crate::kernel;
use crate::simulate::features::Feature;
use crate::simulate::scenario::doubt::flushed_max;
use crate::simulate::scenario::{Cluster, NODES};

/// The most entries that the ledger gets before the backup starts, and again while it is taken.
const ENTRIES_MAX: u64 = 20;

/// What a new cluster starts from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Source {
    /// Each node starts from a copy of its own disk.
    AllDisks,
    /// A restore of this node's data directory.
    Directory(usize),
    /// A restore of the archive's latest state.
    Archive,
    /// A restore of the archive up to [`Backup::durable`].
    ArchiveAtLsn,
}

impl Source {
    /// Its name in reports.
    fn name(self) -> &'static str {
        match self {
            Source::AllDisks => "all-disks",
            Source::Directory(_) => "directory",
            Source::Archive => "archive",
            Source::ArchiveAtLsn => "archive-at-lsn",
        }
    }
}

/// Copies of the disks and the archive from one instant, and what a cluster must have that starts from them.
pub(super) struct Backup {
    /// The name of the procedure, and of the directory with the copies.
    pub(super) name: &'static str,
    /// The problems in the original's status.
    pub(super) problems: Vec<ProblemKind>,
    /// The scenario has damaged the original's archive. The status may report that only after the backup.
    pub(super) has_damaged_archive: bool,
    source: Source,
    /// The source has the log up to here.
    durable: Lsn,
    /// The original's epoch.
    epoch: Epoch,
    /// The copy of the RW's disk proves that no write after this LSN was acknowledged.
    acknowledged_max: Lsn,
    /// Whether the copies are file system snapshots, which a node cannot tell from its original disk.
    is_snapshot: bool,
    pub(super) ledger: Ledger,
    ledger_entries: RangeInclusive<u64>,
    other_shards: Snapshot,
}

impl Backup {
    /// The path is absolute, but the same in every run.
    fn path(&self, file: &str) -> String {
        format!("/proc/self/cwd/{}/{file}", self.name)
    }

    fn disk(&self, node: usize) -> PathBuf {
        self.path(&node.to_string()).into()
    }

    pub(super) fn check(&self, mut contents: Snapshot) -> Result<(), String> {
        self.ledger.check(&mut contents, self.ledger_entries.clone())?;
        let mut names = contents.keys().chain(self.other_shards.keys());
        match names.find(|name| contents.get(*name) != self.other_shards.get(*name)) {
            Some(name) => Err(format!("{name} differs from the original's")),
            None => Ok(()),
        }
    }

    /// F11. Whether the new RW, with this `report`, lacks a record that is torn in a snapshot of the original RW's disk. If ROs
    /// acknowledge from memory, no disk shows whether that write was acknowledged.
    pub(super) fn lacks_torn_record(&self, report: &NodeStatus) -> bool {
        let is_from_memory = matches!(report.commit, Some(CommitMode::Received(_) | CommitMode::Applied(_)));
        let mut ends = report.failover.epochs.iter();
        self.source == Source::AllDisks
            && self.is_snapshot
            && is_from_memory
            && ends.any(|end| end.epoch == self.epoch && end.lsn < self.acknowledged_max)
    }

    /// Does what `headwater restore` does.
    async fn restore(
        &self,
        to: &Path,
        was_offloaded: bool,
        offload_to: Option<&str>,
    ) -> Result<(), ArchiveError> {
        let archive = Archive::open(&self.path("archive"))?;
        let offload_to = offload_to.map(Archive::open).transpose()?;
        let mut request = RestoreRequest::new(to);
        request.offload_to = offload_to.as_ref();
        if self.source == Source::ArchiveAtLsn {
            request.until = Until::Lsn(self.durable);
        }
        let outcome = match self.source {
            Source::Directory(node) => {
                let place = Archive::open(&self.path(&format!("{node}/data")))?;
                let copy = DataCopy::at(&place).await?.ok_or(ArchiveError::Nothing)?;
                copy.restore(request, was_offloaded.then_some(&archive), |_, _| {}).await?
            }
            _ => request.restore_archive(&archive, |_, _| {}).await?,
        };
        info!(?outcome, "restore finished");
        Ok(())
    }
}

impl Cluster {
    pub(super) fn draw_restore_source(&mut self) -> Source {
        let mut sources = vec![Source::Directory(self.chance.usize(..NODES))];
        // A damaged archive may need a salvage.
        if self.site.archive.is_some() && !self.has_missing_archive() && !self.has(Feature::Damage) {
            sources.extend([Source::Archive, Source::ArchiveAtLsn]);
        }
        sources[self.chance.usize(..sources.len())]
    }

    pub(super) fn has_missing_archive(&self) -> bool {
        self.site.archive.as_ref().is_some_and(|archive| !Path::new(archive).exists())
    }

    /// Returns at the instant of the backup, perhaps with a write of the ledger in flight.
    pub(super) async fn back_up(&mut self, name: &'static str, source: Source) -> Result<Backup, String> {
        info!(?source, "taking a backup");
        self.count(&format!("{name}-from-{}", source.name()));
        let problems = Vec::from_iter(self.problems().await.iter().map(|problem| problem.kind));
        let other_shards = self.contents(0).await?;
        let client = self.client();
        let mut ledger = Ledger::new(name);
        ledger.append(&client, self.chance.u64(1..=ENTRIES_MAX)).await?;
        let durable = client.position();
        let durable_entries = ledger.acknowledged();
        let rw = self.rw().await.ok_or("the cluster has no RW")?;
        let epoch = self.nodes[rw].status().await.epoch;
        self.until_source_has(source, durable).await;

        if source == Source::ArchiveAtLsn {
            // The restore must leave these out.
            ledger.append(&client, 3).await?;
            self.until_source_has(source, client.position()).await;
        }
        let duration = Duration::from_millis(self.chance.u64(..40));
        timeout(duration, ledger.append(&client, ENTRIES_MAX)).await.unwrap_or(Ok(()))?;
        let ledger_entries = match source {
            Source::AllDisks => ledger.acknowledged()..=ledger.acknowledged() + 1,
            Source::Directory(_) | Source::Archive => durable_entries..=ledger.acknowledged() + 1,
            Source::ArchiveAtLsn => durable_entries..=durable_entries,
        };
        let acknowledged_max = flushed_max(&self.site.data_dir(rw));
        let is_snapshot = !self.chance.bool();
        let backup = Backup {
            name,
            problems,
            has_damaged_archive: self.has_damaged_archive(),
            source,
            durable,
            epoch,
            acknowledged_max,
            is_snapshot,
            ledger,
            ledger_entries,
            other_shards,
        };
        let copy = if is_snapshot { snapshot_all } else { copy_all };
        let copied = kernel::outside(|| {
            (0..NODES).try_for_each(|node| copy(&self.site.disk(node), &backup.disk(node)))?;
            let mut archive = self.site.archive.iter().filter(|_| !self.has_missing_archive());
            archive.try_for_each(|archive| copy_all(Path::new(archive), Path::new(&backup.path("archive"))))
        });
        copied.map_err(|error| format!("cannot take a backup: {error}"))?;
        Ok(backup)
    }

    async fn until_source_has(&self, source: Source, lsn: Lsn) {
        let has_lsn = async || {
            let rw = self.nodes[self.rw().await?].status().await;
            let has_lsn = match source {
                Source::AllDisks => true,
                Source::Directory(_) => {
                    rw.replicas.iter().filter(|ro| ro.persisted >= lsn).count() == NODES - 1
                }
                Source::Archive | Source::ArchiveAtLsn => {
                    rw.positions.archived? >= lsn && !rw.archive?.has_gap
                }
            };
            has_lsn.then_some(())
        };
        eventually("the backup's source has the latest write", has_lsn).await;
    }

    pub(super) fn install_disks(&self, backup: &Backup) -> Result<(), String> {
        (0..NODES).try_for_each(|node| self.install_disk(node, Some(&backup.disk(node))))
    }

    fn install_disk(&self, node: usize, disk: Option<&Path>) -> Result<(), String> {
        kernel::replace_disk(self.site.host(node), disk)
            .map_err(|error| format!("cannot replace a disk: {error}"))
    }

    /// Prepares the disks and settings of a cluster that must not share the original's archive.
    pub(super) async fn install(&mut self, backup: &Backup) -> Result<(), String> {
        if backup.source == Source::AllDisks {
            self.site.archive = self.site.offloads.then(|| backup.path("archive"));
            return self.install_disks(backup);
        }
        let was_offloaded = self.site.offloads;
        // The new cluster has no archive, one whose directory is missing, or one that works.
        self.site.archive = (self.chance.u32(..3) > 0).then(|| backup.path("new-archive"));
        let working_archive = self.site.archive.as_deref().filter(|_| self.chance.bool());
        if let Some(archive) = working_archive {
            fs::create_dir(archive).map_err(|error| format!("cannot create an archive: {error}"))?;
        }
        self.site.offloads &= working_archive.is_some();
        // An archive does not tell a `local` that came from the setting from `auto`.
        let needs_setting = self.features.commit == CommitMode::Local;
        self.site.sets_commit = (self.chance.bool() || needs_setting) && !self.has(Feature::AutoMode);
        let offload_to = working_archive.filter(|_| self.site.offloads && self.chance.bool());
        let disk = PathBuf::from(backup.path("restored"));
        let restored = backup.restore(&disk.join("data"), was_offloaded, offload_to).await;
        restored.map_err(|error| format!("cannot restore from {:?}: {error}", backup.source))?;
        (0..NODES).try_for_each(|node| self.install_disk(node, (node == 0).then_some(&disk)))
    }
}

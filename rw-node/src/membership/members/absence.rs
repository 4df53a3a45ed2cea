//! Records which members confirm no writes, so that a promotion after a power loss need not wait for them (F17).
//!
//! Invariant: a member counts toward no commit while a stored absence may name it.

use headwater_failover::membership::counted;
use headwater_failover::next_absentees;
use headwater_protocol::Lsn;
use headwater_protocol::status::Absence;
use headwater_wal::FileError;
use tracing::info;
use uuid::Uuid;

use super::{Inner, Members};

impl Members {
    /// The members that count in the list, and are detached.
    pub(crate) fn detached(&self) -> Vec<Uuid> {
        let list = self.list();
        let others = counted(&list, self.dir.node()).filter(|node| *node != self.dir.node());
        others.filter(|node| !self.replicas.has(*node)).collect()
    }

    /// Stores the absence of those members in `long_detached` that are still detached, and ends that of the members
    /// that have returned. `appended` reads the end of the log. Returns whether anything has changed.
    pub(crate) fn update_absence(
        &self,
        long_detached: &[Uuid],
        appended: impl FnOnce() -> Lsn,
    ) -> Result<bool, FileError> {
        let recorded = self.inner.lock().absent.clone();
        let confirming = self.replicas.attached() as usize;
        let next = next_absentees(&recorded, &self.detached(), long_detached, confirming, self.needed);
        if next == recorded && !self.inner.lock().is_absence_unsaved {
            return Ok(false);
        }
        // A failed write leaves either absence on the disk, so both sets stay excluded until one succeeds.
        let added = next.iter().filter(|node| !recorded.contains(node));
        self.exclude(recorded.iter().chain(added).copied().collect());
        // Read after the exclusion: no member in `next` can confirm a later record.
        let absence = Absence::new(self.list().epoch, appended(), next);
        let saved = self.dir.set_absence(Some(&absence).filter(|absence| !absence.nodes.is_empty()));
        self.inner.lock().is_absence_unsaved = saved.is_err();
        saved?;
        info!(absent = absence.nodes.len(), since = %absence.lsn, "absent members recorded");
        self.exclude(absence.nodes);
        Ok(true)
    }

    fn exclude(&self, absent: Vec<Uuid>) {
        let mut inner = self.inner.lock();
        inner.absent = absent;
        self.publish_counted(&inner);
    }

    /// Tells the committer which members count.
    pub(super) fn publish_counted(&self, inner: &Inner) {
        let counted = counted(&inner.list, self.dir.node());
        self.replicas.set_counted(counted.filter(|node| !inner.absent.contains(node)).collect());
    }
}

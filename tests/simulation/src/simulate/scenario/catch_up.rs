//! Notices whether the ROs that a commit needs are catching up. With a slow disk, that can take minutes (H6).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use headwater_harness::files_with_extension;
use headwater_protocol::Lsn;
use headwater_protocol::status::NodeStatus;

use crate::kernel;

/// The progress of the ROs during one outage.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The commit LSN when an RW first responded. Later records do not count, so that an RW which keeps shipping and never
    /// commits still fails the liveness check.
    target: Option<Lsn>,
    /// How much of the log up to `target` enough ROs have received.
    reached: Lsn,
    /// The newest segment that each detached RO has had, by its data directory.
    segments: BTreeMap<PathBuf, PathBuf>,
}

impl CatchUp {
    /// Returns whether the best `needed` ROs that are attached have come closer to the target.
    pub(super) fn has_advanced(&mut self, reports: &[NodeStatus], needed: usize) -> bool {
        let Some(rw) = reports.iter().max_by_key(|report| report.positions.visible) else { return false };
        let Some(committed) = rw.positions.visible else { return false };
        let target = *self.target.get_or_insert(committed);
        let mut received = Vec::from_iter(rw.replicas.iter().map(|ro| ro.received.min(target)));
        received.sort();
        let slowest_needed = received.into_iter().rev().take(needed).next_back();
        let earlier = self.reached;
        self.reached = earlier.max(slowest_needed.unwrap_or(earlier));
        self.reached > earlier && earlier > Lsn::ZERO
    }

    /// Returns whether the detached RO with this data directory has started another segment.
    ///
    /// It writes out what it has received before it attaches again. That is one or two segments of the default size, but dozens here.
    pub(super) fn has_written_more(&mut self, data_dir: &Path) -> bool {
        let segments = kernel::outside(|| files_with_extension(data_dir, &["wal"]));
        let Some(last) = segments.unwrap_or_default().pop() else { return false };
        let newest = self.segments.entry(data_dir.into()).or_insert_with(|| last.clone());
        let is_newer = last > *newest;
        if is_newer {
            *newest = last;
        }
        is_newer
    }
}

//! Collects the evidence on whether a cluster may wait for an absent member, because an acknowledged write could be lost without it (F17).
//!
//! A node's own doubt is not enough, and the rule that refuses a promotion is not used. The check reads the segment files
//! as each node found them, and determines which members can have had a write that no reachable log has.

use std::fs;
use std::path::Path;

use headwater_harness::{Conditions, LogEvidence, files_with_extension, health};
use headwater_protocol::Lsn;
use headwater_protocol::replication::Member;
use headwater_protocol::status::{LogPosition, NodeStatus};
use tracing::info;

use super::faults::Fault;
use super::{Cluster, NODES};
use crate::kernel;

// From `docs/internals/formats.md`.
const SEGMENT_HEADER_BYTES: usize = 4096;
const SENTINEL_FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
const UNBOUNDED: Lsn = Lsn::new(u64::MAX);

/// What the files of a node proved at its starts, since the cluster was last healthy.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Evidence {
    /// The node had flushed nothing beyond this LSN.
    flushed_max: Lsn,
}

impl Evidence {
    /// Call this before each start, because recovery erases a torn tail.
    pub(super) fn collect(&mut self, data_dir: &Path) {
        self.flushed_max = self.flushed_max.max(flushed_max(data_dir));
    }
}

/// The node with these files has flushed nothing beyond this LSN. In an intact log, that is its end.
pub(super) fn flushed_max(data_dir: &Path) -> Lsn {
    kernel::outside(|| first_sentinel(data_dir)).unwrap_or(UNBOUNDED)
}

/// The first sentinel in the last segment that has been written to.
fn first_sentinel(data_dir: &Path) -> Option<Lsn> {
    let segments = files_with_extension(data_dir, &["wal"]).ok()?;
    for segment in segments.iter().rev() {
        let first: u64 = segment.file_stem()?.to_str()?.parse().ok()?;
        let file = fs::read(segment).ok()?;
        let log = file.get(SEGMENT_HEADER_BYTES..).unwrap_or_default();
        if log != vec![0; log.len()] {
            let mut words = log.as_chunks::<8>().0.iter().zip((first..).step_by(8));
            let (_, lsn) =
                words.find(|(word, lsn)| **word == (lsn + 1).wrapping_mul(SENTINEL_FACTOR).to_le_bytes())?;
            return Some(Lsn::new(lsn));
        }
    }
    None
}

pub(super) fn log_end(report: &NodeStatus) -> Option<LogPosition> {
    report.failover.epochs.last().copied()
}

/// Whether the last RW has recorded that the members without a report confirmed nothing after `best`.
fn has_absence_of_others(reports: &[NodeStatus], best: LogPosition) -> bool {
    let is_present = |member: &Member| reports.iter().any(|report| report.node == member.node);
    let knows_no_later_epoch = reports.iter().all(|report| report.members.epoch <= best.epoch);
    let covers_others = |report: &NodeStatus| {
        let Some(absence) = report.failover.absence.as_ref() else {
            return false;
        };
        let is_covered = |member: &Member| is_present(member) || absence.nodes.contains(&member.node);
        absence.epoch == best.epoch && absence.lsn <= best.lsn && report.members.nodes.iter().all(is_covered)
    };
    knows_no_later_epoch && reports.iter().any(covers_others)
}

impl Cluster {
    /// Whether the members in `group` could lose an acknowledged write if they continued without the others.
    pub(super) async fn could_lose_a_write(
        &self,
        conditions: &Conditions,
        group: &[usize],
        faults: &[Fault],
    ) -> bool {
        // No evidence could justify a wait in these cases.
        if self.features.commit.replicas() == 0 || group.len() == NODES {
            return false;
        }
        let mut reports = Vec::new();
        for &node in group {
            let Ok(report) = health::status(&self.nodes[node]).await else { return false };
            reports.push(report);
        }
        let Some(best) = reports.iter().filter_map(log_end).max_by_key(|end| (end.epoch, end.lsn)) else {
            return false;
        };
        // The RW has had time to record that the third member confirmed nothing.
        let must_have_absence = faults == [Fault::BlackoutWhileOneIsDown];
        let absence_is_recorded = must_have_absence || has_absence_of_others(&reports, best);
        let knows_no_later_epoch = reports.iter().all(|report| report.members.epoch <= best.epoch);
        let mut logs = Vec::new();
        for (&node, report) in group.iter().zip(&reports) {
            let end = log_end(report).map_or(Lsn::ZERO, |end| end.lsn);
            let evidence = self.evidence[node];
            info!(node, %end, ?evidence, best = %best.lsn, "checking whether a write is at risk");
            let doubt = report.failover.doubt;
            logs.push(if doubt >= Some(best.epoch) && evidence.flushed_max > best.lsn {
                LogEvidence::MayHaveLostWrites
            } else if report.node == best.rw && knows_no_later_epoch {
                LogEvidence::IntactOnLastRw
            } else {
                LogEvidence::Intact
            });
        }
        conditions.could_lose_a_write(&logs, absence_is_recorded)
    }
}

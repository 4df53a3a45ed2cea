//! Keeps only a selection of the state.
//!
//! Invariant: a selected shard equals the RW's, unless it has `newest` entries or more. It may then lack older ones.
//! Its bounds and size are still the RW's, unless that size is [unknown](headwater_shard_log::Cold::UNKNOWN_BYTES).

use headwater_protocol::embedded::Selection;
use headwater_protocol::{Seqno, ShardName};
use headwater_shard_log::{Change, ShardLog, Violation};
use headwater_wal::Record;

/// Whether the RW may have entries below `lo` in a shard that holds `[lo, head]` here.
#[inline]
pub fn may_be_trimmed(selection: &Selection, lo: Seqno, head: Seqno) -> bool {
    lo > Seqno::ZERO && selection.newest.is_some_and(|newest| head.get() - lo.get() >= newest.get() - 1)
}

/// Passes the selected part of `record` to `apply`, and then trims its shards.
pub(crate) fn apply_selected(
    selection: &Selection,
    mut record: Record,
    log: &ShardLog,
    apply: impl FnOnce(Record) -> Result<(), Violation>,
) -> Result<(), Violation> {
    match &mut record {
        Record::Change(Change::Append { shard, .. } | Change::Truncate { shard, .. }) => {
            if !selection.includes(shard.as_str()) {
                return Ok(());
            }
            let shard = shard.clone();
            apply(record).map(|()| trim(selection, log, &shard))
        }
        Record::Commit(steps) => {
            steps.retain(|step| selection.includes(step.shard.as_str()));
            let shards: Vec<ShardName> = steps.iter().map(|step| step.shard.clone()).collect();
            apply(record).map(|()| shards.iter().for_each(|shard| trim(selection, log, shard)))
        }
        _ => apply(record),
    }
}

fn trim(selection: &Selection, log: &ShardLog, shard: &ShardName) {
    if let Some(newest) = selection.newest {
        log.keep_newest(shard, newest.get());
    }
}

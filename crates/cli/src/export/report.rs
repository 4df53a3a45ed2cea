//! The output of `export`.

use std::path::Path;
use std::time::Duration;

use headwater_protocol::text::Name;
use headwater_protocol::{Lsn, Seqno, ShardName};
use serde::Serialize;

use super::files::Written;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Output, Verdict};
use crate::units;

#[derive(Serialize, Debug)]
pub(super) struct Report {
    /// The LSN of the snapshot, if the export is one.
    lsn: Option<Lsn>,
    exported: u64,
    failed: u64,
    entries: u64,
    bytes: u64,
    seconds: f64,
    shards: Vec<ShardReport>,
    /// Shards that were deleted during the export.
    deleted: Vec<ShardName>,
}

#[derive(Serialize, Debug)]
pub(super) struct ShardReport {
    shard: ShardName,
    first: Option<Seqno>,
    last: Option<Seqno>,
    entries: u64,
    bytes: u64,
    error: Option<String>,
}

impl ShardReport {
    pub(super) fn new(shard: &ShardName, result: &Result<Written, Failure>) -> ShardReport {
        let written = result.as_ref().ok();
        ShardReport {
            shard: shard.clone(),
            first: written.map(|written| written.first),
            last: written.map(|written| written.last),
            entries: written.map_or(0, |written| written.last.get() - written.first.get() + 1),
            bytes: written.map_or(0, |written| written.bytes),
            error: result.as_ref().err().map(Failure::to_string),
        }
    }
}

impl Report {
    pub(super) fn new(
        lsn: Option<Lsn>,
        shards: Vec<ShardReport>,
        deleted: Vec<ShardName>,
        took: Duration,
    ) -> Report {
        let failed = shards.iter().filter(|shard| shard.error.is_some()).count() as u64;
        Report {
            lsn,
            exported: shards.len() as u64 - failed,
            failed,
            entries: shards.iter().map(|shard| shard.entries).sum(),
            bytes: shards.iter().map(|shard| shard.bytes).sum(),
            seconds: took.as_secs_f64(),
            shards,
            deleted,
        }
    }

    pub(super) fn exit(&self) -> Exit {
        if self.failed == 0 { Exit::Done } else { Exit::Failed }
    }

    /// A table of the shards, then the totals.
    pub(super) fn people(&self, out: Output, dir: &Path) -> String {
        let mut table = out.table(["shard", "outcome", "seqnos", "size"], &["size"]);
        for shard in &self.shards {
            let outcome = match &shard.error {
                None => out.verdict(Verdict::Ok, "exported"),
                Some(error) => out.verdict(Verdict::Fail, error),
            };
            let versions = match (shard.first, shard.last) {
                (Some(first), Some(last)) => format!("{first} to {last}"),
                _ => String::new(),
            };
            let name = Name(shard.shard.as_str());
            table.add_row([name.into(), outcome, versions.into(), units::bytes(shard.bytes).into()]);
        }
        let snapshot = self.lsn.map_or("not a snapshot".into(), |lsn| format!("snapshot at LSN {lsn}"));
        format!(
            "{table}\n{} exported to {}, {} failed; {}, {} in {}; {snapshot}",
            units::of(self.exported, "shard", "shards"),
            Name(&dir.to_string_lossy()),
            units::count(self.failed),
            units::of(self.entries, "entry", "entries"),
            units::bytes(self.bytes),
            units::time(Duration::from_secs_f64(self.seconds)),
        )
    }
}

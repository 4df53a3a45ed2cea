//! The output of `import`.

use std::time::Duration;

use headwater_protocol::Seqno;
use headwater_protocol::text::Name;
use serde::Serialize;

use crate::exit::Exit;
use crate::logs::Logs;
use crate::output::{Output, Verdict};
use crate::units;

/// The result of an import.
#[derive(Serialize, Debug)]
pub(crate) struct Report {
    /// Logs that added entries.
    pub(crate) imported: u64,
    /// Logs that the cluster already had in full.
    pub(crate) already_there: u64,
    /// Logs that could not be imported.
    pub(crate) failed: u64,
    /// Entries that were added.
    pub(crate) entries_added: u64,
    /// Skipped files and directories.
    pub(crate) ignored: u64,
    /// Whether the directory is an export that matches its manifest.
    verified: bool,
    /// Problems that did not prevent the import.
    warnings: Vec<String>,
    /// Elapsed time.
    pub(crate) seconds: f64,
    /// Each log.
    pub(crate) shards: Vec<ShardReport>,
}

/// The result for one log.
#[derive(Serialize, Debug)]
pub(crate) struct ShardReport {
    /// The shard.
    pub(crate) shard: String,
    /// How it ended.
    pub(crate) outcome: Outcome,
    /// The first version in the directory.
    pub(crate) first: Option<Seqno>,
    /// The last version in the directory.
    pub(crate) last: Option<Seqno>,
    /// Versions in the directory.
    pub(crate) entries: u64,
    /// Entries that were added.
    pub(crate) added: u64,
    /// Bytes of the entries that were added.
    pub(crate) bytes: u64,
    /// Why it was not imported.
    pub(crate) error: Option<String>,
    /// Whether a write's outcome is unknown.
    #[serde(skip)]
    pub(super) unknown: bool,
}

/// How the import of one log ended.
#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    /// Entries were added.
    Imported,
    /// Nothing was left to add.
    AlreadyThere,
    /// See the error.
    Error,
}

impl ShardReport {
    pub(super) fn new(shard: String) -> ShardReport {
        ShardReport {
            shard,
            outcome: Outcome::Error,
            first: None,
            last: None,
            entries: 0,
            added: 0,
            bytes: 0,
            error: None,
            unknown: false,
        }
    }
}

impl Report {
    pub(super) fn new(shards: Vec<ShardReport>, logs: &Logs, took: Duration) -> Report {
        let count = |outcome| shards.iter().filter(|shard| shard.outcome == outcome).count() as u64;
        Report {
            imported: count(Outcome::Imported),
            already_there: count(Outcome::AlreadyThere),
            failed: count(Outcome::Error),
            entries_added: shards.iter().map(|shard| shard.added).sum(),
            ignored: logs.ignored,
            verified: logs.verified,
            warnings: logs.warnings.clone(),
            seconds: took.as_secs_f64(),
            shards,
        }
    }

    /// The exit code of the worst outcome.
    pub(super) fn exit(&self) -> Exit {
        match self.failed {
            0 => Exit::Done,
            _ if self.shards.iter().any(|shard| shard.unknown) => Exit::Unknown,
            _ => Exit::Failed,
        }
    }

    /// Logs that the cluster now has in full.
    pub(crate) fn complete(&self) -> impl Iterator<Item = &ShardReport> {
        self.shards.iter().filter(|shard| shard.outcome != Outcome::Error)
    }

    /// Valid logs whose import failed. Excludes invalid input, such as a log with a gap.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = &ShardReport> {
        self.shards.iter().filter(|shard| shard.outcome == Outcome::Error && shard.first.is_some())
    }

    /// A table of the shards, then the totals.
    pub(crate) fn people(&self, out: Output) -> String {
        let mut table = out.table(["shard", "outcome", "seqnos", "added", "size"], &["added", "size"]);
        for shard in &self.shards {
            let (verdict, outcome) = match (shard.outcome, &shard.error) {
                (Outcome::Imported, _) => (Verdict::Ok, "imported".into()),
                (Outcome::AlreadyThere, _) => (Verdict::Ok, "up to date".into()),
                (Outcome::Error, error) => (Verdict::Fail, error.clone().unwrap_or_default()),
            };
            let versions = match (shard.first, shard.last) {
                (Some(first), Some(last)) => format!("{first} to {last}"),
                _ => String::new(),
            };
            table.add_row([
                Name(&shard.shard).into(),
                out.verdict(verdict, outcome),
                versions.into(),
                units::count(shard.added).into(),
                units::bytes(shard.bytes).into(),
            ]);
        }
        format!(
            "{table}\n{} imported, {} up to date, {} failed; {} added in {}; {} ignored; {}",
            units::of(self.imported, "shard", "shards"),
            units::count(self.already_there),
            units::count(self.failed),
            units::of(self.entries_added, "entry", "entries"),
            units::time(Duration::from_secs_f64(self.seconds)),
            units::of(self.ignored, "other file or directory", "other files and directories"),
            if self.verified { "checksums verified" } else { "checksums not verified" },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(outcomes: &[(Outcome, bool)]) -> Report {
        let shards = outcomes.iter().map(|(outcome, unknown)| ShardReport {
            unknown: *unknown,
            outcome: *outcome,
            ..ShardReport::new("s".into())
        });
        Report::new(shards.collect(), &Logs { ignored: 3, ..Logs::default() }, Duration::from_millis(5))
    }

    #[test]
    fn the_exit_code_is_that_of_the_worst_shard() {
        use Outcome::{AlreadyThere, Error, Imported};
        assert_eq!(report(&[(Imported, false), (AlreadyThere, false)]).exit(), Exit::Done);
        assert_eq!(report(&[(Imported, false), (Error, false)]).exit(), Exit::Failed);
        assert_eq!(report(&[(Error, false), (Error, true)]).exit(), Exit::Unknown);
    }

    #[test]
    fn an_invalid_log_is_not_unfinished() {
        let mut report =
            report(&[(Outcome::Imported, false), (Outcome::Error, false), (Outcome::Error, false)]);
        report.shards[2].first = Some(Seqno::ZERO);
        assert_eq!(report.unfinished().count(), 1);
    }

    #[test]
    fn json_has_the_sums_and_each_shard() {
        let json =
            serde_json::to_value(report(&[(Outcome::AlreadyThere, false), (Outcome::Error, false)])).unwrap();
        for (key, number) in [("imported", 0), ("already_there", 1), ("failed", 1), ("ignored", 3)] {
            assert_eq!(json[key], number, "{key}");
        }
        assert_eq!(json["shards"][0]["outcome"], "already-there");
        assert!(json["shards"][0].get("unknown").is_none());
    }
}

//! `headwater archive`: verification and retention.

use std::time::Duration;

use clap::Subcommand;
use headwater_archive::Archive;
use headwater_protocol::text::Message;
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::{time, units};

#[derive(Subcommand, Debug)]
pub(crate) enum ArchiveCommand {
    /// Verify checksums and list the points that can be restored; exits with 6 on corruption or a gap
    #[command(after_long_help = help!("archive-verify"))]
    Verify {
        /// The archive: a directory or s3://BUCKET/PREFIX
        #[arg(env = "HEADWATER_ARCHIVE")]
        archive: String,
    },
    /// Delete the objects that no restore within the retention period needs
    #[command(after_long_help = help!("archive-prune"))]
    Prune {
        /// The archive: a directory or s3://BUCKET/PREFIX
        #[arg(env = "HEADWATER_ARCHIVE")]
        archive: String,
        /// The retention period, such as 30d: every point since then stays restorable
        #[arg(long, value_name = "DURATION", value_parser = headwater_settings::duration)]
        keep: Duration,
        /// Report what would be deleted, and delete nothing
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) async fn run(out: Output, command: ArchiveCommand) -> Result<Exit, Failure> {
    match command {
        ArchiveCommand::Verify { archive } => verify(out, &Archive::open(&archive)?).await,
        ArchiveCommand::Prune { archive, keep, dry_run } => {
            prune(out, &Archive::open(&archive)?, keep, dry_run).await
        }
    }
}

async fn verify(out: Output, archive: &Archive) -> Result<Exit, Failure> {
    let progress = out.progress("verify", 0);
    let found = archive.verify(|done, total| progress.set_of(done, total)).await?;
    drop(progress);
    let (exit, verdict) = match found.problems.len() {
        0 => (Exit::Done, "no problems".to_owned()),
        count => (Exit::Damaged, units::of(count as u64, "problem", "problems")),
    };
    Ok(out.outcome(exit, &found, || {
        let ranges = found.ranges.iter().map(|range| {
            let (from, to) = (time::format(range.from_time_ms), time::format(range.to_time_ms));
            format!("restorable: {from} to {to} (LSN {} to {})\n", range.from_lsn, range.to_lsn)
        });
        let problems = found.problems.iter().map(|problem| format!("problem: {}\n", Message(problem)));
        let warnings = found.warnings.iter().map(|warning| format!("warning: {warning}\n"));
        let checkpoints = units::of(found.checkpoints, "valid checkpoint", "valid checkpoints");
        let files = match found.history_files {
            0 => String::new(),
            count => units::of(count, "valid history file", "valid history files") + ", ",
        };
        let summary = format!("read {}: {checkpoints}, {files}{verdict}", units::bytes(found.bytes));
        ranges.chain(warnings).chain(problems).chain([summary]).collect()
    }))
}

async fn prune(out: Output, archive: &Archive, keep: Duration, dry_run: bool) -> Result<Exit, Failure> {
    let keep_from_ms = archive.period_start(keep).await?;
    let plan = archive.plan_prune(keep_from_ms).await?;
    if !dry_run {
        archive.prune(&plan).await?;
    }
    if !plan.unknown_directories.is_empty() {
        out.note(format_args!(
            "warning: these directories are kept, because their cluster is unknown: {}",
            plan.unknown_directories.join(", ")
        ));
    }
    let oldest_time_ms = plan.base.as_ref().map(|base| base.time_ms);
    let json = json!({
        "keep_from_ms": keep_from_ms, "oldest_time_ms": oldest_time_ms,
        "objects": plan.objects(), "bytes": plan.bytes, "dry_run": dry_run,
        "unknown_directories": plan.unknown_directories,
    });
    Ok(out.outcome(Exit::Done, &json, || match oldest_time_ms {
        None => format!("nothing to delete: no checkpoint is older than {}", time::format(keep_from_ms)),
        Some(oldest) => format!(
            "{} {} ({}) before the checkpoint of {}",
            if dry_run { "would delete" } else { "deleted" },
            units::of(plan.objects(), "object", "objects"),
            units::bytes(plan.bytes),
            time::format(oldest),
        ),
    }))
}

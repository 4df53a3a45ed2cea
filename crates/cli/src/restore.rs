//! `headwater restore`.

mod list;

use std::path::PathBuf;

use clap::Args;
use headwater_archive::{
    Archive, ArchiveError, DataCopy, RestoreOutcome, RestoreRequest, Restored, Salvaged, Until,
};
use headwater_protocol::text::{Name, needs_escape};
use headwater_protocol::{CommitMode, Lsn};
use headwater_wal::{OpenError, StoredMode};
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::time::{self, Time};
use crate::units;

/// The text output lists this many ranges of lost entries.
const LISTED_MAX: usize = 20;

/// What to restore, and where to.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The archive (a directory or s3://BUCKET/PREFIX), or a copy of a data directory
    #[arg(env = "HEADWATER_ARCHIVE")]
    archive: String,
    /// The data directory to create for the new cluster's RW; without it, the source's contents are listed
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Restore the changes up to this LSN
    #[arg(long, value_name = "LSN", requires = "to", conflicts_with = "time", value_parser = headwater_settings::number)]
    lsn: Option<u64>,
    /// Restore the changes up to this time, such as 2026-12-31T23:59:59+01:00; UTC if it has no offset
    #[arg(long, value_name = "TIME", requires = "to", value_parser = time::parse)]
    time: Option<Time>,
    /// Copy the history files to this new, empty archive instead of DIR, for a cluster with shared storage
    #[arg(long, value_name = "ARCHIVE", requires = "to")]
    offload_to: Option<String>,
    /// If the source is damaged, restore all that is readable and list what is lost
    #[arg(long, requires = "to")]
    salvage: bool,
    /// The new cluster's commit mode, instead of the original's; with local, one node serves alone
    #[arg(long, value_name = "MODE", requires = "to")]
    commit_mode: Option<CommitMode>,
    /// The original's archive, for the history files that a copied data directory lacks; it is only read
    #[arg(long, value_name = "ARCHIVE", requires = "to")]
    history_from: Option<String>,
}

pub(crate) async fn run(out: Output, args: RestoreArgs) -> Result<Exit, Failure> {
    let archive = Archive::open(&args.archive)?;
    // A missing directory has the exit code of an empty archive, so name the cause here.
    if let Err(error) = archive.check_directory().await {
        out.note(error);
    }
    let copy = DataCopy::at(&archive).await?;
    let Some(to) = args.to else { return list::run(out, &args.archive, &archive, copy.as_ref()).await };
    if copy.is_none() && args.history_from.is_some() {
        let why = format!(
            "--history-from applies only to a data directory, and {} is not one",
            Name(&args.archive)
        );
        return Err(Failure::Usage(why));
    }
    let source = if copy.is_some() { "directory" } else { "archive" };
    let until = match (args.lsn, args.time) {
        (Some(lsn), _) => Until::Lsn(Lsn::new(lsn)),
        (None, Some(Time { unix_ms, assumes_utc })) => {
            let remark = if assumes_utc { " (--time has no offset, so it is UTC)" } else { "" };
            out.note(format_args!("restoring to {}{remark}", time::format(unix_ms)));
            Until::Time(unix_ms)
        }
        (None, None) => Until::End,
    };
    let offload_to = args.offload_to.as_deref().map(Archive::open).transpose()?;
    let history_from = args.history_from.as_deref().map(Archive::open).transpose()?;
    let mut request = RestoreRequest::new(&to);
    request.offload_to = offload_to.as_ref();
    request.until = until;
    request.salvage = args.salvage;
    request.commit = args.commit_mode;
    let progress = out.progress("restore", 0);
    let advance = |done, total| progress.set_of(done, total);
    let outcome = match &copy {
        Some(copy) => copy.restore(request, history_from.as_ref(), advance).await,
        None => request.restore_archive(&archive, advance).await,
    };
    drop(progress);
    let RestoreOutcome { data, commit, warnings, .. } =
        outcome.map_err(|error| if args.salvage { error.into() } else { with_advice(error, source) })?;
    let doubts = &data.ambiguities;
    let salvaged = args.salvage.then_some(&data);
    let Restored { cluster, cluster_id, lsn, time_ms, is_cut_short, is_last, shards, entries, data_bytes } =
        data.restored.clone();
    let mut json = json!({
        "dir": to.display().to_string(), "cluster": cluster, "cluster_id": cluster_id,
        "lsn": lsn, "time_ms": time_ms, "is_cut_short": is_cut_short, "is_last": is_last,
        "shards": shards, "entries": entries, "data_bytes": data_bytes,
        "requested_time_ms": args.time.map(|time| time.unix_ms), "ambiguities": doubts,
        "commit": commit.map(|commit| commit.mode), "commit_pinned": commit.is_some_and(|commit| commit.pinned),
        "warnings": warnings,
    });
    warnings.iter().for_each(|warning| out.note(format_args!("warning: {warning}")));
    if let Some(Salvaged { lost_ranges, lost_entries, endangered_heads, damage, .. }) = salvaged {
        json["lost_ranges"] =
            lost_ranges.iter().map(|lsns| json!({ "from": lsns.start, "to": lsns.end })).collect();
        json["lost_entries"] = lost_entries
            .iter()
            .map(|(shard, seqnos)| json!({ "shard": shard.as_str(), "first": seqnos.start, "last": seqnos.end - 1 }))
            .collect();
        json["endangered_heads"] = endangered_heads
            .iter()
            .map(|(shard, seqno)| json!({ "shard": shard.as_str(), "seqno": seqno }))
            .collect();
        json["damage"] = json!(damage);
        damage.iter().for_each(|error| out.note(format_args!("warning: {error}")));
    }
    if !doubts.is_empty() {
        out.note(format_args!(
            "warning: the requested time is ambiguous: {}. Check the result; --lsn selects another point",
            doubts.join("; ")
        ));
    }
    if is_cut_short {
        out.note(format_args!("the {source} has a gap: the changes after LSN {lsn} were not restored"));
    }
    if is_last && args.time.is_some() {
        out.note(format_args!(
            "the restored log ends at {}; any changes between then and the requested time are missing",
            time::format(time_ms)
        ));
    }
    Ok(out.outcome(Exit::Done, &json, || {
        let shared = args.offload_to.as_ref().map(|to| format!(" --archive {} --offload-above 10GiB", shell_word(to)));
        format!(
            "restored up to LSN {lsn} ({}): {} with {}, {}\n{}\
             Start it with: rw-node --data-dir {} --cluster {}{}\n\
             Add your usual settings. This is a new cluster: give it {} new archive, start its ROs with empty data directories, and restart its clients.\n\
             {}\n\
             Any retention policies are restored too. To keep entries that have since expired, add --retention-every off.",
            time::format(time_ms),
            units::of(shards, "shard", "shards"),
            units::of(entries, "entry", "entries"),
            units::bytes(data_bytes),
            salvaged.map(describe_losses).unwrap_or_default(),
            shell_word(&to.to_string_lossy()),
            shell_word(&cluster),
            shared.as_deref().unwrap_or_default(),
            if shared.is_some() { "that" } else { "a" },
            describe_mode(commit),
        )
    }))
}

/// The new cluster's commit mode, and how its RW can serve without ROs.
fn describe_mode(commit: Option<StoredMode>) -> String {
    let Some(StoredMode { mode, pinned, .. }) = commit else {
        return "The original's commit mode is unknown: add it with --commit, or the mode is auto.".into();
    };
    if commit == Some(StoredMode::AUTO) {
        return "The commit mode is auto, unless the `commit` setting differs. The node serves alone, unless `peers` names others."
            .into();
    }
    let setting =
        if pinned { "whatever the `commit` setting" } else { "unless the `commit` setting differs" };
    let text = format!("The commit mode is {mode}, {setting}.");
    if mode == CommitMode::Local {
        return text;
    }
    let alone = if pinned {
        "start it and run `headwater --nodes ITS_ADDRESS commit-mode local`"
    } else {
        "start it with --commit local"
    };
    let ros = units::of(mode.replicas().into(), "RO", "ROs");
    format!(
        "{text} The RW needs {ros} to serve.\nTo use this node alone, {alone}, or restore with --commit-mode local."
    )
}

/// Names the flag that gets past the damage. The error for an archive's missing history files already does.
fn with_advice(error: ArchiveError, source: &str) -> Failure {
    if matches!(error, ArchiveError::Open(OpenError::SmallFile { .. })) {
        let advice = "If the original's commit mode is unreadable, pass it with --commit-mode".into();
        return Failure::Advised { failure: Failure::from(error).into(), advice, seqno: None };
    }
    let is_gap = matches!(error, ArchiveError::TooShort { .. });
    let is_history = matches!(error, ArchiveError::History { .. });
    match Failure::from(error) {
        failure if is_gap || (failure.exit() == Exit::Damaged && !is_history) => {
            let advice = format!(
                "If the {source} is damaged for good, pass --salvage to restore all that is readable"
            );
            Failure::Advised { failure: failure.into(), advice, seqno: None }
        }
        failure => failure,
    }
}

/// Complete lines, or nothing if no history is lost.
fn describe_losses(Salvaged { lost_ranges, lost_entries, endangered_heads, .. }: &Salvaged) -> String {
    let mut text = String::new();
    for lsns in lost_ranges {
        text += &format!("lost: the history from LSN {} to {}\n", lsns.start, lsns.end);
    }
    for (shard, seqnos) in lost_entries.iter().take(LISTED_MAX) {
        text += &format!("  {}: seqnos {} to {}\n", Name(shard.as_str()), seqnos.start, seqnos.end - 1);
    }
    if lost_entries.len() > LISTED_MAX {
        text += &format!("  and {} more; --json lists all\n", lost_entries.len() - LISTED_MAX);
    }
    if !lost_ranges.is_empty() {
        text += "Reads of these entries fail, and nodes report history-corrupt, until you truncate them.\n";
        text += "If they include a head, delete its shard, or append to it before the truncate.\n";
    }
    if !endangered_heads.is_empty() {
        let shards = units::of(endangered_heads.len() as u64, "shard", "shards");
        text += &format!(
            "Truncate them first: an append would lose the heads of {shards} too; --json lists them.\n"
        );
    }
    text
}

/// `text` as one argument of a command that the user can paste.
fn shell_word(text: &str) -> String {
    if text.contains(needs_escape) || text.chars().all(|c| c.is_alphanumeric() || "-_./:@%+=,".contains(c)) {
        Name(text).to_string()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

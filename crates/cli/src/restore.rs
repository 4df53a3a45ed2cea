use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use headwater_archive::{Archive, ArchiveError, Restored, Until};
use headwater_protocol::Lsn;
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

/// What to restore, and where to.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The archive, as the nodes' setting `archive` names it: a folder, or s3://BUCKET/PREFIX
    archive: String,
    /// The data directory to make, for an rw-node that begins a new cluster with it; without it, what could be restored is listed
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Only changes up to this LSN
    #[arg(long, value_name = "LSN", requires = "to", conflicts_with = "time")]
    lsn: Option<u64>,
    /// Only changes made at or before this time, as in 2026-12-31T23:59:59Z
    #[arg(long, value_name = "TIME", requires = "to", value_parser = humantime::parse_rfc3339_weak)]
    time: Option<SystemTime>,
}

/// Makes a new cluster's data directory of what an archive holds as of some LSN or time.
pub(crate) async fn run(out: Output, args: RestoreArgs) -> Result<Exit, Failure> {
    let archive = Archive::open(&args.archive)?;
    let Some(to) = args.to else { return list(out, &args.archive, &archive).await };
    let until = match (args.lsn, args.time) {
        (Some(lsn), _) => Until::Lsn(Lsn::new(lsn)),
        (None, Some(time)) => Until::Time(ms(time)),
        (None, None) => Until::End,
    };
    let progress = out.progress("restore", 0);
    let restored = archive.restore(&to, until, |done, total| progress.set_of(done, total)).await?;
    drop(progress);
    let Restored { cluster, cluster_id, lsn, time_ms, is_cut_short, is_last, shards, entries, data_bytes } =
        restored;
    let json = json!({
        "dir": to.display().to_string(), "cluster": cluster, "cluster_id": cluster_id,
        "lsn": lsn, "time_ms": time_ms, "is_cut_short": is_cut_short, "is_last": is_last,
        "shards": shards, "entries": entries, "data_bytes": data_bytes,
    });
    if is_cut_short {
        out.note(format_args!(
            "the archive has later log, behind a gap: what came after LSN {lsn} cannot be restored"
        ));
    }
    if is_last && args.time.is_some() {
        out.note(format_args!(
            "the archive has nothing after {}: what was written between then and the time asked for, if anything, is not in it",
            time(time_ms)
        ));
    }
    Ok(out.outcome(Exit::Done, &json, || {
        format!(
            "restored up to LSN {lsn}, of {}: {} with {}, {}\n\
             Start it with: rw-node --data-dir {} --cluster {cluster}\n\
             It is a cluster of its own: ROs of the old one join it with empty data directories, and clients that run need to be started again.",
            time(time_ms),
            units::of(shards, "shard", "shards"),
            units::of(entries, "entry", "entries"),
            units::bytes(data_bytes),
            to.display(),
        )
    }))
}

async fn list(out: Output, place: &str, archive: &Archive) -> Result<Exit, Failure> {
    let Some((log, end, checkpoints)) = archive.list().await? else {
        return Err(ArchiveError::Nothing.into());
    };
    let json = json!({
        "cluster": log.cluster, "cluster_id": log.cluster_id, "epochs": log.history, "end": end,
        "checkpoints": checkpoints.iter().map(|checkpoint| json!({
            "from": checkpoint.from, "whole": checkpoint.whole, "time_ms": checkpoint.time_ms, "bytes": checkpoint.bytes,
        })).collect::<Vec<_>>(),
    });
    out.emit(&json, || {
        let mut table = out.table(["checkpoint from LSN", "changes until", "size"], &["checkpoint from LSN", "size"]);
        for checkpoint in &checkpoints {
            table.add_row([
                units::count(checkpoint.from.get()),
                time(checkpoint.time_ms),
                units::bytes(checkpoint.bytes),
            ]);
        }
        let (cluster, id) = (&log.cluster, log.cluster_id);
        format!(
            "cluster {cluster} ({id})\n{table}\nThe log goes up to LSN {end}. Restore with: headwater restore {place} --to DIR [--lsn LSN | --time TIME]"
        )
    })?;
    Ok(Exit::Done)
}

fn ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

fn time(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms)).to_string()
}

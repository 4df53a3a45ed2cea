//! `headwater restore` without `--to`.

use headwater_archive::{Archive, ArchiveError, Checkpoint, CopyListing, DataCopy, Log};
use headwater_protocol::Lsn;
use headwater_protocol::text::Name;
use headwater_wal::layers::{LayerName, cover};
use serde_json::json;

use super::shell_word;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::{time, units};

struct Listing {
    log: Log,
    end: Lsn,
    checkpoints: Vec<Checkpoint>,
    layers: Vec<LayerName>,
    /// The size of the layers.
    bytes: u64,
}

async fn read(out: Output, archive: &Archive, copy: Option<&DataCopy>) -> Result<Listing, ArchiveError> {
    if let Some(copy) = copy {
        let CopyListing { log, end, checkpoints, layers, layer_bytes, warnings, .. } = copy.list().await?;
        warnings.iter().for_each(|warning| out.note(format_args!("warning: {warning}")));
        return Ok(Listing { log, end, checkpoints, layers, bytes: layer_bytes });
    }
    let (log, end, checkpoints) = archive.list().await?.ok_or(ArchiveError::Nothing)?;
    let layers = archive.layers(&log.history).await?;
    let bytes = layers.iter().map(|layer| layer.bytes).sum();
    Ok(Listing { log, end, checkpoints, layers: layers.iter().map(|layer| layer.name).collect(), bytes })
}

pub(super) async fn run(
    out: Output,
    place: &str,
    archive: &Archive,
    copy: Option<&DataCopy>,
) -> Result<Exit, Failure> {
    let Listing { log, end, checkpoints, layers, bytes } = read(out, archive, copy).await?;
    let files = layers.len() as u64;
    let remark = if copy.is_some() { "" } else { "; `headwater archive verify` lists the restorable times" };
    let time_flag = if copy.is_some() { "" } else { " | --time TIME" };
    let needed = checkpoints.iter().map(|checkpoint| checkpoint.layers_end).max().unwrap_or_default();
    for gap in cover(layers, Lsn::ZERO..needed).1 {
        out.note(format_args!(
            "warning: the history files from LSN {} to {} are missing",
            gap.start, gap.end
        ));
    }
    let json = json!({
        "cluster": log.cluster, "cluster_id": log.cluster_id, "epochs": log.history, "end": end,
        "checkpoints": checkpoints.iter().map(|checkpoint| json!({
            "from": checkpoint.from, "whole": checkpoint.whole, "time_ms": checkpoint.time_ms, "bytes": checkpoint.bytes,
            "history_end": checkpoint.layers_end,
        })).collect::<Vec<_>>(),
        "history_files": files, "history_bytes": bytes,
    });
    out.emit(&json, || {
        let mut table =
            out.table(["checkpoint from LSN", "last change", "size"], &["checkpoint from LSN", "size"]);
        for checkpoint in &checkpoints {
            table.add_row([
                units::count(checkpoint.from.get()),
                time::format(checkpoint.time_ms),
                units::bytes(checkpoint.bytes),
            ]);
        }
        let mut table = if checkpoints.is_empty() { "no checkpoint yet".into() } else { table.to_string() };
        if files > 0 {
            table +=
                &format!("\n{}, {}", units::of(files, "history file", "history files"), units::bytes(bytes));
        }
        let cluster = Name(&log.cluster);
        let id = log.cluster_id;
        let place = shell_word(place);
        format!(
            "cluster {cluster} ({id})\n{table}\nThe log ends at LSN {end}{remark}.\n\
             Restore with: headwater restore {place} --to DIR [--lsn LSN{time_flag}]"
        )
    })?;
    Ok(Exit::Done)
}

//! `headwater export`: writes a snapshot of shards to a directory from which `import` restores them.

mod destination;
mod fallback;
mod files;
mod report;
mod shard;
mod snapshot;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use futures_util::{StreamExt, stream};
use headwater_client::{ReadFrom, SnapshotReader};
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, ShardName, retention};

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::shards;
use destination::Destination;
use report::{Report, ShardReport};
use shard::{Exported, ShardCopy};
use snapshot::Copies;

/// Shards read concurrently.
const SHARDS_AT_ONCE: usize = 8;

/// Arguments of `export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// A new or empty directory; receives one file per entry and a manifest with checksums
    dir: PathBuf,
    /// Export only the shards whose names start with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
}

/// Exports shards. A failed shard does not stop the others, and is recorded in the manifest.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: ExportArgs) -> Result<Exit, Failure> {
    let started = Instant::now();
    destination::check_empty(&args.dir)?;
    let client = cluster.client(ReadFrom::Replicas).await?;
    let list = async || {
        shards::all(&client, &args.prefix, Consistency::Strong)
            .await
            .map_err(Failure::of("cannot list shards"))
    };
    let opened = SnapshotReader::open(&client, &args.prefix).await;
    let mut names: Vec<_> = match &opened {
        Ok((_, first)) => {
            first.shards.values().filter(|state| !state.deleted).map(|state| state.name.clone()).collect()
        }
        Err(_) => list().await?,
    };
    names.retain(is_exported);
    if crate::retention::first_limit(out, &client, names.iter().map(ShardName::as_str)).await.is_some() {
        out.note("warning: the export omits the retention policies; see `headwater retention list`");
    }
    if names.is_empty() && !args.prefix.is_empty() {
        out.note("warning: no shard matches --prefix; the export is empty");
    }
    let destination = Destination::create(&args.dir, &names)?;
    let progress = out.progress("export", names.len() as u64);
    let mut copies = Copies::default();
    for name in names {
        copies.reopen(name, &destination);
    }
    let lsn = match opened {
        Ok(opened) => copies.converge(&client, &args.prefix, opened, &destination, &progress).await,
        Err(error) => Err(error.into()),
    };
    if copies.pending.values().any(|copy| copy.is_unconfirmed) {
        // Another history can have other shards.
        for name in list().await?.into_iter().filter(is_exported) {
            copies.reopen(name, &destination);
        }
    }
    let done =
        stream::iter(copies.done.into_values()).map(ShardCopy::finish).buffer_unordered(SHARDS_AT_ONCE);
    let others = stream::iter(copies.pending.into_values())
        .map(|copy| fallback::export(&client, copy))
        .buffer_unordered(SHARDS_AT_ONCE)
        .inspect(|_| progress.step(1));
    let mut exported: Vec<_> = done.chain(others).collect().await;
    exported.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    destination.commit(&exported)?;
    drop(progress);
    if let Err(why) = &lsn {
        out.note(format_args!(
            "warning: the export is not a snapshot, and can hold part of an atomic commit: {why}"
        ));
    }
    let (mut shards, mut deleted) = (Vec::new(), Vec::new());
    for Exported { name, is_lost, result, .. } in exported {
        match result.transpose() {
            Some(result) => shards.push(ShardReport::new(&name, &result)),
            None if is_lost => out.note(format_args!(
                "warning: the cluster lost shard {} in a failover or rollback, or its tombstone expired; it is left out",
                Name(name.as_str())
            )),
            None => {
                out.note(format_args!(
                    "shard {} was deleted during the export, and is left out",
                    Name(name.as_str())
                ));
                deleted.push(name);
            }
        }
    }
    let report = Report::new(lsn.ok(), shards, deleted, started.elapsed());
    Ok(out.outcome(report.exit(), &report, || report.people(out, &args.dir)))
}

/// Nodes reject appends to the shard of the retention policies (T1), so no import could restore it.
fn is_exported(shard: &ShardName) -> bool {
    shard.as_str() != retention::SHARD
}

//! `headwater export`: writes shards to a directory from which `import` restores them.

mod destination;
mod report;
mod shard;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use futures_util::{StreamExt, stream};
use headwater_client::ReadFrom;
use headwater_protocol::Consistency;
use headwater_protocol::text::Name;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::shards;
use destination::Destination;
use report::{Report, ShardReport};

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
    let names = shards::all(&client, &args.prefix, Consistency::Strong)
        .await
        .map_err(Failure::of("cannot list shards"))?;
    if names.is_empty() && !args.prefix.is_empty() {
        out.note("warning: no shard matches --prefix; the export is empty");
    }
    let destination = Destination::create(&args.dir, &names)?;
    let progress = out.progress("export", names.len() as u64);
    let results: Vec<_> = stream::iter(names.iter().enumerate())
        .map(|(index, name)| shard::export(&client, name, destination.shard_dir(index)))
        .buffered(SHARDS_AT_ONCE)
        .inspect(|_| progress.step(1))
        .collect()
        .await;
    destination.commit(&results)?;
    drop(progress);
    let (mut shards, mut deleted) = (Vec::new(), Vec::new());
    for (name, result) in names.into_iter().zip(results) {
        match result.transpose() {
            Some(result) => shards.push(ShardReport::new(&name, &result)),
            None => {
                out.note(format_args!(
                    "shard {} was deleted during the export, and is left out",
                    Name(name.as_str())
                ));
                deleted.push(name);
            }
        }
    }
    let report = Report::new(shards, deleted, started.elapsed());
    Ok(out.outcome(report.exit(), &report, || report.people(out, &args.dir)))
}

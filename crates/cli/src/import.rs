//! `headwater import`: writes logs on disk to shards.

mod batch;
mod report;
mod shard;

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use futures_util::{StreamExt, stream};
use headwater_client::{Client, ReadFrom};

use crate::cluster::{ClusterArgs, CommitArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::logs::{self, Logs};
use crate::output::Output;
use crate::retention::first_limit;
pub(crate) use report::Report;

/// Shards written concurrently. Each shard's entries are written in order.
const SHARDS_AT_ONCE: usize = 8;

/// Arguments of `import`.
#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// An export, a Delta table or warehouse, or a directory of SHARD/NUMBER.json files
    dir: PathBuf,
    /// Import each subdirectory under its own name; do not detect Delta tables or verify an export
    #[arg(long)]
    plain: bool,
    #[command(flatten)]
    commit: CommitArgs,
}

/// Imports the logs in a directory.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: ImportArgs) -> Result<Exit, Failure> {
    let logs = if args.plain { logs::read_plain(&args.dir)? } else { logs::read(&args.dir)? };
    let client = cluster.client(ReadFrom::Replicas).await?.with_commit(args.commit.commit);
    let warn = async {
        if let Some(limit) = first_limit(out, &client, logs.logs.iter().map(|log| log.name.as_str())).await {
            out.note(format_args!("warning: retention applies to the imported entries: {limit}"));
        }
    };
    let ((), report) = tokio::join!(warn, import(out, &client, &logs));
    Ok(out.outcome(report.exit(), &report, || report.people(out)))
}

/// Imports logs and prints their warnings. A failed log does not stop the others.
pub(crate) async fn import(out: Output, client: &Client, logs: &Logs) -> Report {
    for warning in &logs.warnings {
        out.note(format_args!("warning: {warning}"));
    }
    let started = Instant::now();
    let steps =
        logs.logs.iter().flat_map(|log| &log.versions).map(|versions| versions.sources.len() as u64).sum();
    let progress = out.progress("import", steps);
    let limit = batch::BatchLimit::default();
    let shards = stream::iter(&logs.logs)
        .map(|log| shard::import_log(client, log, &limit, &progress))
        .buffered(SHARDS_AT_ONCE)
        .collect()
        .await;
    Report::new(shards, logs, started.elapsed())
}

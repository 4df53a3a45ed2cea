//! `headwater commit-mode` and `headwater acknowledge-loss`.

use clap::Args;
use headwater_client::{CommitMode, ReadFrom};
use serde_json::json;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Arguments of `commit-mode`.
#[derive(Args, Debug)]
pub(crate) struct CommitModeArgs {
    /// The new mode: local, or received:N, flushed:N or applied:N to wait for N ROs
    #[arg(num_args = 0..=2)]
    mode: Vec<String>,
}

pub(crate) async fn commit_mode(
    out: Output,
    cluster: &ClusterArgs,
    args: CommitModeArgs,
) -> Result<Exit, Failure> {
    // The status writes a mode as two words, so it is accepted without quotes.
    let wanted = (!args.mode.is_empty()).then(|| args.mode.join(" ").parse::<CommitMode>());
    let wanted = wanted.transpose().map_err(|error| Failure::Usage(error.to_string()))?;
    let client = cluster.client(ReadFrom::Rw).await?;
    let previous = match wanted {
        Some(mode) => client.set_cluster_commit_mode(mode).await,
        None => client.cluster_commit_mode().await,
    };
    let previous = previous.map_err(Failure::of("commit mode"))?;
    let mode = wanted.unwrap_or(previous);
    Ok(out.outcome(Exit::Done, &json!({ "previous_commit": previous, "commit": mode }), || {
        if previous == mode {
            format!("the commit mode is {mode}")
        } else {
            format!("changed the commit mode from {previous} to {mode}")
        }
    }))
}

pub(crate) async fn acknowledge_loss(out: Output, cluster: &ClusterArgs) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Rw).await?;
    let losses = client.acknowledge_loss().await.map_err(Failure::of("acknowledging the loss"))?;
    Ok(out.outcome(Exit::Done, &json!({ "acknowledged": losses }), || match losses[..] {
        [] => "the RW reports no lost writes".into(),
        _ => Vec::from_iter(losses.iter().map(|loss| format!("acknowledged: {loss}"))).join("\n"),
    }))
}

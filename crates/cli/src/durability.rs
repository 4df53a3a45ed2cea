//! `headwater commit-mode` and `headwater acknowledge-loss`.

use clap::Args;
use headwater_client::{ClusterCommitMode, CommitChoice, CommitMode, ReadFrom};
use serde_json::json;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Arguments of `commit-mode`.
#[derive(Args, Debug)]
pub(crate) struct CommitModeArgs {
    /// The new mode: auto, local, or received:N, flushed:N or applied:N to wait for N ROs
    #[arg(num_args = 0..=2)]
    mode: Vec<String>,
    /// Set local although the absent members could elect another RW; make sure that they are down
    #[arg(long)]
    force: bool,
}

pub(crate) async fn commit_mode(
    out: Output,
    cluster: &ClusterArgs,
    args: CommitModeArgs,
) -> Result<Exit, Failure> {
    // The status writes a mode as two words, so it is accepted without quotes.
    let wanted = (!args.mode.is_empty()).then(|| args.mode.join(" ").parse::<CommitChoice>());
    let wanted = wanted.transpose().map_err(|error| Failure::Usage(error.to_string()))?;
    if args.force && wanted != Some(CommitChoice::Fixed(CommitMode::Local)) {
        return Err(Failure::Usage("--force applies only to the mode local".into()));
    }
    let client = cluster.client(ReadFrom::Rw).await?;
    let result = match wanted {
        Some(choice) => client.choose_cluster_commit_mode(choice, args.force).await,
        None => client.describe_cluster_commit_mode().await,
    };
    let ClusterCommitMode { mode, is_auto, previous } = result.map_err(Failure::of("commit mode"))?;
    Ok(out.outcome(
        Exit::Done,
        &json!({ "previous_commit": previous, "commit": mode, "auto": is_auto }),
        || {
            let remark = if is_auto { " (auto: it follows the number of voters)" } else { "" };
            if previous == mode {
                format!("the commit mode is {mode}{remark}")
            } else {
                format!("changed the commit mode from {previous} to {mode}{remark}")
            }
        },
    ))
}

pub(crate) async fn acknowledge_loss(out: Output, cluster: &ClusterArgs) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Rw).await?;
    let losses = client.acknowledge_loss().await.map_err(Failure::of("acknowledging the loss"))?;
    Ok(out.outcome(Exit::Done, &json!({ "acknowledged": losses }), || match losses[..] {
        [] => "the RW reports no lost writes".into(),
        _ => Vec::from_iter(losses.iter().map(|loss| format!("acknowledged: {loss}"))).join("\n"),
    }))
}

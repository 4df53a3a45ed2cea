use clap::Args;
use headwater_client::ReadFrom;
use serde::Serialize;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Which node.
#[derive(Args, Debug)]
pub(crate) struct ForgetArgs {
    /// Its name, address or id, as `headwater status --json` shows them under `members`
    node: String,
}

#[derive(Serialize, Debug)]
struct Forgotten {
    forgotten: String,
}

/// Takes a node that is gone for good off the members.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: ForgetArgs) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Rw).await?;
    client.forget(&args.node).await.map_err(Failure::of(format!("forgetting {}", args.node)))?;
    let report = Forgotten { forgotten: args.node };
    Ok(out.outcome(Exit::Done, &report, || {
        format!("{} is no member any more; it must not come back with what it has", report.forgotten)
    }))
}

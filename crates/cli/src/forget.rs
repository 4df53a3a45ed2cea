use clap::Args;
use headwater_client::ReadFrom;
use headwater_protocol::text::Name;
use serde::Serialize;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Which node.
#[derive(Args, Debug)]
pub(crate) struct ForgetArgs {
    /// Name, address or id of the member, as listed under `members` by `headwater status --json`
    node: String,
}

#[derive(Serialize, Debug)]
struct Forgotten {
    forgotten: String,
}

/// Removes a permanently lost member.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: ForgetArgs) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Rw).await?;
    client.forget(&args.node).await.map_err(Failure::of(format!("removing member {}", Name(&args.node))))?;
    let report = Forgotten { forgotten: args.node };
    Ok(out.outcome(Exit::Done, &report, || {
        format!("removed member {}; do not restart it with its old data directory", Name(&report.forgotten))
    }))
}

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
    /// Remove it although too few ROs are attached, or it may be alive; make sure that the absent members are down
    #[arg(long)]
    force: bool,
}

#[derive(Serialize, Debug)]
struct Forgotten {
    forgotten: String,
}

/// Removes a permanently lost member.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: ForgetArgs) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Rw).await?;
    let removed =
        if args.force { client.force_forget(&args.node).await } else { client.forget(&args.node).await };
    removed.map_err(Failure::of(format!("removing member {}", Name(&args.node))))?;
    let report = Forgotten { forgotten: args.node };
    Ok(out.outcome(Exit::Done, &report, || {
        format!("removed member {}; do not restart it with its old data directory", Name(&report.forgotten))
    }))
}

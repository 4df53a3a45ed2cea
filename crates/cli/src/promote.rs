use clap::Args;
use headwater_client::{Client, Promoted, Promotion, PromotionError, ReadFrom};
use headwater_protocol::text::Name;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Arguments of `promote`.
#[derive(Args, Debug)]
pub(crate) struct PromoteArgs {
    /// Name, address or id of the RO to promote [default: the most up-to-date RO]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Continue without a quorum, or while an unreachable RW may still be running; with --to, also choose
    /// between forked histories. Acknowledged writes may be lost
    #[arg(long)]
    force: bool,
}

/// Arguments of `switchover`.
#[derive(Args, Debug)]
pub(crate) struct SwitchoverArgs {
    /// Name, address or id of the RO to promote [default: an RO with the complete log]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
}

/// Replaces a failed RW with an RO.
pub(crate) async fn promote(out: Output, cluster: &ClusterArgs, args: PromoteArgs) -> Result<Exit, Failure> {
    let promotion = Promotion { to: args.to, force: args.force, ..Promotion::default() };
    run(out, cluster, promotion).await
}

/// Replaces a running RW with an RO, without losing writes.
pub(crate) async fn switchover(
    out: Output,
    cluster: &ClusterArgs,
    args: SwitchoverArgs,
) -> Result<Exit, Failure> {
    let promotion = Promotion { to: args.to, in_order: true, ..Promotion::default() };
    run(out, cluster, promotion).await
}

async fn run(out: Output, cluster: &ClusterArgs, promotion: Promotion) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Replicas).await?;
    let report = client.promote_with_report(&promotion).await.map_err(|error| match error {
        PromotionError::Client(error) => Failure::of("promotion")(error),
        error => Failure::Failed(error.to_string()),
    })?;
    let promoted = &report.promoted;
    let exit = out.outcome(Exit::Done, &report, || {
        let before = if promoted.whole {
            "the previous RW stepped down, and nothing is lost"
        } else if !report.may_have_lost_writes {
            "no write in the default commit mode is lost"
        } else {
            "any acknowledged writes that this node lacks are lost"
        };
        format!(
            "{} at {} is the RW of epoch {}, starting at LSN {}; {before}; the takeover took {} ms",
            Name(&promoted.name),
            promoted.address,
            promoted.epoch,
            promoted.from,
            promoted.without_rw_ms
        )
    });
    // An RW that stepped down returns as an RO, but may not respond yet.
    if !promoted.whole
        && let Some(warning) = too_few_replicas(&client, promoted).await
    {
        out.note(warning);
    }
    Ok(exit)
}

/// A promotion quorum can be smaller than a commit quorum, and `--force` needs neither.
async fn too_few_replicas(client: &Client, promoted: &Promoted) -> Option<String> {
    let nodes: Vec<_> = client.status().await.into_iter().filter_map(|(_, status)| status.ok()).collect();
    let rw = nodes.iter().find(|node| node.address == promoted.address)?;
    let (commit, members) = (rw.commit?, rw.members.others(rw.node, &rw.address));
    let responding = members.filter(|member| nodes.iter().any(|node| node.node == member.node)).count();
    (responding < usize::from(commit.replicas())).then(|| {
        format!(
            "writes are still blocked: too few ROs respond ({responding}) for the commit mode `{commit}`. \
             Start the missing members, or replace them (docs/runbooks.md)"
        )
    })
}

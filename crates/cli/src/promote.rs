use std::time::{Duration, Instant};

use clap::Args;
use headwater_client::{Client, Promoted, Promotion, PromotionError, ReadFrom};
use headwater_protocol::Epoch;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::text::Name;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// How long a switchover waits for the ROs to attach to the new RW.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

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
    let report = client.promote(&promotion).await.map_err(|error| match error {
        PromotionError::Client(error) => Failure::of("promotion")(error),
        error => Failure::Failed(error.to_string()),
    })?;
    let promoted = &report;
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
    let warning = if promoted.whole {
        await_replicas(&client, promoted).await
    } else {
        too_few_replicas(&client, promoted).await
    };
    if let Some(warning) = warning {
        out.note(warning);
    }
    Ok(exit)
}

/// Waits until the ROs follow the new RW, so that the next maintenance step finds its writes replicated.
/// Returns a warning if some do not.
async fn await_replicas(client: &Client, promoted: &Promoted) -> Option<String> {
    let began = Instant::now();
    loop {
        let nodes: Vec<_> = client.status().await.into_iter().filter_map(|(_, status)| status.ok()).collect();
        let detached = detached_nodes(&nodes, promoted.epoch);
        if detached.is_empty() {
            return None;
        }
        if began.elapsed() >= ATTACH_TIMEOUT {
            return Some(format!(
                "not attached to the new RW yet: {}. See `headwater status`",
                detached.join(", ")
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The names of the nodes that do not follow the RW of `epoch`. They include the members that are not `responding`, such
/// as the previous RW while it recovers.
fn detached_nodes(responding: &[NodeStatus], epoch: Epoch) -> Vec<String> {
    let latest = responding.iter().map(|node| &node.members).max_by_key(|list| (list.epoch, list.revision));
    let members = latest.into_iter().flat_map(|list| &list.nodes);
    let silent = members.filter(|member| responding.iter().all(|node| node.node != member.node));
    responding
        .iter()
        .filter(|node| node.epoch < epoch || node.upstream.as_ref().is_some_and(|rw| !rw.connected))
        .map(|node| &node.name)
        .chain(silent.map(|member| &member.name))
        .map(|name| Name(name).to_string())
        .collect()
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
             Start the missing members, or replace them (docs/operations/runbooks.md)"
        )
    })
}

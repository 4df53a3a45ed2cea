use clap::Args;
use headwater_client::ReadFrom;
use headwater_protocol::ShardName;

use crate::cas::committed;
use crate::cluster::{ClusterArgs, CommitArgs, shard_name};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::input::DataArgs;
use crate::output::Output;

/// Arguments of `append`.
#[derive(Args, Debug)]
pub(crate) struct AppendArgs {
    /// Shard name
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    #[command(flatten)]
    data: DataArgs,
    #[command(flatten)]
    commit: CommitArgs,
}

/// Reads the head and appends with a compare-and-set, retrying after a conflict.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: AppendArgs) -> Result<Exit, Failure> {
    let data = args.data.read()?;
    let client = cluster.client(ReadFrom::Replicas).await?.with_commit(args.commit.commit);
    let shard = &args.shard;
    let (seqno, lsn) = client.append(shard, data).await.map_err(Failure::shard(shard))?;
    committed(out, shard, seqno, lsn)
}

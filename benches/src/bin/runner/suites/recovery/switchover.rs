//! How long a switchover pauses writes while one of three nodes is down, so that commits need the previous RW.

use std::time::{Duration, Instant};

use benches::shard;
use benches::system::Headwater;
use benches::workers::payload;
use headwater_client::{Client, Options, Promotion};
use headwater_harness::cluster::PATIENCE;
use headwater_protocol::commit::{Commit, Outcome};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::applications::{Application, addresses};
use super::elections::voters;
use super::failover::{launch_as_configured, logs};
use crate::engine::{Run, case};
use crate::{Result, clients, machine};

pub(super) const EMPTY: &str = "no shards";
pub(super) const FULL: &str = "1,000,000 shards";
const SHARDS: usize = 1_000_000;
const SHARDS_PER_COMMIT: usize = 1000;
const ENTRY_BYTES: usize = 32;
/// How long the writer runs before and after a switchover.
const OBSERVATION: Duration = Duration::from_secs(1);

/// The RW's role moves back and forth in each of two clusters.
pub(super) async fn measure(run: &mut Run, rounds: usize) -> Result {
    let cases = [
        case("switchover", EMPTY, rounds, degraded_cluster(0).await?),
        case("switchover", FULL, rounds, degraded_cluster(SHARDS).await?),
    ];
    machine::sync(&std::env::temp_dir())?;
    run.rounds(&cases, async |cluster, _| timeout(PATIENCE, switch_over(cluster)).await?).await
}

async fn degraded_cluster(shards: usize) -> Result<Headwater> {
    let mut cluster = launch_as_configured(voters()?, "flushed 1", 0).await?;
    cluster.node_mut(2).kill();
    let (client, entry) = (clients::client(cluster.rw()), payload(ENTRY_BYTES));
    for first in (0..shards).step_by(SHARDS_PER_COMMIT) {
        let names = (first..first + SHARDS_PER_COMMIT).map(shard);
        let commit = names.fold(Commit::new(), |commit, name| commit.append(&name, entry.clone()));
        if !matches!(client.commit(&commit).await?, Outcome::Committed { .. }) {
            return Err("a commit without conditions was rejected".into());
        }
    }
    Ok(cluster)
}

async fn switch_over(cluster: &Headwater) -> Result<Value> {
    let nodes = addresses(cluster);
    let operator = Client::connect(Options { nodes: nodes.clone(), ..Options::default() }).await?;
    let mut writer = Application::writer(nodes).await?;
    sleep(OBSERVATION).await;
    writer.succeeds_after(Instant::now()).await?;
    let began = Instant::now();
    let promoted = operator.promote(&Promotion { in_order: true, ..Promotion::default() }).await?;
    sleep(OBSERVATION).await;
    writer.succeeds_after(Instant::now()).await?;
    let writer = writer.figures(began);
    let reported_s = promoted.without_rw_ms as f64 / 1e3;
    Ok(
        json!({ "outage_s": writer["pause_s"], "reported_s": reported_s, "writer": writer, "logs": logs(cluster) }),
    )
}

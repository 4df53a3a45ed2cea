//! Seeds with more shard heads than fit in memory (H11), and a client that compares the shards with a model.

use std::time::Duration;

use fastrand::Rng;
use headwater_client::{Client, Commit, Consistency, Entry, Seqno, ShardName};
use headwater_harness::history::UNRECORDED;
use tokio::time::sleep;

use super::Cluster;
use super::retention::retry;
use super::workload::Workload;

pub(super) const MEMORY_QUOTA: &str = "512KiB";
/// Their heads take more than the quota.
const SHARDS: usize = 120;
const ENTRY_BYTES: usize = 6000;
const PACE: Duration = Duration::from_millis(100);

impl Cluster {
    /// Creates the shards, and starts the client.
    pub(super) async fn start_idle_shards(&self, client: Client) -> Result<Workload<()>, String> {
        let (mut chance, mut heads) = (Rng::with_seed(self.outcome.seed), [0; SHARDS]);
        for shard in 0..SHARDS {
            append(&client, shard, 0).await?;
        }
        Ok(Workload::spawn("idle shards", |running| async move {
            while !running.is_closed() {
                let [written, read] = [(); 2].map(|()| chance.usize(..SHARDS));
                heads[written] += 1;
                append(&client, written, heads[written]).await?;
                check(&client, read, heads[read]).await?;
                sleep(PACE).await;
            }
            for (shard, head) in heads.into_iter().enumerate() {
                check(&client, shard, head).await?;
            }
            Ok(())
        }))
    }
}

/// After a conflict, an earlier attempt must have committed. A later check verifies that.
async fn append(client: &Client, shard: usize, number: u64) -> Result<(), String> {
    let (name, Entry { seqno, data }) = (name(shard), entry(shard, number));
    let previous = number.checked_sub(1).and_then(|number| Seqno::new(number).ok());
    let commit = Commit::new().if_head(&name, previous).append(&name, data);
    let commit = if shard.is_multiple_of(2) { commit.truncate(&name, seqno) } else { commit };
    retry(|| client.commit(&commit)).await.map(drop)
}

async fn check(client: &Client, shard: usize, head: u64) -> Result<(), String> {
    let name = name(shard);
    let found = retry(|| client.head(&name, Consistency::Strong)).await?.entry;
    (found == Some(entry(shard, head)))
        .then_some(())
        .ok_or(format!("the head of {name} is not its entry {head}"))
}

/// Retention exempts it.
fn name(shard: usize) -> ShardName {
    ShardName::new(&format!("{UNRECORDED}exempt/{shard}")).expect("the name is valid")
}

fn entry(shard: usize, number: u64) -> Entry {
    let data = [shard as u8, number as u8].repeat(ENTRY_BYTES / 2).into();
    Entry { seqno: Seqno::new(number).expect("it is small"), data }
}

//! Seeds with a client that reuses names after their tombstones have expired (T6), and that requests erasures (X1).

use std::time::Duration;

use headwater_client::Consistency::Strong;
use headwater_client::{Client, Commit, RetentionPolicy, Seqno, ShardName};
use headwater_harness::history::UNRECORDED;
use headwater_protocol::status::ErasureStatus;
use tokio::time::sleep;

use super::retention::retry;
use super::workload::Workload;

const SHARDS: u64 = 3;
const ENTRIES: usize = 4;
const PACE: Duration = Duration::from_millis(300);
const ROUNDS_PER_ERASURE: u64 = 10;

/// Its result is the number of reuses. At its end, it waits until every node has completed an erasure.
pub(super) fn start(client: Client) -> Workload<u64> {
    Workload::spawn("reused names", |running| async move {
        let policy = RetentionPolicy::new(name("").as_str()).with_tombstone_age(PACE);
        retry(|| client.set_retention(&policy)).await?;
        let (counter, mut round) = (name("counter"), 0);
        'rounds: while !running.is_closed() || round < 2 * SHARDS {
            // The counter keeps a delayed attempt from changing a later shard.
            let previous = round.checked_sub(1).and_then(|round| Seqno::new(round).ok());
            let (new, old) = (name(round % SHARDS), name((round + 1) % SHARDS));
            let mut commit = Commit::new().if_head(&counter, previous).append(&counter, "");
            if let Some(written) = (round + 1).checked_sub(SHARDS) {
                let found = retry(|| client.scan(&old, Seqno::ZERO, 99, Strong)).await?.entries;
                if found.len() != ENTRIES || found.iter().any(|entry| entry.data != data(written)) {
                    return Err(format!("{old} does not have the entries of round {written}"));
                }
                commit = commit.delete(&old);
            }
            while retry(|| client.bounds(std::slice::from_ref(&new), Strong)).await?.shards[0].is_some() {
                // T5: the age limit may wait for an operator, and the deletion may be dated too late.
                if running.is_closed() && crate::kernel::has_wrong_clock() {
                    break 'rounds;
                }
                sleep(PACE).await;
            }
            let commit = (0..ENTRIES).fold(commit, |commit, _| commit.append(&new, data(round)));
            _ = retry(|| client.commit(&commit)).await?;
            round += 1;
            if round % ROUNDS_PER_ERASURE == SHARDS {
                // A fault can make it fail.
                _ = client.erase().await;
            }
        }
        let lsn = retry(|| client.erase()).await?;
        let is_done =
            |erasure: ErasureStatus| erasure.lsn >= lsn && erasure.history_files == 0 && !erasure.log_pending;
        while !client
            .reports()
            .await
            .into_iter()
            .flat_map(|(_, report)| report)
            .all(|report| report.erasure.is_some_and(is_done))
        {
            sleep(PACE).await;
        }
        Ok(round - SHARDS)
    })
}

fn name(suffix: impl std::fmt::Display) -> ShardName {
    ShardName::new(&format!("{UNRECORDED}exempt/reused/{suffix}")).expect("the name is valid")
}

fn data(round: u64) -> Vec<u8> {
    round.to_le_bytes().repeat(200)
}

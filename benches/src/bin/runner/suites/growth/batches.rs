//! One client's entry rate with atomic commits of 100 entries, and with single compare-and-sets.

use std::time::{Duration, Instant};

use benches::workers::payload;
use headwater_client::{Cas, Client};
use headwater_protocol::commit::{Commit, Outcome};
use serde_json::json;

use crate::Result;
use crate::clients::client;
use crate::engine::{Run, case};
use crate::report::{Column, Column::Median};
use crate::results::Figure::Field;
use crate::servers::cluster;

pub(super) const COLUMNS: &[Column] =
    &[Median("single, entries/s", Field("/single")), Median("batched, entries/s", Field("/batched"))];

pub(super) async fn measure(run: &mut Run, quick: bool) -> Result {
    let (rounds, duration) =
        if quick { (3, Duration::from_millis(500)) } else { (5, Duration::from_secs(1)) };
    for transport in ["shm", "tcp"] {
        let cluster = cluster(1, transport)?.launch().await?;
        run.rounds(&[case("batches", transport, rounds, client(cluster.rw()))], async |client, round| {
            let single = rate(client, 2 * round, 1, duration).await?;
            let batched = rate(client, 2 * round + 1, 100, duration).await?;
            Ok(json!({ "transport": transport, "single": single, "batched": batched }))
        })
        .await?;
    }
    Ok(())
}

/// Appends to a new shard, `entries` at a time and each time conditionally. Returns entries per second.
async fn rate(client: &Client, shard: usize, entries: u64, duration: Duration) -> Result<f64> {
    let (shard, data) = (benches::shard(shard), payload(256));
    // The first write also opens the connection.
    client.append(&shard, data.clone()).await?;
    let (began, mut written) = (Instant::now(), 0);
    while began.elapsed() < duration {
        let head = Some(benches::seqno(written));
        let is_committed = if entries == 1 {
            matches!(client.compare_and_set(&shard, head, data.clone()).await?, Cas::Committed(..))
        } else {
            let commit = Commit::new().if_head(&shard, head);
            let commit = (0..entries).fold(commit, |commit, _| commit.append(&shard, data.clone()));
            matches!(client.commit(&commit).await?, Outcome::Committed { .. })
        };
        written += is_committed.then_some(entries).ok_or("the shard has an unexpected head")?;
    }
    let rate = written as f64 / began.elapsed().as_secs_f64();
    // Every round starts with empty nodes.
    client.delete(&shard).await?;
    Ok(rate)
}

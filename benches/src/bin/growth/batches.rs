//! One client's entry rate with atomic commits of many entries, compared with single compare-and-sets.

use std::time::{Duration, Instant};

use benches::figures::{Spread, table};
use bytes::Bytes;
use headwater_client::{Cas, Client};
use headwater_protocol::commit::{Commit, Effect, Outcome};
use headwater_protocol::{Seqno, ShardName};
use serde::Serialize;

use crate::cluster::{Cluster, client};
use crate::{Failure, Run};

const ENTRY_BYTES: usize = 256;
const BATCH_ENTRIES: usize = 100;
/// The aim for the ratio of the two entry rates.
const AIM: f64 = 20.0;

/// One round, in entries per second.
#[derive(Serialize, Debug)]
struct Round {
    transport: &'static str,
    single: f64,
    batched: f64,
}

pub(crate) async fn measure(run: &mut Run) -> Result<(), Failure> {
    if !run.begins("batches") {
        return Ok(());
    }
    let (rounds, duration) =
        if run.args.quick { (3, Duration::from_millis(500)) } else { (5, Duration::from_secs(1)) };
    let mut table =
        table(1, ["RO transport", "single, entries/s", "batched, entries/s", "ratio", "min", "max"]);
    for transport in ["shm", "tcp"] {
        let cluster = Cluster::start(1, transport).await?;
        let client = client(&cluster.rw);
        let mut measured = Vec::new();
        for n in 0..rounds {
            let single = rate(&client, &format!("single/{n}"), 1, duration).await?;
            let batched = rate(&client, &format!("batched/{n}"), BATCH_ENTRIES, duration).await?;
            let round = Round { transport, single, batched };
            run.keep("batches", &round)?;
            measured.push(round);
        }
        let spread = |figure: fn(&Round) -> f64| {
            Spread::of(measured.iter().map(figure).collect()).ok_or("no round was measured")
        };
        let (single, batched) = (spread(|round| round.single)?, spread(|round| round.batched)?);
        let ratio = spread(|round| round.batched / round.single)?;
        let rates = [single, batched].map(|rate| format!("{:.0}", rate.median));
        let ratios = [ratio.median, ratio.least, ratio.most].map(|ratio| format!("{ratio:.1}"));
        table.add_row([transport.to_owned()].into_iter().chain(rates).chain(ratios));
    }
    println!("\n### Batches\n");
    println!(
        "One client over loopback TCP, closed loop, one RO, commit mode local. Entries have {ENTRY_BYTES} bytes, and \
         a batch has {BATCH_ENTRIES}. The aim is a ratio of at least {AIM}.\n\n{table}"
    );
    Ok(())
}

/// Appends to a new shard for `duration`, `entries` at a time and each time conditionally. Returns entries per second.
async fn rate(client: &Client, name: &str, entries: usize, duration: Duration) -> Result<f64, Failure> {
    let shard = ShardName::new(name).map_err(|e| e.to_string())?;
    let data = Bytes::from(vec![7; ENTRY_BYTES]);
    // The first write also opens the connection.
    let mut head = append(client, &shard, None, &data, 1).await?;
    let began = Instant::now();
    while began.elapsed() < duration {
        head = append(client, &shard, Some(head), &data, entries).await?;
    }
    let rate = head.get() as f64 / began.elapsed().as_secs_f64();
    // Every round starts with empty nodes.
    client.delete(&shard).await.map_err(|e| e.to_string())?;
    Ok(rate)
}

/// Returns the new head.
async fn append(
    client: &Client,
    shard: &ShardName,
    head: Option<Seqno>,
    data: &Bytes,
    entries: usize,
) -> Result<Seqno, Failure> {
    if entries == 1 {
        return match client.compare_and_set(shard, head, data.clone()).await.map_err(|e| e.to_string())? {
            Cas::Committed(seqno, _) => Ok(seqno),
            other => Err(format!("a compare-and-set on {shard} failed: {other:?}")),
        };
    }
    let commit =
        (0..entries).fold(Commit::new().if_head(shard, head), |commit, _| commit.append(shard, data.clone()));
    let outcome = client.commit(&commit).await.map_err(|e| e.to_string())?;
    if let Outcome::Committed { effects, .. } = &outcome
        && let Some(Effect::Appended(seqno)) = effects.last()
    {
        return Ok(*seqno);
    }
    Err(format!("a commit on {shard} failed: {outcome:?}"))
}

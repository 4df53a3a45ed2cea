//! Writes and storage while retention keeps the history's size constant.

use std::time::{Duration, UNIX_EPOCH};

use benches::load::Schedule;
use headwater_client::{Client, Consistency::Strong, Options, RetentionPolicy, Seqno, ShardName};
use headwater_harness::cluster::connect;
use serde_json::json;

use super::data::Store;
use super::{Args, writes};
use crate::Result;
use crate::clients::without_errors;
use crate::engine::{Run, case};

pub(super) const NO_POLICY: &str = "no policy";

pub(super) async fn measure(run: &mut Run, args: &Args, store: &mut Store) -> Result {
    store.reconnect().await?;
    let client =
        connect(Options { nodes: vec![store.cluster.rw().address().into()], ..Options::default() }).await;
    let entries = store.writer.count() / store.data.shards;
    let cases = [NO_POLICY, "max-age", "max-bytes", "max-entries"]
        .map(|name| case("retention", name, args.rounds.get(), name));
    run.rounds(&cases, async |&name, _| {
        let policy = RetentionPolicy::new("");
        let policy = match name {
            "max-entries" => policy.with_max_entries(entries),
            "max-bytes" => policy.with_max_bytes(entries * store.data.entry_bytes as u64),
            "max-age" => policy.with_max_age(age(&client, store, entries).await?),
            _ => policy,
        };
        let before = store.cluster.rw().status().await.retention.unwrap_or_default();
        client.set_retention(&policy).await?;
        let mut figures =
            writes::round(store, Schedule { warmup: Duration::ZERO, measured: 4 * args.seconds, rate: None })
                .await;
        client.remove_retention("").await?;
        let after = store.cluster.rw().status().await;
        figures["live_bytes"] = json!(after.entries * store.data.entry_bytes as u64);
        figures["disk_bytes"] = store.storage().await?["disk_bytes"].take();
        let after = after.retention.unwrap_or_default();
        figures["removed"] = json!(after.removed_entries - before.removed_entries);
        figures["passes"] = json!(after.passes - before.passes);
        store.settle().await.and(without_errors(figures))
    })
    .await
}

/// The age within which a shard has this number of entries.
async fn age(client: &Client, store: &Store, entries: u64) -> Result<Duration> {
    let (shard, end) = store.data.key(store.writer.count());
    let scan = client.scan_with_meta(&ShardName::new(&shard)?, Seqno::new(end - entries)?, 1, Strong).await?;
    let meta = scan.metas.first().copied().flatten().ok_or("the entry has no time")?;
    Ok(UNIX_EPOCH.elapsed()?.saturating_sub(Duration::from_millis(meta.time_ms)))
}

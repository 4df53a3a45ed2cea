//! `headwater export` and `headwater import`.

mod corruption;
mod delta;
mod fallback;
mod interleave;
mod policies;
mod round_trip;
mod snapshot;

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use headwater_client::{Client, Consistency, Entry, Seqno, ShardName};
use headwater_tests::cluster::Cluster;
use headwater_tests::kit::{NodeExt, shard};
use serde_json::Value;

const LARGE_RECORDS: &[(&str, &str)] =
    &[("entry-bytes-max", "1MiB"), ("ring-bytes", "16MiB"), ("segment-bytes", "4MiB")];

/// Runs `headwater` in `dir`. Returns the exit code, the report and standard error.
fn headwater(cluster: &Cluster, dir: &Path, args: &[&str]) -> (i32, Value, String) {
    let output = cluster.rw.cli(args).with_json().dir(dir).run_blocking();
    (output.code, output.json(), output.stderr)
}

fn succeed(cluster: &Cluster, dir: &Path, args: &[&str]) -> Value {
    let (code, report, _) = headwater(cluster, dir, args);
    assert_eq!(code, 0, "{args:?}: {report}");
    report
}

/// Creates a shard whose entries start at `first`.
async fn create(client: &Client, name: &str, first: u64, entries: &[Bytes]) -> ShardName {
    let shard = shard(name);
    client.begin(&shard, Seqno::new(first).unwrap(), entries[0].clone()).await.unwrap();
    for data in &entries[1..] {
        client.append(&shard, data.clone()).await.unwrap();
    }
    shard
}

/// Every entry of every shard.
async fn contents(cluster: &Cluster) -> BTreeMap<ShardName, Vec<Entry>> {
    let client = cluster.rw.unrecorded_client().await;
    let mut contents = BTreeMap::<_, Vec<_>>::new();
    for shard in client.shards("", "", 10_000, Consistency::Strong).await.unwrap().names {
        let mut next = Some(Seqno::ZERO);
        while let Some(from) = next {
            let page = client.scan(&shard, from, 1000, Consistency::Strong).await.unwrap();
            next = page.entries.last().unwrap().seqno.next().filter(|_| page.more);
            contents.entry(shard.clone()).or_default().extend(page.entries);
        }
    }
    contents
}

//! `headwater export` and `headwater import`.

mod corruption;
mod delta;
mod fallback;
pub(crate) mod interleave;
mod policies;
mod round_trip;
mod snapshot;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use bytes::Bytes;
use headwater_client::{Client, Consistency, Entry, Options, Seqno, ShardName};
use headwater_tests::cluster::{self, Cluster, PATIENCE, program};
use serde_json::Value;

const LARGE_RECORDS: &[(&str, &str)] =
    &[("entry-bytes-max", "1MiB"), ("ring-bytes", "16MiB"), ("segment-bytes", "4MiB")];

/// Runs `headwater` in `dir`. Returns the exit code, the report and standard error.
fn headwater(cluster: &Cluster, dir: &Path, args: &[&str]) -> (i32, Value, String) {
    let mut command = Command::new(program("headwater"));
    command
        .args(["--json", "--deadline", "60s", "--nodes", cluster.rw.address()])
        .args(args)
        .current_dir(dir);
    let output = command.output().unwrap();
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{args:?}: {output:?}"));
    (output.status.code().unwrap(), report, String::from_utf8(output.stderr).unwrap())
}

fn succeed(cluster: &Cluster, dir: &Path, args: &[&str]) -> Value {
    let (code, report, _) = headwater(cluster, dir, args);
    assert_eq!(code, 0, "{args:?}: {report}");
    report
}

/// A client outside the recorded history, which lacks the writes of `import`.
async fn connect(cluster: &Cluster) -> Client {
    cluster::connect(Options {
        deadline: PATIENCE,
        nodes: vec![cluster.rw.address().into()],
        ..Options::default()
    })
    .await
}

/// Creates a shard whose entries start at `first`.
async fn create(client: &Client, name: &str, first: u64, entries: &[Bytes]) -> ShardName {
    let shard = ShardName::new(name).unwrap();
    client.begin(&shard, Seqno::new(first).unwrap(), entries[0].clone()).await.unwrap();
    for data in &entries[1..] {
        client.append(&shard, data.clone()).await.unwrap();
    }
    shard
}

/// Every entry of every shard.
async fn contents(cluster: &Cluster) -> BTreeMap<ShardName, Vec<Entry>> {
    let client = connect(cluster).await;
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

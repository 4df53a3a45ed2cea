//! The manual's sizing formula holds, and is not far too high.

use headwater_tests::cluster::eventually;
use headwater_tests::kit::{NodeExt, shard as name};

use super::*;

const INPUTS: &str = "shards=8000 events=5 event_bytes=200 name_bytes=20 active=200 deleted=2000
    checkpoint_bytes=$((1 << 20)) ring_bytes=$((256 << 10)) segment_bytes=$((64 << 10)) log_keep_bytes=0";

/// Runs the formula, and returns these of its variables.
fn evaluate<const N: usize>(variables: [&str; N]) -> [u64; N] {
    let manual = include_str!("../../../../docs/operations/cluster.md");
    let block = manual.split_once("## Sizing").unwrap().1.split("```").nth(1).unwrap();
    let formula = block.split_once("\n\n").unwrap().1;
    variables.map(|variable| {
        let output = Command::new("sh")
            .args(["-euc", &format!("{INPUTS}\n{formula}echo ${variable}")])
            .output()
            .unwrap();
        String::from_utf8(output.stdout).unwrap().lines().last().unwrap().parse().unwrap()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_the_computed_size_holds_the_shards_and_keeps_the_active_heads() {
    let [idle, memory, history_bytes, disk] = evaluate(["idle", "memory", "history", "disk"]);
    let cluster =
        Cluster::start(&[("memory-quota", &memory.to_string()), ("checkpoint-bytes", "1MiB")], &[]).await;
    let rw = cluster.rw.direct().await;
    let mut random = fastrand::Rng::with_seed(1);
    let names =
        Vec::from_iter((0..10_000).map(|_| name(&String::from_iter((0..20).map(|_| random.alphanumeric())))));
    let (shards, deleted) = names.split_at(8000);
    for batch in deleted.chunks(100) {
        let commit = batch.iter().fold(Commit::new(), |commit, shard| commit.append(shard, "").delete(shard));
        _ = rw.commit(&commit, PATIENCE).await.unwrap();
    }
    for batch in (0..5).flat_map(|_| shards.chunks(50)) {
        let mut event = || Vec::from_iter((0..200).map(|_| random.u8(..)));
        _ = rw
            .commit(
                &batch.iter().fold(Commit::new(), |commit, shard| commit.append(shard, event())),
                PATIENCE,
            )
            .await
            .unwrap();
    }
    eventually("the active heads stay in memory", async || {
        let before = cluster.rw.history_status().await.read_bytes;
        rw.heads(&shards[..200], Strong, PATIENCE).await.unwrap();
        (cluster.rw.history_status().await.read_bytes == before).then_some(())
    })
    .await;
    let report = cluster.rw.status().await;
    assert!((idle..=memory).contains(&report.memory.unwrap().used_bytes));
    let files = report.history.unwrap().disk_bytes;
    assert!((history_bytes * 3 / 4..=history_bytes).contains(&files), "{files} of {history_bytes}");
    eventually("the log and the checkpoints leave the headroom and the margin", async || {
        let others = fs::read_dir(cluster.rw.data_dir()).unwrap().flatten().flat_map(|file| file.metadata());
        (files + others.map(|file| file.len()).sum::<u64>() <= disk * 3 / 5).then_some(())
    })
    .await;
}

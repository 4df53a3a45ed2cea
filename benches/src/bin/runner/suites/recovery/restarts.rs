//! Restart times of an RW and an RO, optionally against a baseline's programs on the same data.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use benches::system::{Headwater, program};
use headwater_harness::cluster::{Node, eventually};
use headwater_protocol::Consistency;
use rustix::fs::{Advice, fadvise};
use serde_json::{Value, json};

use super::data::files;
use crate::Result;
use crate::clients::client;
use crate::engine::{Run, case};
use crate::results::Sample;

pub(super) async fn measure(
    run: &mut Run,
    mut cluster: Headwater,
    baseline: Option<&Path>,
    rounds: usize,
) -> Result {
    // Every restart must recover the same checkpoint and log, so no node may write another checkpoint. The restarts
    // that turn them off are not measured, and bring the checkpoints into the page cache.
    cluster = cluster.set("checkpoint-bytes", "1TiB");
    restart_both(&mut cluster, None).await?;
    let checkpoints = |cluster: &Headwater| [0, 1].map(|node| newest_checkpoint(cluster.node(node)));
    let recovered = checkpoints(&cluster);
    for (node, role) in ["RW", "RO"].into_iter().enumerate() {
        let (dir, checkpoint) = (cluster.node(node).data_dir(), recovered[node].clone());
        let figures = tokio::task::spawn_blocking(move || sizes(&dir, &checkpoint)).await??;
        run.record(Sample::new("recovered", role, 0, figures))?;
    }
    let mut cases = vec![case("restart", "this build", rounds, None)];
    cases.extend(baseline.map(|_| case("restart", "baseline", rounds, baseline)));
    run.rounds(&cases, async |&baseline, _| restart_both(&mut cluster, baseline).await).await?;
    if checkpoints(&cluster) != recovered {
        return Err("the restarts recovered different checkpoints".into());
    }
    Ok(())
}

/// Kills and starts a node. Returns the seconds from its start to its first write (RW) or strong read (RO).
///
/// The request is sent once the node is ready. Otherwise the client's backoff would add up to half a second.
pub(crate) async fn restart(cluster: &mut Headwater, index: usize) -> Result<f64> {
    let (node, shard) = (cluster.node_mut(index), benches::shard(0));
    node.kill();
    let began = Instant::now();
    node.start().await;
    let client = client(node);
    if index == 0 {
        client.append(&shard, "after".into()).await?;
    } else {
        let read = async || client.head(&shard, Consistency::Strong).await.ok();
        eventually("the RO serves strong reads", read).await;
    }
    let seconds = began.elapsed().as_secs_f64();
    for ro in cluster.ros() {
        ro.attached().await;
    }
    Ok(seconds)
}

async fn restart_both(cluster: &mut Headwater, baseline: Option<&Path>) -> Result<Value> {
    let mut figures = json!({ "cat_s": cat(&newest_checkpoint(cluster.rw()))? });
    for (index, role) in ["rw", "ro"].into_iter().enumerate() {
        let node = cluster.node_mut(index);
        node.run(program(baseline, &format!("{role}-node"))?).kill();
        let (segments, checkpoint) = (files(node, ".wal"), newest_checkpoint(node));
        // Both kinds of file are named after their first LSN.
        let first = segments.iter().rposition(|segment| segment.file_stem() <= checkpoint.file_stem());
        for segment in &segments[first.unwrap_or(0)..] {
            // Nodes write their log with direct I/O, so a real restart does not find it in the page cache.
            fadvise(File::open(segment)?, 0, None, Advice::DontNeed)?;
        }
        figures[format!("{role}_s")] = restart(cluster, index).await?.into();
    }
    Ok(figures)
}

fn newest_checkpoint(node: &Node) -> PathBuf {
    files(node, ".checkpoint").pop().expect("there is a checkpoint")
}

/// The sizes of a checkpoint, and of the log after it.
fn sizes(dir: &Path, checkpoint: &Path) -> Result<Value> {
    let ((_, info), mut log) = (headwater_wal::checkpoint::inspect(checkpoint)?, 0);
    headwater_wal::check_log(dir, |_, _, record, _| {
        log += record.end.since(record.start.max(info.from.lsn))
    })?;
    Ok(json!({ "checkpoint_bytes": info.bytes, "log_bytes": log }))
}

/// The seconds that `cat` takes to read a file.
fn cat(file: &Path) -> Result<f64> {
    let began = Instant::now();
    let status = Command::new("cat").arg(file).stdout(Stdio::null()).status()?;
    Ok(status.success().then(|| began.elapsed().as_secs_f64()).ok_or("cat failed")?)
}

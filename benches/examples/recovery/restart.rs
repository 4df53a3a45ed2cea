//! Restart times of an RW and an RO, optionally against a baseline's programs on the same data.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use headwater_client::{Client, ReadFrom};
use headwater_harness::cluster::{Node, eventually};
use headwater_protocol::Consistency;
use headwater_wal::checkpoint;
use rustix::fs::{Advice, fadvise};

use crate::workload::{client, files, shard};
use crate::{first_write, shown};

/// The aim for a restart's time over the baseline's.
const AIM: f64 = 0.5;
const ROLES: [&str; 2] = ["RW restart to first write", "RO restart to first strong read"];

/// An `rw-node` and an `ro-node`.
#[derive(Clone, Copy)]
pub(crate) struct Programs {
    paths: [&'static str; 2],
    /// Whether they find their log in the page cache. Release 0.1.0 writes it through the cache, and direct I/O does not.
    cached_log: bool,
}

impl Programs {
    const CURRENT: Programs = Programs { paths: ["rw-node", "ro-node"], cached_log: false };

    /// The baseline in `dir`.
    pub(crate) fn parse(dir: &str) -> Result<Programs, String> {
        let find = |name: &str| {
            let path = Path::new(dir).join(name);
            let path = path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))?;
            Ok::<_, String>(&*path.display().to_string().leak())
        };
        let [rw, ro] = Programs::CURRENT.paths.map(find);
        Ok(Programs { paths: [rw?, ro?], cached_log: true })
    }
}

pub(crate) async fn measure(
    rw: &mut Node,
    ros: &mut [Node],
    writer: &Client,
    baseline: Option<Programs>,
    rounds: usize,
) {
    // Every restart must recover the same checkpoint and log, so no node may write another checkpoint. The restarts
    // that turn them off are not measured, and bring the checkpoints into the page cache.
    for node in [&mut *rw, &mut ros[0]] {
        node.set("checkpoint-bytes", "1TiB");
    }
    restart(rw, ros, writer, Programs::CURRENT).await;
    let checkpoints = [&*rw, &ros[0]].map(newest_checkpoint);
    describe(rw).await;
    describe(&ros[0]).await;

    let (mut cats, mut times, mut baseline_times) = (Vec::new(), Vec::new(), Vec::new());
    for round in 1..=rounds {
        cats.push(cat(&checkpoints[0]));
        let Some(baseline) = baseline else {
            times.push(restart(rw, ros, writer, Programs::CURRENT).await);
            continue;
        };
        let mut order = [(baseline, &mut baseline_times), (Programs::CURRENT, &mut times)];
        order.rotate_left(round % 2);
        for (programs, times) in order {
            times.push(restart(rw, ros, writer, programs).await);
        }
        for (role, name) in ROLES.iter().enumerate() {
            let (time, base) = (times[round - 1][role], baseline_times[round - 1][role]);
            println!(
                "round {round}: {name}: {time:.2} s / {base:.2} s = {:.2} (aim: at most {AIM})",
                time / base
            );
        }
    }
    assert_eq!(
        [&*rw, &ros[0]].map(newest_checkpoint),
        checkpoints,
        "the restarts recovered different checkpoints"
    );
    rw.run(Programs::CURRENT.paths[0]);
    ros[0].run(Programs::CURRENT.paths[1]);

    println!("medians of {rounds} rounds (min to max)");
    println!("cat of the checkpoint, s: {}", shown(cats));
    for (role, name) in ROLES.iter().enumerate() {
        println!("{name}, s: {}", shown(times.iter().map(|time| time[role]).collect()));
        if baseline.is_some() {
            let ratios = times.iter().zip(&baseline_times).map(|(time, base)| time[role] / base[role]);
            println!("  baseline, s: {}", shown(baseline_times.iter().map(|base| base[role]).collect()));
            println!("  over the baseline, on shm (aim: at most {AIM}): {}", shown(ratios.collect()));
        }
    }
}

/// Restarts the RW, then the first RO. Returns the seconds from each one's start to its first response.
///
/// The request is sent once the node is ready. Otherwise the client's backoff would add up to half a second.
async fn restart(rw: &mut Node, ros: &mut [Node], writer: &Client, programs: Programs) -> [f64; 2] {
    let began = start_again(rw, programs.paths[0], programs.cached_log).await;
    first_write(writer).await;
    let rw_time = began.elapsed();
    for ro in &*ros {
        ro.attached().await;
    }

    let began = start_again(&mut ros[0], programs.paths[1], programs.cached_log).await;
    let reader = client(&[&ros[0]], ReadFrom::Named);
    let read = || async { reader.head(&shard(0), Consistency::Strong).await.ok() };
    eventually("the RO serves strong reads", read).await;
    [rw_time, began.elapsed()].map(|time| time.as_secs_f64())
}

/// Kills the node, starts `program` in its place and waits until that is ready. Returns when it started.
async fn start_again(node: &mut Node, program: &'static str, cached_log: bool) -> Instant {
    node.kill();
    let (segments, checkpoint) = (files(&node.data_dir(), "wal"), newest_checkpoint(node));
    // Both kinds of file are named after their first LSN.
    let first = segments.iter().rposition(|segment| segment.file_stem() <= checkpoint.file_stem());
    for segment in &segments[first.unwrap_or(0)..] {
        if cached_log {
            cat(segment);
        } else {
            let file = File::open(segment).expect("a segment can be opened");
            fadvise(file, 0, None, Advice::DontNeed).expect("a segment can be evicted");
        }
    }
    let began = Instant::now();
    node.run(program).start().await;
    began
}

fn newest_checkpoint(node: &Node) -> PathBuf {
    files(&node.data_dir(), "checkpoint").pop().expect("there is a checkpoint")
}

/// Prints what a restart of the node reads.
async fn describe(node: &Node) {
    let (_, info) = checkpoint::inspect(&newest_checkpoint(node)).expect("the checkpoint is valid");
    let (dir, mut log_bytes) = (node.data_dir(), 0);
    let count = move || {
        headwater_wal::check_log(&dir, |_, _, record, _| {
            log_bytes += record.end.since(record.start.max(info.from.lsn));
        })
        .map(|_| log_bytes)
    };
    let counted = tokio::task::spawn_blocking(count).await.expect("the check does not panic");
    let log_bytes = counted.expect("the log is valid");
    println!(
        "{} recovers a checkpoint of {} MiB and {} MiB of log",
        node.name(),
        info.bytes >> 20,
        log_bytes >> 20
    );
}

/// The seconds that `cat` takes to read a file.
fn cat(file: &Path) -> f64 {
    let began = Instant::now();
    let status = Command::new("cat").arg(file).stdout(Stdio::null()).status();
    assert!(status.is_ok_and(|status| status.success()), "cat reads a file");
    began.elapsed().as_secs_f64()
}

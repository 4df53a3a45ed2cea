//! The archive of checkpoints and log: a restore reproduces the original state, and ROs are seeded from it.

mod clock;
mod commit_mode;
mod data_copy;
mod locations;
mod numerous;
mod outages;
mod restored_cluster;
mod retention;
mod s3;
mod s3_faults;
mod source;
mod support;
mod verify;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use headwater_client::Promotion;
use headwater_protocol::status::NodeStatus;
use headwater_protocol::{Consistency, Entry, Lsn, Seqno, ShardName};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, eventually};
use headwater_tests::history::Client;
use headwater_tests::kit::{NodeExt, archived_objects, cli, delete_files, shard};
use headwater_tests::promotion::{hand_over, promote};
use headwater_tests::snapshot::Snapshot;
use serde_json::Value;

const SHARDS: u64 = 7;

/// A cluster whose nodes all have the same settings, with an archive and frequent checkpoints. `kept` is
/// `log-keep-bytes`, which limits the log that is retained for the archiver.
async fn start(archive: &Path, kept: &str, transports: &[&str]) -> Cluster {
    fs::create_dir(archive).unwrap();
    let flags = [
        ("archive", archive.to_str().unwrap()),
        ("archive-every", "50ms"),
        ("checkpoint-bytes", "200KiB"),
        ("log-keep-bytes", kept),
    ];
    Cluster::start_of_equals(&flags, transports).await
}

/// Writes entries, and tracks the expected state.
struct Writer {
    client: Client,
    state: Snapshot,
    written: u64,
    /// The end LSN of the last write.
    end: Lsn,
    /// Samples of the expected state, each with its last write's end LSN and acknowledgement time (Unix ms).
    states: Vec<(Lsn, u64, Snapshot)>,
}

impl Writer {
    async fn new(cluster: &Cluster) -> Writer {
        Writer {
            client: cluster.client().await,
            state: BTreeMap::new(),
            written: 0,
            end: Lsn::ZERO,
            states: Vec::new(),
        }
    }

    /// Writes slowly while `is_so` holds. The RW checks only periodically whether a checkpoint is due, so a
    /// fast writer would overshoot the log's size limit.
    async fn write_slowly_while(&mut self, what: &str, is_so: impl Fn() -> bool) {
        let patience = Instant::now() + PATIENCE;
        while is_so() {
            assert!(Instant::now() < patience, "{what}");
            self.write(1).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn write(&mut self, writes: u64) {
        for _ in 0..writes {
            self.written += 1;
            let shard = shard(&format!("s{}", self.written % SHARDS));
            let data = vec![self.written as u8; 1000];
            let (seqno, mut lsn) = self.client.append(&shard, data.clone().into()).await.unwrap();
            let entries = self.state.entry(shard.clone()).or_default();
            entries.push(Entry { seqno, data: data.into() });
            if self.written.is_multiple_of(50) {
                let cut = Seqno::new(seqno.get() - 2).unwrap();
                lsn = self.client.truncate(&shard, cut).await.unwrap().lsn;
                entries.retain(|entry| entry.seqno >= cut);
            }
            self.end = lsn;
            if self.written.is_multiple_of(97) {
                self.states.push((lsn, now_ms(), self.state.clone()));
                // The next write must get a later commit time.
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
    }
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// Runs `headwater restore`, and returns its exit code and JSON output.
async fn restore(args: &[&str]) -> (i32, Value) {
    cli(&[&["restore"], args].concat()).json().await
}

async fn restore_anywhere(archive: &Path, until: &[&str]) -> (i32, Value) {
    let to = tempfile::tempdir().unwrap();
    restore(&[&[archive.to_str().unwrap(), "--to", to.path().to_str().unwrap()], until].concat()).await
}

/// Restores the archive in `dir` with the flags `until`, and starts an RW on the result. Returns it and its
/// contents.
async fn restored(dir: &Path, name: &str, until: &[&str]) -> (Node, Snapshot) {
    let (archive, to) = (dir.join("archive"), dir.join(name));
    let args = [&[archive.to_str().unwrap(), "--to", to.to_str().unwrap()], until].concat();
    let (code, said) = restore(&args).await;
    assert_eq!(code, 0, "{until:?}: {said}");
    let mut rw = Node::rw(dir, name);
    rw.start().await;
    let state = rw.state().await;
    (rw, state)
}

async fn has_checkpoints(archive: &Path, count: usize) {
    let look = || async {
        let (_, list) = restore(&[archive.to_str().unwrap()]).await;
        (list["checkpoints"].as_array()?.len() >= count).then_some(())
    };
    eventually("there are checkpoints in the archive", look).await;
}

/// A restore to an LSN or a time has exactly the writes acknowledged by then, even across crashes and
/// promotions. The result is a working cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reproduces_earlier_states() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "8MiB", &["shm", "tcp"]).await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(400).await;
    has_checkpoints(&archive, 1).await;
    cluster.crash_rw().await;
    writer.write(300).await;
    hand_over(&writer.client, "ro1").await;
    writer.write(300).await;
    let end = writer.end;
    cluster.ros[1].until_archived(end).await;
    has_checkpoints(&archive, 2).await;

    let all: Vec<_> = writer.states.iter().enumerate().collect();
    for (i, (lsn, time_ms, expected)) in all.into_iter().step_by(2) {
        let (by_lsn, by_time) = (format!("lsn-{i}"), format!("time-{i}"));
        let (offset, offset_ms) =
            [("Z", 0), ("+05:30", 19_800_000), ("-01:00", -3_600_000), ("", 0)][i / 2 % 4];
        let time =
            crate::fixtures::archive::rfc3339(time_ms.saturating_add_signed(offset_ms)).replace('Z', offset);
        for (name, until) in [(&by_lsn, ["--lsn", &lsn.to_string()]), (&by_time, ["--time", &time])] {
            let (_rw, state) = restored(dir.path(), name, &until).await;
            assert!(state == *expected, "{until:?}");
        }
    }

    // A full restore creates a new cluster, which the old cluster's nodes cannot join.
    let (rw, state) = restored(dir.path(), "whole", &[]).await;
    assert!(state == writer.state);
    let mut ro = Node::ro(dir.path(), "new", rw.address(), "auto");
    ro.start().await;
    ro.attached().await;
    let shard = shard("s1");
    let written = rw.client(PATIENCE).await.append(&shard, "after".into()).await.unwrap();
    let head = ro.connect().await.head(&shard, Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry.unwrap().seqno, written.0);
    let mut old = cluster.ros.remove(0);
    old.kill();
    old.join(rw.address());
    old.spawn();
    old.logged("it belongs to another cluster named").await;

    // A restore refuses to overwrite a data directory, and rejects targets outside the archived range.
    let to = rw.data_dir();
    let (again, _) = restore(&[archive.to_str().unwrap(), "--to", to.to_str().unwrap()]).await;
    assert_ne!(again, 0);
    let far = dir.path().join("far");
    let beyond = (end.get() + (1 << 40)).to_string();
    let (code, _) =
        restore(&[archive.to_str().unwrap(), "--to", far.to_str().unwrap(), "--lsn", &beyond]).await;
    assert_eq!(code, 1);
    let (code, _) = restore(&[
        archive.to_str().unwrap(),
        "--to",
        far.to_str().unwrap(),
        "--time",
        "2001-01-01T00:00:00Z",
    ])
    .await;
    assert_eq!(code, 5);
}

/// A restore omits the writes of a superseded RW that its successor lacks.
#[tokio::test(flavor = "multi_thread")]
async fn writes_lost_in_a_promotion_are_not_restored() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "8MiB", &["shm"]).await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(100).await;
    cluster.rw.on_an_ros_disk(writer.end).await;
    cluster.ros[0].kill();
    let lost = shard("lost");
    let (_, lsn) = cluster.rw.client(PATIENCE).await.append(&lost, vec![1; 9000].into()).await.unwrap();
    cluster.rw.until_archived(lsn).await;
    cluster.rw.pause();
    cluster.ros[0].start().await;
    cluster.history().waive("the promotion loses what only the RW before had");
    let forced = Promotion { force: true, ..Promotion::default() };
    promote(&cluster.ros[0].client(PATIENCE).await, &forced).await;
    writer.client = cluster.ros[0].client(PATIENCE).await;
    writer.write(100).await;
    assert!(!writer.state.contains_key(&lost));
    let end = cluster.ros[0].status().await.positions.visible.unwrap();
    cluster.ros[0].until_archived(end).await;
    cluster.rw.resume();
    cluster.rw.attached().await;
    let (_rw, state) = restored(dir.path(), "to", &[]).await;
    assert!(state == writer.state);
}

/// A new RO, and one that needs deleted segments, both fetch their checkpoint from the archive.
#[tokio::test(flavor = "multi_thread")]
async fn ros_are_seeded_from_the_archive() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "64KiB", &["tcp"]).await;
    let mut writer = Writer::new(&cluster).await;
    cluster.ros[0].kill();
    writer.write(900).await;
    let first_segment = cluster.rw.data_dir().join(format!("{:020}.wal", 0));
    writer.write_slowly_while("the log's beginning is kept", || first_segment.exists()).await;
    let list = || async {
        let (_, list) = restore(&[archive.to_str().unwrap()]).await;
        let newest = list["checkpoints"][0]["from"].as_u64()?;
        (newest > 400_000).then_some(())
    };
    eventually("there is a late checkpoint in the archive", list).await;
    let transports = [("late", false), ("new", true)];
    for (name, is_new) in transports {
        let mut ro = if is_new {
            let mut ro = cluster.ro(name, cluster.rw.address(), "tcp");
            ro.set("archive", archive.display());
            ro
        } else {
            cluster.ros.remove(0)
        };
        ro.start().await;
        ro.attached().await;
        ro.until("it has all", |status: &NodeStatus| status.positions.applied >= Some(writer.end)).await;
        let theirs = ro.state().await;
        assert!(theirs == writer.state, "{name}");
        let log = ro.log();
        assert!(log.contains("fetching a checkpoint from the archive"), "{name}");
        assert!(!log.contains("fetching a checkpoint from the RW"), "{name}");
    }
}

/// During an archive outage, the RW still deletes old segments to bound its log. The resulting gap in the
/// archive ends at the next checkpoint.
#[tokio::test(flavor = "multi_thread")]
async fn archiving_resumes_after_an_outage() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let cluster = start(&archive, "64KiB", &[]).await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(100).await;
    cluster.rw.until_archived(writer.end).await;
    // A file in place of the directory makes writes fail, even for root.
    let aside = dir.path().join("aside");
    fs::rename(&archive, &aside).unwrap();
    fs::write(&archive, "").unwrap();
    writer.write(900).await;
    cluster.rw.logged("cannot archive the log").await;
    let log_files = || cluster.rw.files("wal").len();
    // The limit covers two checkpoint intervals, `log-keep-bytes` and the preallocated segments.
    writer.write_slowly_while("the log does not stay bounded", || log_files() >= 20).await;
    writer
        .write_slowly_while("no gap is logged", || !cluster.rw.log().contains("the archive has a gap"))
        .await;
    cluster.rw.until("it reports the gap", |report| report.archive.as_ref().unwrap().has_gap).await;
    fs::remove_file(&archive).unwrap();
    fs::rename(&aside, &archive).unwrap();
    writer.write(300).await;
    cluster.rw.until_archived(writer.end).await;
    let end = cluster.rw.status().await.positions.visible.unwrap();
    let whole = || async {
        let (_, list) = restore(&[archive.to_str().unwrap()]).await;
        (list["end"].as_u64()? >= end.get()).then_some(())
    };
    eventually("the archive holds the log's end behind a checkpoint", whole).await;
    let (_rw, state) = restored(dir.path(), "to", &[]).await;
    assert!(state == writer.state);
}

/// A restarted RW resumes archiving at the end of the archived log, even if a later checkpoint is already
/// archived.
#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_archived_ahead_of_the_log_leaves_no_gap() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "8MiB", &[]).await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(100).await;
    cluster.rw.until_archived(writer.states[0].0).await;
    cluster.rw.kill();
    let earlier = archived_objects(&archive, ".log");
    // The 400 writes cause exactly one checkpoint. After a second, the RW would delete its own copy of the
    // log that is removed from the archive below.
    cluster.rw.set("archive-every", "1h").set("checkpoint-bytes", "380KiB");
    cluster.rw.start().await;
    writer.write(300).await;
    let (lsn, _, expected) = writer.states[2].clone();
    has_checkpoints(&archive, 1).await;
    let (_, list) = restore(&[archive.to_str().unwrap()]).await;
    assert!(list["checkpoints"][0]["from"].as_u64() > Some(lsn.get()), "{list}");
    cluster.rw.kill();
    // As if the RW had crashed before it uploaded any log after its checkpoints.
    delete_files(archived_objects(&archive, ".log").iter().filter(|object| !earlier.contains(object)));
    let to = dir.path().join("early");
    let time = crate::fixtures::archive::rfc3339(writer.states[1].1);
    let (_, early) =
        restore(&[archive.to_str().unwrap(), "--to", to.to_str().unwrap(), "--time", &time]).await;
    assert_eq!(early["is_cut_short"], true, "{early}");
    cluster.rw.set("archive-every", "50ms");
    cluster.rw.start().await;
    cluster.rw.until_archived(writer.end).await;
    let (_rw, state) = restored(dir.path(), "to", &["--lsn", &lsn.to_string()]).await;
    assert!(state == expected);
}

/// E4: a checkpoint can start before the LSN at which the next RW took over, and still contain writes that
/// this RW lacks. No RO may be seeded from it.
#[tokio::test(flavor = "multi_thread")]
async fn no_ro_is_seeded_with_writes_lost_in_a_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "8MiB", &["shm"]).await;
    // Enough data that writing a checkpoint takes a while.
    let client = cluster.rw.client(PATIENCE).await;
    for shard in 0..1000 {
        let shard = ShardName::new(&format!("much-{shard}")).unwrap();
        client.append(&shard, vec![7; 15_000].into()).await.unwrap();
    }
    let mut writer = Writer::new(&cluster).await;
    writer.client = client;
    let checkpoints = |rw: &Node| {
        let files =
            fs::read_dir(rw.data_dir()).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        files.filter(|name| name.contains("checkpoint")).collect::<Vec<_>>()
    };
    let pad = ShardName::new("pad").unwrap();
    let begun = loop {
        // A checkpoint is due once the log has grown by the size of the previous one.
        let (head, _) = writer.client.append(&pad, vec![7; 16_000].into()).await.unwrap();
        writer.client.truncate(&pad, head).await.unwrap();
        writer.write(1).await;
        let mut names = checkpoints(&cluster.rw).into_iter();
        if let Some(begun) = names.find(|name| name.ends_with(".creating")) {
            break begun;
        }
    };
    cluster.ros[0].kill();
    let whole = begun.strip_suffix(".creating").unwrap();
    while checkpoints(&cluster.rw).iter().all(|name| name != whole) {
        writer.write(1).await;
    }
    let from: u64 = whole.split('.').next().unwrap().parse().unwrap();
    let there = || async {
        let (_, list) = restore(&[archive.to_str().unwrap()]).await;
        let mut there = list["checkpoints"].as_array()?.iter();
        there.any(|checkpoint| checkpoint["from"].as_u64() == Some(from)).then_some(())
    };
    eventually("that checkpoint is in the archive", there).await;
    cluster.rw.kill();
    cluster.ros[0].start().await;
    cluster.history().waive("the promotion loses what only the RW before had");
    let forced = Promotion { force: true, ..Promotion::default() };
    promote(&cluster.ros[0].client(PATIENCE).await, &forced).await;
    let mut new = cluster.ro("new", cluster.ros[0].address(), "tcp");
    new.set("archive", archive.display());
    new.start().await;
    new.attached().await;
    let ours = cluster.ros[0].state().await;
    let theirs = new.state().await;
    assert!(ours == theirs);
}

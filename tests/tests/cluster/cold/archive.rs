//! History files in the archive: upload, restore, verification and retention.

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use headwater_protocol::Lsn;
use headwater_protocol::status::ArchiveStatus;
use headwater_tests::cluster::eventually;
use headwater_tests::kit::{
    ClusterExt, NodeExt, S3Fault, S3Proxy, archived_objects, cli, delete_files, flip_bit, seqno,
    shard as name,
};
use headwater_tests::promotion::hand_over;
use headwater_tests::s3::S3;
use headwater_wal::layers::LayerName;
use serde_json::Value;
use tempfile::TempDir;

use super::*;
use crate::fixtures::archive::rfc3339;
use crate::fixtures::history::{SHARDS, TINY, assert_serves, corrupt_first_file, data, files, fill};

const CHECKPOINTS: (&str, &str) = ("checkpoint-bytes", "200KiB");

/// An archive, and the commands on it.
pub(super) struct Backup {
    dir: TempDir,
    pub(super) place: String,
    variables: Vec<(&'static str, String)>,
}

impl Backup {
    pub(super) fn new() -> Backup {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().join("archive").display().to_string();
        fs::create_dir(&place).unwrap();
        Backup { dir, place, variables: Vec::new() }
    }

    pub(super) fn in_bucket(server: &S3) -> Backup {
        Backup {
            place: "s3://bucket/main".into(),
            variables: S3::variables(server.address()).into(),
            ..Backup::new()
        }
    }

    fn flags(&self) -> [(&'static str, &str); 4] {
        [("archive", &self.place), ("archive-every", "10ms"), CHECKPOINTS, TINY[0]]
    }

    /// Starts a stopped node with this archive.
    async fn start(&self, node: &mut Node) {
        self.flags().into_iter().fold(node, |node, (flag, value)| node.set(flag, value)).start().await;
    }

    pub(super) async fn run(&self, args: &[&str], code: i32) -> Value {
        let (exit, output) = cli(&[args, &[&self.place]].concat()).variables(&self.variables).json().await;
        assert_eq!(exit, code, "{args:?}: {output}");
        output
    }

    pub(super) async fn prune(&self, code: i32) -> Value {
        self.run(&["archive", "prune", "--keep", "0s"], code).await
    }

    pub(super) async fn verify(&self, code: i32) -> Value {
        self.run(&["archive", "verify"], code).await
    }

    /// Waits for a checkpoint after `lsn` that needs history files, and for the whole log.
    pub(super) async fn checkpoint_after(&self, rw: &Node, lsn: Lsn) {
        archived(rw).await;
        eventually("a checkpoint is archived", async || {
            let newest =
                &cli(&["restore", &self.place]).variables(&self.variables).json().await.1["checkpoints"][0];
            (newest["from"].as_u64()? > lsn.get() && newest["history_end"] != 0).then_some(())
        })
        .await;
    }

    /// Writes log that leaves no entries, until the archive has a checkpoint after the present.
    pub(super) async fn next_checkpoint(&self, rw: &Node) {
        let now = archived(rw).await;
        let client = rw.unrecorded_client().await;
        let pad = name("pad");
        eventually("a checkpoint is archived", async || {
            client.put(&pad, vec![0; 16_000].into()).await.unwrap();
            client.delete(&pad).await.unwrap();
            (self.run(&["restore"], 0).await["checkpoints"][0]["from"].as_u64()? > now.get()).then_some(())
        })
        .await;
        archived(rw).await;
    }

    /// Ensures that a prune deletes what precedes `lsn`. One checkpoint after it is not enough: its files may have been
    /// merged before their upload, and then it counts only once a later checkpoint has passed their horizon (H3).
    pub(super) async fn make_prunable(&self, rw: &Node, lsn: Lsn) {
        self.checkpoint_after(rw, lsn).await;
        self.next_checkpoint(rw).await;
    }

    /// The archived history files, by epoch and name.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        let files = |dir: PathBuf| {
            layers::list(&dir).unwrap().into_iter().map(move |name| dir.join(name.to_string()))
        };
        archived_objects(self.place.as_ref(), layers::DIRECTORY).into_iter().flat_map(files).collect()
    }

    pub(super) async fn assert_restores(&self, until: &[&str], seqnos: Range<u64>) {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Node::rw(dir.path(), "restored");
        // What a killed restore leaves.
        let stale = node.data_dir().join("restore.tmp/history");
        fs::create_dir_all(&stale).unwrap();
        fs::write(
            stale.join(LayerName::new(Lsn::ZERO..Lsn::new(1 << 40), Lsn::new(1 << 40), 0).to_string()),
            "x",
        )
        .unwrap();
        let restored =
            self.run(&[&["restore", "--to", node.data_dir().to_str().unwrap()], until].concat(), 0).await;
        let sizes =
            Vec::from_iter(seqnos.clone().flat_map(|seqno| SHARDS.map(|shard| data(shard, seqno).len())));
        assert_eq!(restored["entries"], sizes.len());
        assert_eq!(restored["data_bytes"], sizes.iter().sum::<usize>());
        assert_eq!(resident_entries(&node), 4);
        node.set(TINY[0].0, TINY[0].1).start().await;
        assert_serves(&node, seqnos).await;
    }

    async fn assert_restore_fails(&self, until: &[&str], code: i32) {
        let to = self.dir.path().join("failed");
        self.run(&[&["restore", "--to", to.to_str().unwrap()], until].concat(), code).await;
        assert!(fs::read_dir(to).unwrap().all(|entry| entry.unwrap().path().is_file()));
    }
}

fn resident_entries(node: &Node) -> u64 {
    let (_, path) = &headwater_wal::checkpoint::list(&node.data_dir()).unwrap()[0];
    headwater_wal::checkpoint::inspect(path).unwrap().1.entries
}

pub(super) fn name_of(file: &Path) -> LayerName {
    LayerName::parse(file.file_name().unwrap().to_str().unwrap()).unwrap()
}

pub(super) fn size(files: &[PathBuf]) -> u64 {
    files.iter().flat_map(fs::metadata).map(|file| file.len()).sum()
}

/// Waits until the log is archived, and returns its end.
pub(super) async fn archived(rw: &Node) -> Lsn {
    let end = rw.direct().await.head(&name("d"), Strong, PATIENCE).await.unwrap().reflects.lsn;
    rw.until_archived(end).await;
    end
}

async fn until_archive(rw: &Node, what: &str, condition: impl Fn(&ArchiveStatus) -> bool) {
    rw.until(what, |report| report.archive.as_ref().is_some_and(&condition)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_rw_with_other_boundaries_continues_the_history() {
    let backup = Backup::new();
    let mut cluster = Cluster::start_of_equals(&backup.flags(), &["tcp"]).await;
    cluster.ros[0].kill();
    cluster.ros[0].set("memory-quota", "700KiB").start().await;
    cluster.all_attached().await;
    fill(&cluster, 0..200).await;
    backup.checkpoint_after(&cluster.rw, Lsn::ZERO).await;
    let middle = archived(&cluster.rw).await;
    let end = cluster.rw.history_status().await.end;
    let is_uploaded = || backup.files().iter().any(|file| name_of(file).to >= end);
    eventually("the files are archived", async || is_uploaded().then_some(())).await;
    hand_over(&cluster.client().await, "ro0").await;
    fill(&cluster, 200..350).await;
    let later = archived(&cluster.ros[0]).await;
    fill(&cluster, 350..500).await;
    backup.make_prunable(&cluster.ros[0], later).await;
    cluster.ros[0].kill();

    let all = backup.files();
    let second = Vec::from_iter(all.iter().filter(|file| file.parent() != all[0].parent()));
    assert!(!second.is_empty() && second.iter().all(|file| name_of(file).to > end), "{all:?}");
    backup.assert_restores(&["--lsn", &middle.to_string()], 0..200).await;

    // A file whose horizon is past its epoch's end, and an interrupted upload.
    let abandoned = all[0].with_file_name(LayerName::new(Lsn::ZERO..later, later, 0).to_string());
    let leftovers = [abandoned, all[0].with_extension("parquet#9")];
    leftovers.iter().for_each(|file| fs::write(file, "x").unwrap());
    assert_eq!(backup.verify(0).await["history_files"], all.len());
    backup.prune(0).await;
    assert_eq!(size(&leftovers), 0);
    assert!(backup.verify(0).await["ranges"][0]["from_lsn"].as_u64() > Some(middle.get()));
    backup.assert_restores(&[], 0..500).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_entries_stay_restorable_until_they_are_pruned() {
    let backup = Backup::new();
    let mut cluster = Cluster::start(&backup.flags(), &[]).await;
    fill(&cluster, 0..300).await;
    let most = archived(&cluster.rw).await;
    fill(&cluster, 300..400).await;
    backup.make_prunable(&cluster.rw, most).await;
    backup.prune(0).await;
    let (before, time) =
        (archived(&cluster.rw).await, rfc3339(UNIX_EPOCH.elapsed().unwrap().as_millis() as u64));
    // The truncates are of a later millisecond.
    tokio::time::sleep(Duration::from_millis(2)).await;
    for shard in SHARDS {
        cluster.unrecorded_client().await.truncate(&name(shard), seqno(390)).await.unwrap();
    }
    let is_compacted = |file: &PathBuf| name_of(file).from == Lsn::ZERO && name_of(file).horizon > before;
    eventually("a compacted file is archived", async || backup.files().into_iter().find(is_compacted)).await;
    let (truncated, full) = (archived(&cluster.rw).await, size(&backup.files()));
    backup.assert_restores(&["--time", &time], 0..400).await;
    backup.assert_restores(&[], 390..400).await;
    fill(&cluster, 400..500).await;
    backup.make_prunable(&cluster.rw, truncated).await;
    cluster.rw.kill();

    // Without the original files, the compacted ones restore only later points.
    let (compacted, mut original): (Vec<_>, Vec<_>) = backup.files().into_iter().partition(is_compacted);
    original.retain(|file| name_of(file).from == Lsn::ZERO);
    original.iter().for_each(|file| flip_bit(file));
    assert!(backup.verify(6).await["ranges"][0]["from_lsn"].as_u64() > Some(before.get()));
    backup.assert_restore_fails(&["--lsn", &before.to_string()], 6).await;
    original.iter().for_each(|file| flip_bit(file));

    // While the replacement is corrupt, the original files are used and kept.
    compacted.iter().for_each(|file| flip_bit(file));
    backup.prune(6).await;
    backup.assert_restores(&[], 390..500).await;
    compacted.iter().for_each(|file| flip_bit(file));
    backup.prune(0).await;
    assert!(size(&original) == 0 && size(&backup.files()) < full, "{:?}", backup.files());
    backup.verify(0).await;
    backup.assert_restores(&[], 390..500).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_and_corrupt_files_are_reported_and_uploaded_again() {
    let backup = Backup::new();
    let mut cluster = Cluster::start(&backup.flags(), &[]).await;
    fill(&cluster, 0..200).await;
    let first = archived(&cluster.rw).await;
    // With a second checkpoint, the RW deletes the start of its log.
    backup.checkpoint_after(&cluster.rw, Lsn::ZERO).await;
    fill(&cluster, 200..300).await;
    backup.make_prunable(&cluster.rw, first).await;
    let segment = cluster.rw.data_dir().join(format!("{:020}.wal", 0));
    eventually("the first segment is deleted", async || (!segment.exists()).then_some(())).await;
    backup.prune(0).await;

    let starts = || Vec::from_iter(backup.files().into_iter().filter(|file| name_of(file).from == Lsn::ZERO));
    delete_files(starts());
    eventually("the idle RW replaces the file", async || starts().pop()).await;
    until_archive(&cluster.rw, "it counts the files", |status| {
        let files = backup.files();
        !status.has_gap && (status.history_files, status.history_bytes) == (files.len() as u64, size(&files))
    })
    .await;
    cluster.rw.kill();
    backup.prune(0).await;
    backup.assert_restores(&[], 0..300).await;

    starts().iter().for_each(|file| flip_bit(file));
    assert!(backup.verify(6).await["problems"][0].as_str().unwrap().contains("corrupt history file"));
    backup.assert_restore_fails(&[], 6).await;
    delete_files(starts());
    let report = backup.verify(6).await;
    assert!(
        report["ranges"][0].is_null() && report["problems"][0].as_str().unwrap().contains("from LSN 0 to")
    );
    backup.assert_restore_fails(&[], 1).await;
    backup.prune(1).await;

    // No valid copy is left anywhere, although the archive has a checkpoint and all later log.
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    until_archive(&cluster.rw, "it reports the loss", |status| status.has_gap && status.error.is_some())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_local_file_is_found_offline_and_never_uploaded() {
    let backup = Backup::new();
    let mut cluster = Cluster::start(&[TINY[0], ("checkpoint-bytes", "700KiB")], &[]).await;
    fill(&cluster, 0..200).await;
    cluster.rw.logged("checkpoint written").await;
    let dir = cluster.rw.data_dir();
    let check = async || cli(&["wal", "check", dir.to_str().unwrap()]).json().await;
    assert!(check().await.1["history_bytes"].as_u64() > Some(500_000));
    cluster.rw.kill();

    fs::rename(dir.join(layers::DIRECTORY), dir.join("away")).unwrap();
    let (code, report) = check().await;
    assert!(code == 6 && report["damage"]["what"].as_str().unwrap().contains("from LSN 0 to"), "{report}");
    fs::rename(dir.join("away"), dir.join(layers::DIRECTORY)).unwrap();
    corrupt_first_file(&cluster.rw);
    let (code, report) = check().await;
    assert!(code == 6 && report["damage"]["file"].as_str().unwrap().ends_with(".parquet"), "{report}");

    backup.start(&mut cluster.rw).await;
    let has_no_copy =
        |status: &ArchiveStatus| status.error.as_ref().is_some_and(|why| why.contains("no valid copy"));
    until_archive(&cluster.rw, "it reports the range", has_no_copy).await;
    archived(&cluster.rw).await;
    // The checkpoint is archived for a salvage.
    eventually("it has the checkpoint", async || {
        archived_objects(backup.place.as_ref(), ".checkpoint").pop()
    })
    .await;
    cluster.rw.kill();
    // Unless compaction had merged all files before the first kill, the later ones are valid and are uploaded.
    let uploaded = backup.files();
    assert!(uploaded.iter().all(|file| name_of(file).from > Lsn::ZERO), "{uploaded:?}");
    assert_eq!(backup.verify(6).await["history_files"], uploaded.len());
    // The second flip repairs the file.
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    backup.make_prunable(&cluster.rw, Lsn::ZERO).await;
    cluster.rw.kill();

    // A prune must not trust the files unread, because a restore can still fall back to the log.
    backup.files().iter().for_each(|file| flip_bit(file));
    backup.prune(6).await;
    backup.assert_restores(&[], 0..200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_reaches_a_bucket_while_history_uploads_hang_and_those_resume() {
    let server = S3::start().await;
    let proxy = S3Proxy::start(&server).await;
    proxy.inject(|request| request.lines().next()?.contains(".parquet").then_some(S3Fault::NoResponse));
    let backup = Backup::in_bucket(&server);
    let mut cluster = Cluster::start(&TINY, &[]).await;
    fill(&cluster, 0..100).await;
    cluster.rw.kill();
    cluster.rw.use_s3(proxy.address());
    backup.start(cluster.rw.set_variable("AWS_TIMEOUT", "2s")).await;
    fill(&cluster, 100..200).await;
    cluster.rw.logged("checkpoint written").await;
    let stalled = archived(&cluster.rw).await;
    fill(&cluster, 200..300).await;
    archived(&cluster.rw).await;
    let listed = backup.run(&["restore"], 0).await;
    assert!(listed["checkpoints"][0].is_null() && listed["history_files"] == 0, "{listed}");

    proxy.inject(|_| None);
    backup.make_prunable(&cluster.rw, stalled).await;
    assert!(backup.prune(0).await["bytes"].as_u64() > Some(500_000));
    assert!(backup.verify(0).await["history_files"].as_u64() > Some(0));
    backup.assert_restores(&[], 0..300).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_without_a_checkpoint_is_evicted_during_its_replay_only_if_it_is_long() {
    let backup = Backup::new();
    let mut rw = Node::rw(backup.dir.path(), "rw").as_shipped();
    rw.set("archive", &backup.place).set("archive-every", "50ms").set("checkpoint-bytes", "1GiB");
    rw.set("evict-above", "off").start().await;
    let (writer, shard, mut ends) = (rw.client(PATIENCE).await, name("d"), Vec::new());
    for byte in 0..36 {
        ends.push(writer.append(&shard, vec![byte; 1 << 20].into()).await.unwrap().1);
    }
    archived(&rw).await;
    for (entries, resident) in [(3, 3), (36, 1)] {
        let mut node = Node::rw(backup.dir.path(), &format!("restored-{entries}")).as_shipped();
        let (to, lsn) = (node.data_dir(), ends[entries - 1].to_string());
        let restored = backup.run(&["restore", "--to", to.to_str().unwrap(), "--lsn", &lsn], 0).await;
        assert_eq!(restored["data_bytes"], entries << 20);
        assert_eq!((resident_entries(&node), files(&node).is_empty()), (resident, entries == 3));
        node.start().await;
        for byte in 0..entries as u8 {
            let scan =
                node.direct().await.scan(&shard, seqno(byte.into()), 1, Strong, PATIENCE).await.unwrap();
            assert!(scan.entries[0].data == vec![byte; 1 << 20]);
        }
    }
}

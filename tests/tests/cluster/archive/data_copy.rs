//! `headwater restore` makes an independent cluster of a copied data directory.

use std::os::unix::fs::{FileExt, symlink};
use std::path::PathBuf;
use std::process::Command;

use headwater_tests::kit::{NodeExt, delete_files, flip_bit};
use headwater_wal::{DataDir, checkpoint, layers};
use tempfile::TempDir;

use super::support::*;
use super::*;

const FIXTURES: [&str; 4] =
    ["format-1.tar.gz", "format-2-f1d3f16.tar.gz", "format-3-be823bd.tar.gz", "format-4-1cc7b16e.tar.gz"];
const ALONE: [&str; 2] = ["--commit-mode", "local"];

/// The modification time of `path`, and of everything below it.
fn modified(path: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let below = fs::read_dir(path).into_iter().flatten().flat_map(|entry| modified(&entry.unwrap().path()));
    below.chain([(path.to_owned(), path.metadata().unwrap().modified().unwrap())]).collect()
}

async fn serve(node: &mut Node) -> Snapshot {
    node.start().await;
    node.state().await
}

/// The directories and the archive that a release has left.
fn released(format: u32) -> TempDir {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("compat/fixtures");
    let file = fixtures.join(FIXTURES[format as usize - 1]);
    let dir = tempfile::tempdir().unwrap();
    assert!(Command::new("tar").arg("xf").arg(file).current_dir(&dir).status().unwrap().success());
    dir
}

/// Restores `source` to one node, and reads all its entries.
async fn contents(source: &Path, flags: &[&str]) -> Snapshot {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Node::rw(dir.path(), "to");
    let output = restore_for(&node, source, &[flags, &ALONE].concat(), 0).await;
    serve(node.set("cluster", output["cluster"].as_str().unwrap()).set("retention-every", "off")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_any_role_becomes_a_new_cluster() {
    let flags = [("checkpoint-bytes", "64KiB"), ("evict-above", "64KiB"), ("commit", "flushed:1")];
    let mut cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let mut reader = cluster.ro("reader", cluster.rw.address(), "tcp");
    cluster.rw.cli("commit-mode flushed:1").expect_json(0).await;
    reader.set("voter", "off").start().await;
    reader.attached().await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(200).await;
    cluster.rw.cli("retention set kept/ --max-entries 5").expect_json(0).await;
    // No later record shows that this one is committed.
    let last = ["append", "last", "data", "--request-id", "once"];
    let written = cluster.rw.cli(&last).expect_json(0).await;
    let end = Lsn::new(written["lsn"].as_u64().unwrap());
    reader.until("it has flushed the write", |status| status.positions.flushed >= Some(end)).await;
    // The recorded history lacks the writes of the CLI.
    let unrecorded = Node::elsewhere(cluster.rw.address());
    let expected = unrecorded.state().await;
    let dir = tempfile::tempdir().unwrap();
    for original in [&mut cluster.rw, &mut cluster.ros[0], &mut reader] {
        let source = original.data_dir();
        let mut node = Node::rw(dir.path(), original.name());
        assert_mentions(&restore_for(&node, &source, &[], 1).await, "in use by another process");
        original.kill();
        let before = modified(&source);
        let (_, listed) = restore(&[source.to_str().unwrap()]).await;
        let output = restore_for(&node, &source, &[], 0).await;
        assert_eq!(modified(&source), before);
        assert_eq!(listed["end"], output["lsn"]);
        assert_ne!(listed["cluster_id"], output["cluster_id"]);
        assert_eq!(output["commit_pinned"], true);
        assert_is_new(&node.data_dir(), &source);
        node.start().await;
        assert_eq!(node.cli("commit-mode local").expect_json(0).await["previous_commit"], "flushed 1");
        assert_eq!(node.cli(&last).expect_json(0).await["lsn"], written["lsn"]);
        assert_mentions(&node.cli("retention list").expect_json(0).await, "kept/");
        assert!(node.state().await == expected);
    }
}

fn assert_is_new(restored: &Path, source: &Path) {
    let dir = DataDir::open(restored).unwrap();
    assert!(!fs::read_to_string(source.join("node")).unwrap().contains(&dir.node().to_string()));
    assert!(dir.members().unwrap().nodes.is_empty());
    assert_eq!((dir.pledge().unwrap(), dir.doubt().unwrap()), Default::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_of_every_released_format_restore_like_their_archive() {
    for format in 1..=4 {
        let dir = released(format);
        let before = modified(dir.path());
        let archive = dir.path().join("archive");
        let expected = contents(&archive, &[]).await;
        assert!(contents(&dir.path().join("ro1"), &[]).await == expected, "{format}");
        let flags = ["--history-from", archive.to_str().unwrap()];
        assert!(contents(&dir.path().join("ro2"), &flags).await == expected, "{format}");
        assert_eq!(modified(dir.path()), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offloaded_and_corrupt_history_files_come_from_the_archive() {
    let dir = released(4);
    let [archive, new, full, stubs] = ["archive", "new", "ro1", "ro2"].map(|name| dir.path().join(name));
    let expected = contents(&full, &[]).await;
    // Otherwise the log can replace the history files.
    for source in [&full, &stubs] {
        let _ = fs::remove_file(source.join(format!("{:020}.wal", 0)));
    }
    let mut node = Node::rw(dir.path(), "to");
    assert_mentions(&restore_for(&node, &stubs, &[], 1).await, "--history-from");
    let history = full.join(layers::DIRECTORY);
    flip_bit(&history.join(layers::list(&history).unwrap()[0].to_string()));
    assert_mentions(&restore_for(&node, &full, &[], 6).await, "--salvage");
    let salvaged = restore_for(&Node::rw(dir.path(), "salvaged"), &full, &["--salvage"], 0).await;
    assert_eq!(salvaged["lost_ranges"][0]["from"], 0);

    fs::create_dir(&new).unwrap();
    let flags =
        [["--history-from", archive.to_str().unwrap()], ["--offload-to", new.to_str().unwrap()], ALONE];
    let output = restore_for(&node, &full, flags.as_flattened(), 0).await;
    fs::remove_dir_all(&archive).unwrap();
    node.set("cluster", output["cluster"].as_str().unwrap()).set("retention-every", "off");
    assert!(serve(node.set("archive", new.display()).set("offload-above", "0")).await == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_destination_keeps_nothing_of_a_member_or_of_an_interrupted_restore() {
    let dir = released(4);
    let source = dir.path().join("ro1");
    let node = Node::rw(dir.path(), "to");
    let to = node.data_dir();
    fs::create_dir(&to).unwrap();
    fs::copy(source.join("state-a"), to.join("state-a")).unwrap();
    let first = restore_for(&node, &source, &["--commit-mode", "applied:3"], 0).await;
    assert_is_new(&to, &source);
    assert_mentions(&restore_for(&node, &source, &[], 1).await, "already holds a log");
    // The state before the last rename.
    let (_, file) = checkpoint::list(&to).unwrap().remove(0);
    fs::create_dir(to.join("restore.tmp")).unwrap();
    fs::rename(&file, to.join("restore.tmp").join(file.file_name().unwrap())).unwrap();
    assert_eq!(restore_for(&node, &source, &[], 0).await["entries"], first["entries"]);
    let again = restore_for(&Node::rw(dir.path(), "again"), &to, &[], 0).await;
    assert_eq!(again["commit"], DataDir::open(&source).unwrap().commit().unwrap().unwrap().to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_epoch_of_a_directory_warns_about_its_commit_mode() {
    let mut cluster = Cluster::start(&[("commit", "flushed:1")], &["tcp"]).await;
    let earlier = cluster.rw.cli("append s data").expect_json(0).await["lsn"].to_string();
    cluster.rw.cli("commit-mode local").expect_json(0).await;
    cluster.rw.kill();
    let node = Node::rw(cluster.dir.path(), "to");
    let output = restore_for(&node, &cluster.rw.data_dir(), &["--lsn", &earlier], 0).await;
    assert_mentions(&output["warnings"], "only its latest commit mode");
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_and_unsuitable_flags_are_never_ignored() {
    let mut cluster = Cluster::start(&[("segment-bytes", "1MiB"), ("checkpoint-bytes", "1GiB")], &[]).await;
    let mut writer = Writer::new(&cluster).await;
    writer.write(110).await;
    cluster.rw.kill();
    let source = cluster.rw.data_dir();
    let dir = cluster.dir.path();
    let node = Node::rw(dir, "to");
    let before = modified(&source);
    symlink(&source, dir.join("link")).unwrap();
    for to in [source.clone(), source.join("a/b"), dir.join("link/a"), dir.join("none/../link"), dir.into()] {
        assert_mentions(
            &restore(&[source.to_str().unwrap(), "--to", to.to_str().unwrap()]).await.1,
            "overlaps",
        );
    }
    for (flags, text) in [
        (["--offload-to", source.to_str().unwrap()], "overlaps"),
        (["--time", "2030-01-01T00:00:00Z"], "--time needs an archive"),
        (["--lsn", "80000000000"], "its log ends at"),
    ] {
        assert_mentions(&restore_for(&node, &source, &flags, 1).await, text);
    }
    restore_for(&node, dir, &["--history-from", dir.to_str().unwrap()], 2).await;
    assert_eq!(modified(&source), before);

    let (lsn, _, earlier) = &writer.states[0];
    let segment = fs::File::options().write(true).open(source.join(format!("{:020}.wal", 0))).unwrap();
    segment.write_all_at(b"torn", 4096 + writer.end.get() - 100).unwrap();
    delete_files([source.join("log.flushed")]);
    let torn = restore_for(&Node::rw(dir, "torn"), &source, &[], 0).await;
    assert_mentions(&torn["warnings"], "may lack its last acknowledged writes");
    segment.write_all_at(b"corrupt", 4096 + lsn.get() + 500).unwrap();
    assert_mentions(&restore_for(&node, &source, &[], 6).await, "--salvage");
    let salvaged = restore_for(&Node::rw(dir, "salvaged"), &source, &["--salvage"], 0).await;
    assert_eq!((&salvaged["lsn"], &salvaged["is_cut_short"]), (&lsn.get().into(), &true.into()));
    let before_damage = restore_for(&Node::rw(dir, "before"), &source, &["--lsn", &lsn.to_string()], 0).await;
    assert_eq!(before_damage["is_last"], false);

    delete_files(["state-a", "state-b"].map(|name| source.join(name)));
    let until = ["--lsn", &lsn.to_string()];
    assert_mentions(&restore_for(&node, &source, &until, 6).await, "--commit-mode");
    assert!(contents(&source, &until).await == *earlier);
}

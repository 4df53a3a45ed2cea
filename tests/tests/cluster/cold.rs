//! History beyond memory, rules H1 to H11 of `docs/internals/rules.md`. This file has the shared helpers.

mod limits;
mod archive;
mod deferred;
mod export;
mod idle;
mod monitoring;
mod quarantine;
mod reads;
pub(crate) mod repair;
mod replicas;
mod shared;
mod sizing;

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use headwater_client::Consistency::Strong;
use headwater_client::{Commit, Connection, Entry};
use headwater_protocol::status::HistoryStatus;
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_wal::layers;

use crate::commits::support::{client, committed, name, seqno};

/// Settings under which about 200 entries of [`data`] fit in memory.
pub(crate) const TINY: [(&str, &str); 1] = [("memory-quota", "256KiB")];
pub(crate) const SHARDS: [&str; 4] = ["a", "b", "c", "d"];

/// About 1 KiB that does not compress.
pub(crate) fn data(shard: &str, seqno: u64) -> Bytes {
    let mut random = fastrand::Rng::with_seed(
        shard.bytes().fold(seqno, |seed, byte| seed.rotate_left(8) ^ u64::from(byte)),
    );
    (0..random.usize(100..1900)).map(|_| random.u8(..)).collect()
}

/// Appends these seqnos to each of [`SHARDS`].
pub(crate) async fn fill(cluster: &Cluster, seqnos: Range<u64>) {
    let client = client(cluster).await;
    for seqnos in Vec::from_iter(seqnos).chunks(2) {
        let entries = seqnos.iter().flat_map(|seqno| SHARDS.map(|shard| (name(shard), data(shard, *seqno))));
        committed(&client, entries.fold(Commit::new(), |commit, (shard, data)| commit.append(&shard, data)))
            .await;
    }
}

/// A connection without retries, outside the recorded history.
pub(crate) async fn direct(node: &Node) -> Connection {
    Connection::open(node.address(), PATIENCE).await.unwrap()
}

#[track_caller]
pub(crate) fn assert_entries(shard: &str, entries: &[Entry], seqnos: Range<u64>) {
    assert_eq!(
        Vec::from_iter(entries.iter().map(|entry| entry.seqno.get())),
        Vec::from_iter(seqnos),
        "{shard}"
    );
    assert!(
        entries.iter().all(|entry| entry.data == data(shard, entry.seqno.get())),
        "{shard} has wrong data"
    );
}

/// Checks that the node itself serves exactly these seqnos of each of [`SHARDS`].
pub(crate) async fn assert_serves(node: &Node, seqnos: Range<u64>) {
    for shard in SHARDS {
        let scan = direct(node).await.scan(&name(shard), seqno(0), 100_000, Strong, PATIENCE).await.unwrap();
        assert_entries(shard, &scan.entries, seqnos.clone());
    }
}

pub(crate) async fn history(node: &Node) -> HistoryStatus {
    node.report().await.history.expect("the node has a data directory")
}

/// The node's history files, in order. Compaction can replace them at any time while it runs.
pub(crate) fn files(node: &Node) -> Vec<PathBuf> {
    let dir = node.data_dir().join(layers::DIRECTORY);
    layers::list(&dir).unwrap().iter().map(|name| dir.join(name.to_string())).collect()
}

/// Flips a bit in the first row group of a node's first history file. It is in the page directory, which all reads use.
pub(crate) fn corrupt_first_file(node: &Node) {
    // After a crash, a merged file can lie beside those that it replaces.
    let layer = layers::LayerStore::open(&node.data_dir(), Default::default()).unwrap().layers()[0].clone();
    let file = fs::File::options().read(true).write(true).open(&layer.path).unwrap();
    let mut cursor = headwater_layer::Cursor::open(file, &layer.name.range()).unwrap();
    assert!(cursor.advance().unwrap());
    let ((file, offset, bytes), mut byte) = (cursor.place(), [0]);
    file.read_exact_at(&mut byte, offset + bytes - 1).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset + bytes - 1).unwrap();
}

/// The RW's first history file, replaced by a pipe. Opening it blocks, like a disk that hangs.
pub(crate) struct HungFile {
    path: PathBuf,
    original: PathBuf,
}

impl HungFile {
    pub(crate) async fn restart_with(cluster: &mut Cluster) -> HungFile {
        cluster.rw.kill();
        let (path, original) = (files(&cluster.rw).remove(0), cluster.dir.path().join("file"));
        fs::rename(&path, &original).unwrap();
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        cluster.rw.start().await;
        HungFile { path, original }
    }

    /// Puts the file back. Blocked opens return while the result is open.
    pub(crate) fn release(self) -> fs::File {
        let pipe = self.original.with_file_name("pipe");
        fs::hard_link(&self.path, &pipe).unwrap();
        fs::rename(self.original, self.path).unwrap();
        fs::File::options().read(true).write(true).open(pipe).unwrap()
    }
}

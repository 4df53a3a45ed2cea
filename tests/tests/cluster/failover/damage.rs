//! Writes entries that can be found in a node's files, and damages them.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use headwater_harness::FileDamage;
use headwater_protocol::status::Role;
use headwater_protocol::{Consistency, Epoch, Seqno};
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_tests::kit::{NodeExt, shard, until_new_rw};

/// A kind of [`FileDamage`], whose place is chosen later.
#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    FlipBit,
    ZeroBlock,
    TruncateSegment,
    RemoveSegment,
}

fn data(seqno: u64, bytes: usize) -> Vec<u8> {
    let mut data = format!("<entry {seqno:06}>").into_bytes();
    data.resize(bytes.max(data.len()), b'.');
    data
}

/// Appends these entries, and waits until the attached ROs have applied and flushed them.
pub(super) async fn write(rw: &Node, seqnos: Range<u64>, bytes: usize) {
    let client = rw.client(PATIENCE).await;
    for seqno in seqnos {
        client.append(&shard("s"), data(seqno, bytes).into()).await.unwrap();
    }
    rw.until("the attached ROs have the log", |rw| {
        rw.replicas.iter().all(|ro| Some(ro.applied.min(ro.persisted)) >= rw.positions.appended)
    })
    .await;
}

impl Damage {
    /// Damages the place where the entry's data starts.
    pub(super) fn at_entry(self, node: &Node, seqno: u64) {
        let mark = data(seqno, 0);
        let locate = |path: PathBuf| {
            let at = fs::read(&path).ok()?.windows(mark.len()).position(|bytes| bytes == mark)?;
            Some((path, at as u64))
        };
        let (path, at) = node.files("wal").into_iter().find_map(locate).expect("the entry is in the log");
        self.at(path, at);
    }

    pub(super) fn at(self, path: PathBuf, offset: u64) {
        assert!(offset < path.metadata().unwrap().len(), "{} has no byte {offset}", path.display());
        let damage = match self {
            Damage::FlipBit => FileDamage::FlipBit { offset, bit: 0 },
            Damage::ZeroBlock => FileDamage::ZeroBlock(offset),
            Damage::TruncateSegment => FileDamage::Truncate(offset),
            Damage::RemoveSegment => FileDamage::Remove,
        };
        damage.apply(&path).unwrap();
    }
}

/// Kills the nodes before any of them can react.
pub(super) fn crash<const N: usize>(nodes: [&mut Node; N]) {
    nodes.iter().for_each(|node| node.pause());
    nodes.into_iter().for_each(Node::kill);
}

/// The RW and its two ROs.
pub(super) fn three(cluster: &mut Cluster) -> [&mut Node; 3] {
    let [first, second] = &mut cluster.ros[..] else { panic!("the cluster has two ROs") };
    [&mut cluster.rw, first, second]
}

pub(super) fn is_quarantined(node: &Node) -> bool {
    ["damaged-1", "diverged-1"].iter().any(|name| node.data_dir().join(name).exists())
}

/// The cluster has an RW after `epoch`, every node has the first `count` entries, and writes work.
pub(super) async fn assert_recovers(cluster: &Cluster, epoch: Epoch, count: u64, bytes: usize) {
    until_new_rw(&cluster.nodes().collect::<Vec<_>>(), epoch).await;
    for node in cluster.nodes() {
        let (client, mut found) = (node.client(PATIENCE).await, Vec::new());
        while let entries @ [_, ..] = &client
            .scan(&shard("s"), Seqno::new(found.len() as u64).unwrap(), 1000, Consistency::Strong)
            .await
            .unwrap()
            .entries[..]
        {
            found.extend(entries.iter().map(|entry| entry.data.to_vec()));
        }
        assert_eq!(found.len() as u64, count, "{}", node.name());
        assert!(found.into_iter().eq((0..count).map(|seqno| data(seqno, bytes))), "{}", node.name());
    }
    for node in cluster.nodes() {
        if node.status().await.role == Role::Rw {
            write(node, count..count + 1, bytes).await;
        }
    }
}

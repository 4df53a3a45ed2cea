//! W5 on btrfs, where overwriting a block needs free space unless the file has NOCOW.

use std::io::Write;
use std::process::Command;

use headwater_tests::kit::{cli, shard};
use serde_json::Value;
use tempfile::TempDir;

use super::*;

/// A btrfs image on a loop device. Needs root, btrfs-progs and kernel support.
struct Btrfs(TempDir);

impl Btrfs {
    fn mount() -> Result<Btrfs, String> {
        let btrfs = Btrfs(tempfile::tempdir().unwrap());
        btrfs
            .run("truncate -s 128M image && mkfs.btrfs -q image && mkdir disk && mount -o loop image disk")?;
        Ok(btrfs)
    }

    fn run(&self, script: &str) -> Result<(), String> {
        let output = Command::new("sh").args(["-c", script]).current_dir(&self.0).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("disk").join(name)
    }

    /// Takes every free block, including those that btrfs frees at its next commit.
    fn fill(&self) {
        let mut ballast = File::options().create(true).append(true).open(self.path("ballast")).unwrap();
        for bytes in [1 << 20, 4096, 4096] {
            while ballast.write_all(&vec![1; bytes]).is_ok() {}
            self.run("sync -f disk").unwrap();
        }
    }
}

impl Drop for Btrfs {
    fn drop(&mut self) {
        let _ = self.run("umount -l disk");
    }
}

async fn doctor_verdict(node: &Node, dir: &Path) -> Value {
    let (_, json) = cli("doctor --data-dir").arg(dir).nodes(node.address()).json().await;
    let is_ours = |check: &&Value| check["check"].as_str().unwrap().starts_with("copy-on-write");
    json["checks"].as_array().unwrap().iter().find(is_ours).unwrap()["verdict"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn both_roles_survive_a_full_btrfs() {
    let Ok(disk) = Btrfs::mount().map_err(|why| report_skipped(format_args!("cannot mount btrfs: {why}")))
    else {
        return;
    };
    // New files inherit the compression attribute, which conflicts with NOCOW.
    disk.run("mkdir disk/ro && btrfs property set disk/ro compression zlib").unwrap();
    let cluster = Cluster::start(&[("data-dir", disk.path("rw").to_str().unwrap())], &[]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), "tcp");
    ro.set("data-dir", disk.path("ro").display()).start().await;
    let rw = cluster.rw.connect().await;
    let Ok(Cas::Committed(first, lsn)) = append(&rw, None).await else { panic!("the disk has space") };
    cluster.rw.on_an_ros_disk(lsn).await;

    disk.fill();
    let head = fill(&rw, Some(first)).await;
    ro.until("its disk is full", |status| status.disk_full).await;
    for node in [&cluster.rw, &ro] {
        let seen = node.connect().await.head(&shard("s"), Consistency::Strong, PATIENCE).await.unwrap();
        assert_eq!(seen.entry.unwrap().seqno, head);
    }

    fs::remove_file(disk.path("ballast")).unwrap();
    disk.run("sync -f disk").unwrap();
    cluster.rw.until("it has space", |status| !status.disk_full).await;
    let written = append(&rw, Some(head)).await;
    let Ok(Cas::Committed(_, lsn)) = written else { panic!("{written:?}") };
    cluster.rw.on_an_ros_disk(lsn).await;

    assert_eq!(doctor_verdict(&ro, &disk.path("ro")).await, "ok");
    disk.run("mkdir disk/copy && cp --reflink=never disk/ro/*.wal disk/copy").unwrap();
    assert_eq!(doctor_verdict(&ro, &disk.path("copy")).await, "warn");
}

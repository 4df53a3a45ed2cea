//! Some seeds roll all nodes back beside their archive, which keeps the abandoned branch (E6, A7).

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use headwater_client::Connection;
use headwater_harness::accidents::Testbed;
use headwater_harness::cluster::eventually;
use headwater_harness::files::{copy_all, snapshot_all};
use headwater_protocol::{Consistency, Epoch, Seqno, ShardName};
use headwater_wal::layers;
use tracing::info;

use super::shared_storage::ARCHIVE;
use super::{Cluster, NODES, PATIENCE};
use crate::kernel;

/// Several times what a node keeps in memory.
const ENTRIES: u64 = 100;
const ENTRY_BYTES: usize = 4000;
const ABANDONED_BYTE: u8 = b'a';
const CURRENT_BYTE: u8 = b'c';
/// Long enough for a node to offload its files, if it takes the abandoned branch's for copies.
const OFFLOAD_DELAY: Duration = Duration::from_secs(2);
/// The accidents that can start an RW from a snapshot.
const OLD_DISK_ACCIDENTS: [&str; 3] = ["rolled-back-rw", "rolled-back-ro", "cloned-rw"];

impl Cluster {
    /// Copies the disks, archives entries that no client records, and puts the copies back. Other entries then take their
    /// seqnos and LSNs.
    pub(super) async fn roll_back_cluster(&mut self) -> Result<(), String> {
        let failed = |error: io::Error| format!("cannot roll the cluster back: {error}");
        let copy = |node: usize| PathBuf::from(format!("copy-{node}"));
        let epoch = self.nodes[0].status().await.epoch;
        (0..NODES).for_each(|node| self.kill(node));
        let back_up = if self.chance.bool() { copy_all } else { snapshot_all };
        for node in 0..NODES {
            kernel::outside(|| back_up(&self.site.disk(node), &copy(node))).map_err(failed)?;
        }
        self.heal().await?;
        let client = self.client();
        for seqno in 0..ENTRIES {
            let appended = client.append(&shard(), data(ABANDONED_BYTE, seqno).into()).await;
            appended.map_err(|error| format!("cannot write the abandoned branch: {error}"))?;
        }
        let has_files =
            |dir: &PathBuf| layers::list(&dir.join(layers::DIRECTORY)).is_ok_and(|files| !files.is_empty());
        let is_archived =
            async || kernel::outside(|| directories_after(epoch).ok()?.into_iter().find(has_files));
        eventually("history files of the abandoned branch are archived", is_archived).await;

        info!("rolling all nodes back");
        (0..NODES).for_each(|node| self.kill(node));
        self.abandoned = kernel::outside(|| directories_after(epoch)).map_err(failed)?;
        for node in 0..NODES {
            kernel::replace_disk(self.site.host(node), Some(&copy(node))).map_err(failed)?;
        }
        if self.etcd.is_some() {
            self.start_etcd();
        }
        self.outcome.faults.insert("cluster-rollback".into(), 1);
        let rw = self.heal().await?;
        let failed = |error| format!("cannot write the current branch: {error}");
        let connection = self.nodes[rw].open(PATIENCE).await.map_err(failed)?;
        for seqno in 0..ENTRIES {
            let head = seqno.checked_sub(1).and_then(|head| Seqno::new(head).ok());
            connection
                .compare_and_set(&shard(), head, data(CURRENT_BYTE, seqno).into(), PATIENCE)
                .await
                .map_err(failed)?;
        }
        tokio::time::sleep(OFFLOAD_DELAY).await;
        self.check_branch().await
    }

    /// Checks that every node serves the entries that were written after the rollback.
    pub(super) async fn check_branch(&self) -> Result<(), String> {
        for node in &self.nodes {
            // A slow network can make a strong read fail for a moment.
            let read = async || {
                let connection = Connection::open(node.address(), PATIENCE).await.ok()?;
                let scan =
                    connection.scan(&shard(), Seqno::ZERO, u32::MAX, Consistency::Strong, PATIENCE).await;
                scan.ok().filter(|scan| !scan.more)
            };
            let entries = eventually("the current branch can be read", read).await.entries;
            let current =
                entries.iter().filter(|entry| entry.data == data(CURRENT_BYTE, entry.seqno.get())).count();
            if [current, entries.len()] != [ENTRIES as usize; 2] {
                let (address, all) = (node.address(), entries.len());
                return Err(format!(
                    "wrong read: {current} of the {all} entries on {address} are of the current branch"
                ));
            }
        }
        Ok(())
    }

    /// Does what the manual tells an operator to do with a diverged archive.
    pub(super) async fn remove_abandoned_branch(&mut self) -> Result<(), String> {
        let mut dirs = std::mem::take(&mut self.abandoned);
        let failed = |error: io::Error| format!("cannot remove the abandoned branch: {error}");
        // One node with an old disk commits nothing. But it can leave the hold, and mark an epoch as repeated.
        let had_old_disk = OLD_DISK_ACCIDENTS.iter().any(|name| self.outcome.faults.contains_key(*name));
        if had_old_disk {
            dirs.extend(kernel::outside(repetition_markers).map_err(failed)?);
            dirs.sort();
            dirs.dedup();
        } else if dirs.is_empty() {
            return Ok(());
        }
        kernel::outside(|| dirs.iter().try_for_each(fs::remove_dir_all)).map_err(failed)?;
        // An RW that has listed those directories may still write the hold.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let hold = Path::new(ARCHIVE).join("hold");
        kernel::outside(|| if hold.exists() { fs::remove_file(&hold) } else { Ok(()) }).map_err(failed)
    }
}

fn shard() -> ShardName {
    ShardName::new("branch").expect("the name is valid")
}

fn data(branch: u8, seqno: u64) -> Vec<u8> {
    let mut data = seqno.to_string().into_bytes();
    data.resize(ENTRY_BYTES, branch);
    data
}

fn directories_after(epoch: Epoch) -> io::Result<Vec<PathBuf>> {
    let first = Path::new(ARCHIVE).join(format!("{:020}", epoch.next().get()));
    Ok(directories()?.into_iter().filter(|dir| *dir > first).collect())
}

/// Before log format 4, an RW that repeats an epoch creates a directory `DIR-ID` beside that epoch's `DIR`.
fn repetition_markers() -> io::Result<Vec<PathBuf>> {
    let is_marker = |dir: &PathBuf| {
        let name_parts = dir.to_str().and_then(|name| name.rsplit_once('-'));
        name_parts.is_some_and(|(repeated, _)| Path::new(repeated).is_dir())
    };
    Ok(directories()?.into_iter().filter(is_marker).collect())
}

fn directories() -> io::Result<Vec<PathBuf>> {
    let mut dirs = fs::read_dir(ARCHIVE)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    dirs.retain(|dir| dir.is_dir());
    Ok(dirs)
}

//! Some seeds roll all nodes back beside their archive, which keeps the abandoned branch (E6, A7).

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use headwater_harness::accidents::Testbed;
use headwater_harness::cluster::eventually;
use headwater_harness::files::{copy_all, snapshot_all};
use headwater_protocol::{Epoch, ShardName};
use tracing::info;

use super::shared_storage::ARCHIVE;
use super::{Cluster, NODES, host};
use crate::kernel;

const FIRST_SEED: u64 = 4000;
/// Several times what a node keeps in memory.
const ABANDONED_ENTRIES: usize = 100;
const ENTRY_BYTES: usize = 4000;

impl Cluster {
    pub(super) fn rolls_back(&self) -> bool {
        self.outcome.seed >= FIRST_SEED && self.offloads() && !self.starts_in_older_format()
    }

    /// Copies the disks, archives entries that no client records, and puts the copies back. The workload then reuses
    /// the LSNs of those entries.
    pub(super) async fn roll_back_cluster(&mut self) -> Result<(), String> {
        let failed = |error: io::Error| format!("cannot roll the cluster back: {error}");
        let copy = |node: usize| PathBuf::from(format!("copy-{node}"));
        let epoch = self.nodes[0].report().await.epoch;
        (0..NODES).for_each(|node| self.kill(node));
        let back_up = if self.chance.bool() { copy_all } else { snapshot_all };
        for node in 0..NODES {
            kernel::outside(|| back_up(&kernel::disk(host(node)), &copy(node))).map_err(failed)?;
        }
        self.heal().await?;
        let (client, shard) = (self.client(), ShardName::new("abandoned").expect("the name is valid"));
        for _ in 0..ABANDONED_ENTRIES {
            let appended = client.append(&shard, vec![0; ENTRY_BYTES].into()).await;
            appended.map_err(|error| format!("cannot write the abandoned branch: {error}"))?;
        }
        let has_offloaded =
            async || (self.nodes[0].report().await.history?.offloaded_files > 0).then_some(());
        eventually("the abandoned branch is offloaded", has_offloaded).await;

        info!("rolling all nodes back");
        (0..NODES).for_each(|node| self.kill(node));
        self.abandoned = kernel::outside(|| directories_after(epoch)).map_err(failed)?;
        for node in 0..NODES {
            kernel::replace_disk(host(node), Some(&copy(node))).map_err(failed)?;
        }
        if self.etcd.is_some() {
            self.start_etcd();
        }
        self.outcome.faults.insert("cluster-rollback".into(), 1);
        self.heal().await.map(drop)
    }

    /// Does what the manual tells an operator to do with a diverged archive.
    pub(super) async fn remove_abandoned_branch(&mut self) -> Result<(), String> {
        let dirs = std::mem::take(&mut self.abandoned);
        if dirs.is_empty() {
            return Ok(());
        }
        let failed = |error: io::Error| format!("cannot remove the abandoned branch: {error}");
        kernel::outside(|| dirs.iter().try_for_each(fs::remove_dir_all)).map_err(failed)?;
        // An RW that has listed those directories may still write the hold.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let hold = Path::new(ARCHIVE).join("hold");
        kernel::outside(|| if hold.exists() { fs::remove_file(&hold) } else { Ok(()) }).map_err(failed)
    }
}

fn directories_after(epoch: Epoch) -> io::Result<Vec<PathBuf>> {
    let first = Path::new(ARCHIVE).join(format!("{:020}", epoch.next().get()));
    let mut dirs = fs::read_dir(ARCHIVE)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    dirs.retain(|dir| dir.is_dir() && *dir > first);
    Ok(dirs)
}

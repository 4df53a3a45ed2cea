//! An RW that offloads its whole history to a private S3 server, and ROs that join it.

use std::env::temp_dir;
use std::process::{Command, Stdio};

use benches::system::{Dirs, Headwater, program};
use headwater_harness::cluster::{Node, eventually};
use headwater_protocol::status::ReplicaStatus;
use headwater_tests::s3::S3;
use headwater_wal::layers;
use tempfile::TempDir;

use crate::suites::history::data::Store;
use crate::suites::history::{Args, files};
use crate::{Result, machine};

const ARCHIVE: &str = "s3://bucket/history";
/// The log between two prunes. It is below `log_keep_bytes`, so the archive gets no gap.
const STEP_BYTES: u64 = 768 << 20;

pub(crate) struct Cluster<'a> {
    pub(in super::super) store: Store,
    pub(super) s3: S3,
    args: &'a Args,
}

fn configure(node: &mut Node, args: &Args, endpoint: &str) {
    node.set("memory-quota", format!("{}MiB", args.quota_mib));
    node.set("archive", ARCHIVE).set("offload-above", "0");
    for (name, value) in S3::variables(endpoint) {
        node.set_variable(name, value);
    }
}

impl Cluster<'_> {
    pub(crate) async fn launch(args: &Args) -> Result<Cluster<'_>> {
        let s3 = S3::start().await;
        let mut cluster =
            Headwater::new(Dirs::shared(&temp_dir()), 0, "tcp", None)?.set("archive-every", "1s");
        configure(cluster.node_mut(0), args, s3.address());
        Ok(Cluster { store: Store::start(args, cluster).await?, s3, args })
    }

    /// Writes at least this number of entries, and stops halfway between two checkpoints.
    pub(super) async fn fill(&mut self, entries: u64) -> Result {
        while self.store.writer.count() < entries {
            self.store
                .fill(entries.min(self.store.writer.count() + self.store.entries_in(STEP_BYTES)))
                .await?;
            self.prune().await?;
        }
        self.store.fill_to_mid_checkpoint().await?;
        self.prune().await
    }

    /// Waits for the uploads, and deletes the archived log and checkpoints that the latest state does not need.
    pub(crate) async fn prune(&self) -> Result {
        let offloaded = self.store.cluster.rw().until("it has offloaded all files", |report| {
            report.positions.archived >= report.positions.visible
                && report.history.as_ref().is_none_or(|history| history.files == 0)
        });
        offloaded.await;
        let mut command = Command::new(program(None, "headwater")?);
        command.args(["archive", "prune", ARCHIVE, "--keep", "1ms"]);
        command.envs(S3::variables(self.s3.address())).stdout(Stdio::null());
        let status = tokio::task::spawn_blocking(move || command.status()).await??;
        if !status.success() {
            return Err(format!("headwater archive prune failed ({status})").into());
        }
        // MinIO empties its trash only every five minutes, and may be doing so now.
        for path in files::under(&self.s3.dir().join("data/.minio.sys/tmp/.trash")) {
            let _ = std::fs::remove_file(path);
        }
        Ok(())
    }

    /// An empty RO that reaches the S3 server at `endpoint`, not started yet, and its directory.
    pub(super) fn new_ro(&self, endpoint: &str) -> Result<(TempDir, Node)> {
        let (dir, name) = (tempfile::tempdir()?, format!("ro-{:08x}", fastrand::u32(..)));
        let transport = self.args.ro.as_deref().unwrap_or("tcp");
        let mut ro = Node::ro(dir.path(), &name, self.store.cluster.rw().address(), transport).as_shipped();
        configure(ro.run(program(None, "ro-node")?), self.args, endpoint);
        // With a checkpoint of its own, a restart would replay less log than the join.
        ro.set("checkpoint-bytes", "1TiB");
        Ok((dir, ro))
    }

    /// Waits until an RO has flushed the whole log, has no empty stub, and is not writing a file.
    pub(super) async fn settle(&self, ro: &Node) {
        let (end, dir) = (self.store.cluster.caught_up().await, ro.data_dir());
        let has_flushed = |replica: &ReplicaStatus| replica.name == ro.name() && replica.persisted >= end;
        let rw = self.store.cluster.rw();
        rw.until("the RO has flushed the log", |status| status.replicas.iter().any(has_flushed)).await;
        eventually("the RO has fetched all indexes", async || {
            let paths = files::under(&dir.join(layers::DIRECTORY));
            let has_indexes = paths.iter().flat_map(|path| path.metadata()).all(|file| file.len() > 0);
            (has_indexes && files::is_writing(&dir) == [false; 2]).then_some(())
        })
        .await;
    }

    /// Drops the files of the RO, the RW and the S3 server from the page cache.
    pub(super) fn uncache(&self, ro: &Node) -> Result {
        machine::sync(&temp_dir())?;
        let dirs = [ro.data_dir(), self.store.cluster.rw().data_dir(), self.s3.dir().into()];
        dirs.iter().try_for_each(|dir| files::uncache(dir))
    }
}

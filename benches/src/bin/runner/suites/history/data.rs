//! Defines the entries, and fills clusters with them.

use std::collections::BTreeMap;
use std::env::temp_dir;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use benches::system::{Connection, Dirs, Failure, Headwater, Reads};
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_protocol::Lsn;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{Args, files};
use crate::{Result, machine, process};

const FILL_WRITERS: usize = 1024;
/// Half of the default `checkpoint_bytes`.
const HALF_INTERVAL: u64 = 128 << 20;

/// Entry number `n` has the seqno `n / shards` in shard `n % shards`.
#[derive(Clone, Copy)]
pub(super) struct Data {
    pub(super) shards: u64,
    pub(super) entries: u64,
    pub(super) entry_bytes: usize,
    /// Lower seqnos are evicted, because the later entries alone fill the quota.
    pub(super) cold_seqnos: u64,
}

impl Data {
    pub(super) fn of(args: &Args) -> Data {
        let (shards, entry_bytes) = (args.shards.get(), args.entry_bytes.get());
        let [entries, resident] =
            [args.history_mib, args.quota_mib].map(|mib| (mib << 20) / entry_bytes as u64);
        Data { shards, entries, entry_bytes, cold_seqnos: entries.saturating_sub(resident) / shards }
    }

    pub(super) fn key(self, number: u64) -> (String, u64) {
        (format!("s/{:08}", number % self.shards), number / self.shards)
    }

    pub(super) fn payload(self, number: u64) -> Vec<u8> {
        let mut bytes = vec![0; self.entry_bytes];
        fastrand::Rng::with_seed(number).fill(&mut bytes);
        bytes
    }
}

/// Writes the entries in order. Clones share the connection and the position.
#[derive(Clone)]
pub(super) struct Writer {
    data: Data,
    connection: Connection,
    next: Arc<AtomicU64>,
    retries: Arc<AtomicU64>,
}

impl Writer {
    pub(super) fn count(&self) -> u64 {
        self.next.load(Relaxed)
    }

    pub(super) async fn write(&self) -> std::result::Result<(), Failure> {
        let number = self.next.fetch_add(1, Relaxed);
        let ((shard, seqno), data) = (self.data.key(number), self.data.payload(number).into());
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            match self.connection.compare_and_set(&shard, seqno.checked_sub(1), &data).await {
                Ok(true) => return Ok(()),
                // At the quota, a write can overtake its predecessor, or be rejected.
                Ok(false) => {}
                Err(error) if error.starts_with("overloaded") => {}
                Err(error) => return Err(error),
            }
            self.retries.fetch_add(1, Relaxed);
        }
        Err(format!("{shard}: seqno {seqno} was not accepted within {PATIENCE:?}"))
    }
}

/// A cluster with a prefix of the entries.
pub(super) struct Store {
    pub(super) cluster: Headwater,
    pub(super) data: Data,
    pub(super) writer: Writer,
    /// The size of each checkpoint that was seen on the RW.
    checkpoints: BTreeMap<Lsn, u64>,
}

impl Store {
    pub(super) async fn launch(
        args: &Args,
        programs: Option<&Path>,
        flags: &[(&'static str, &str)],
    ) -> Result<Store> {
        let (ros, transport) = args.ro.as_deref().map_or((0, "shm"), |transport| (1, transport));
        let cluster = Headwater::new(Dirs::shared(&temp_dir()), ros, transport, programs)?;
        Store::start(args, flags.iter().fold(cluster, |cluster, (flag, value)| cluster.set(flag, value)))
            .await
    }

    pub(super) async fn start(args: &Args, cluster: Headwater) -> Result<Store> {
        let cluster = cluster.launch().await?;
        let (data, connection) =
            (Data::of(args), Connection::Headwater(cluster.connect(Reads::Primary).await?));
        let writer = Writer { data, connection, next: Arc::default(), retries: Arc::default() };
        Ok(Store { cluster, data, writer, checkpoints: BTreeMap::new() })
    }

    /// Replaces the writer's connection, which a restart closes.
    pub(super) async fn reconnect(&mut self) -> Result {
        self.writer.connection = Connection::Headwater(self.cluster.connect(Reads::Primary).await?);
        Ok(())
    }

    /// The node that serves the reads.
    pub(super) fn reader(&self) -> &Node {
        self.cluster.ros().next().unwrap_or(self.cluster.rw())
    }

    /// Writes until it has this number of entries.
    pub(super) async fn fill(&mut self, entries: u64) -> Result {
        while self.writer.count() < entries {
            let end = entries.min(self.writer.count() + self.entries_in(HALF_INTERVAL));
            let writers =
                std::iter::repeat_n(self.writer.clone(), FILL_WRITERS.min(self.data.shards as usize));
            let writers = JoinSet::from_iter(writers.map(|writer| async move {
                while writer.count() < end {
                    writer.write().await?;
                }
                Result::Ok(())
            }));
            writers.join_all().await.into_iter().collect::<Result>()?;
            self.end_step().await?;
        }
        self.settle().await
    }

    /// Writes until the log is halfway between two checkpoints, so that restarts replay equal amounts.
    pub(super) async fn fill_to_mid_checkpoint(&mut self) -> Result {
        const STEP: u64 = 2 << 20;
        while self.log_after_checkpoint().await.abs_diff(HALF_INTERVAL) > STEP {
            self.fill(self.writer.count() + self.entries_in(STEP)).await?;
        }
        Ok(())
    }

    /// About the number of entries in this much log.
    pub(super) fn entries_in(&self, log_bytes: u64) -> u64 {
        log_bytes.div_ceil(self.data.entry_bytes as u64 + 80)
    }

    async fn log_after_checkpoint(&self) -> u64 {
        self.cluster.caught_up().await.since(self.checkpoints.keys().next_back().copied().unwrap_or_default())
    }

    /// Waits until no node is writing a file, and drops their files from the page cache.
    pub(super) async fn settle(&mut self) -> Result {
        if self.log_after_checkpoint().await >= 2 * HALF_INTERVAL {
            // A checkpoint may be due, which a node checks once per second.
            tokio::time::sleep(Duration::from_millis(1100)).await;
        }
        let dirs = Vec::from_iter(self.cluster.nodes().iter().map(|member| member.node.data_dir()));
        while dirs.iter().any(|dir| files::is_writing(dir) != [false; 2]) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        machine::sync(&temp_dir())?;
        self.end_step().await
    }

    async fn end_step(&mut self) -> Result {
        self.cluster.caught_up().await;
        self.checkpoints.extend(files::checkpoints(&self.cluster.rw().data_dir()));
        self.cluster.nodes().iter().try_for_each(|member| files::uncache(&member.node.data_dir()))
    }

    /// The RW's use of disk and memory since its start.
    pub(super) async fn storage(&self) -> Result<Value> {
        let (rw, last) = (self.cluster.rw(), self.checkpoints.values().rev().take(3));
        Ok(json!({
            "live_bytes": self.writer.count() * self.data.entry_bytes as u64,
            "log_bytes": self.cluster.caught_up().await.get(),
            "written_bytes": process::proc_count(&format!("/proc/{}/io", rw.pid()), "write_bytes:")?,
            "peak_bytes": process::proc_bytes(&format!("/proc/{}/status", rw.pid()), "VmHWM:")?,
            "retries": self.writer.retries.load(Relaxed),
            "disk_bytes": files::disk_bytes(&rw.data_dir()),
            "history": rw.status().await.history,
            "checkpoint_bytes": last.clone().sum::<u64>().checked_div(last.len() as u64),
            "all_checkpoints_bytes": Vec::from_iter(self.checkpoints.values()),
        }))
    }
}

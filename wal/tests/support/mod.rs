//! Helpers for the WAL's tests.
#![allow(dead_code, reason = "each test program uses a part")]
#![allow(clippy::unwrap_used, reason = "it belongs to tests")]

pub(crate) mod archive;
#[path = "../../../crates/harness/src/cluster/skip.rs"]
#[allow(unreachable_pub, reason = "the harness exports it")]
pub(crate) mod skip;

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use headwater_protocol::{LastRecord, Lsn, Seqno, ShardName};
use headwater_shard_log::Change;
use headwater_wal::{
    Appender, DataDir, EpochOptions, Flusher, LogIdentity, OpenError, Prepared, Record, Wal, Words,
    spawn_flusher,
};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};

pub(crate) const SEGMENT_BYTES: u64 = 64 << 10;
pub(crate) const RING_BYTES: u64 = 4096;
pub(crate) const FIRST_WORD: usize = 5;

/// Far longer than anything here takes.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) fn memory(ring_bytes: u64) -> Words {
    Arc::new((0..FIRST_WORD + ring_bytes as usize / 8).map(|_| AtomicU64::new(0)).collect::<Vec<_>>())
}

/// Which log to open, and how.
#[derive(Clone)]
pub(crate) struct Options {
    pub(crate) dir: PathBuf,
    pub(crate) cluster: String,
    pub(crate) segment_bytes: u64,
    pub(crate) lease: Duration,
}

pub(crate) fn options(dir: &Path) -> Options {
    Options {
        dir: dir.to_owned(),
        cluster: "test".into(),
        segment_bytes: SEGMENT_BYTES,
        lease: Duration::ZERO,
    }
}

/// A change whose seqno is `number`.
pub(crate) fn change(number: u64, data_bytes: usize) -> Change {
    let shard = ShardName::new(&format!("shard-{}", number % 3)).unwrap();
    let seqno = Seqno::new(number).unwrap();
    match number % 5 {
        4 => Change::Truncate { shard, cut: seqno },
        _ => Change::Append { shard, seqno, data: vec![number as u8 | 1; data_bytes].into() },
    }
}

pub(crate) fn number(change: &Change) -> u64 {
    match change {
        Change::Append { seqno, .. } => seqno.get(),
        Change::Truncate { cut, .. } => cut.get(),
    }
}

/// A replay callback that fails at the first change.
pub(crate) fn reject_changes(record: Record, _: Lsn) -> Result<(), String> {
    if matches!(record, Record::Change(_)) { Err("no".into()) } else { Ok(()) }
}

/// An open log, with what it replayed.
pub(crate) struct Log {
    pub(crate) wal: Arc<Wal>,
    pub(crate) appender: Appender,
    pub(crate) replayed: Vec<(Change, Lsn)>,
    pub(crate) words: Words,
    flusher: Option<(Flusher, mpsc::Receiver<Lsn>)>,
}

impl Log {
    pub(crate) fn open(dir: &Path) -> Result<Log, OpenError> {
        Log::open_with(options(dir), RING_BYTES)
    }

    /// Starts like an RW: recovers the log, keeps its tail, and starts an epoch.
    pub(crate) fn open_with(options: Options, ring_bytes: u64) -> Result<Log, OpenError> {
        let words = memory(ring_bytes);
        let mut replayed = Vec::new();
        let dir = Arc::new(DataDir::open(&options.dir)?);
        let recovered = dir.recover_log(&options.cluster, None, &mut |record, lsn| {
            if let Record::Change(change) = record {
                replayed.push((change, lsn));
            }
            Ok(())
        })?;
        let epoch_options = EpochOptions::new(options.lease, dir.locked());
        let (identity, end) = match recovered {
            Some(recovered) => {
                recovered.fits(ring_bytes)?;
                for received in recovered.tail {
                    if let Record::Change(change) = received.record {
                        replayed.push((change, received.end));
                    }
                }
                (recovered.identity, recovered.end)
            }
            None => {
                let identity = LogIdentity::bootstrap(&options.cluster, options.segment_bytes);
                (identity, LastRecord::default())
            }
        };
        let (wal, appender) =
            Wal::start_epoch(dir, identity, end, &epoch_options, words.clone(), FIRST_WORD, ring_bytes)?;
        Ok(Log { wal, appender, replayed, words, flusher: None })
    }

    pub(crate) fn append(&mut self, change: &Change) -> Lsn {
        self.appender.append(&Prepared::new(change)).unwrap()
    }

    pub(crate) fn spawn_flusher(&mut self) {
        let (flushed, received) = mpsc::channel();
        let on_flushed = move |lsn| {
            let _ = flushed.send(lsn);
        };
        let flusher = spawn_flusher(self.wal.clone(), || {}, on_flushed, |error| panic!("{error}")).unwrap();
        self.flusher = Some((flusher, received));
    }

    /// Flushes and commits all appended records. Starts the flusher if necessary.
    pub(crate) fn flush(&mut self) {
        if self.flusher.is_none() {
            self.spawn_flusher();
        }
        let (_, flushed) = self.flusher.as_ref().unwrap();
        while self.wal.flushed() < self.wal.appended() {
            flushed.recv_timeout(DEADLINE).unwrap();
        }
        self.wal.set_published(self.wal.flushed());
    }

    pub(crate) fn append_and_flush(&mut self, change: &Change) -> Lsn {
        let lsn = self.append(change);
        self.flush();
        lsn
    }

    /// Every flushed LSN that was announced and not yet waited for.
    pub(crate) fn announced(&self) -> Vec<Lsn> {
        self.flusher.as_ref().unwrap().1.try_iter().collect()
    }

    pub(crate) fn close(mut self) {
        self.flush();
        self.appender.close().unwrap();
    }
}

pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < DEADLINE, "waited too long until {what}");
        std::thread::yield_now();
    }
}

/// On one CPU there is no read-ahead thread, so the calling test checks only the path without it.
pub(crate) fn report_if_no_read_ahead() {
    if std::thread::available_parallelism().unwrap().get() == 1 {
        skip::report_skipped("the read-ahead thread needs a second CPU");
    }
}

/// Runs `work` on a thread that may use one CPU, so that it reads without a read-ahead thread.
pub(crate) fn on_one_cpu<R: Send>(work: impl FnOnce() -> R + Send) -> R {
    let pinned = || {
        let mut cpus = CpuSet::new();
        cpus.set(sched_getcpu());
        sched_setaffinity(None, &cpus).unwrap();
        assert_eq!(std::thread::available_parallelism().unwrap().get(), 1);
        work()
    };
    std::thread::scope(|scope| scope.spawn(pinned).join().unwrap())
}

/// The `index`th number of a fixed pseudo-random sequence.
pub(crate) fn random(seed: u64, index: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&index.to_le_bytes(), seed)
}

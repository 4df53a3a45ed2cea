//! The part of a node's log that feeds read (O5): its ring buffer and its segment files.
//!
//! Neither is locked. Both can be overwritten or deleted during a read, so only verified records count (S2).

mod marks;
mod scan;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use headwater_protocol::{History, LastRecord, Lsn};
use headwater_shard_log::feed::{Records, WalSource};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;

use crate::checkpoint;
use crate::data_dir::DataDir;
use crate::error::OpenError;
use crate::identity::LogIdentity;
use crate::ring::{RingMemory, Words};
use crate::segment::Layout;
use crate::wal::Wal;
use marks::{Mark, Marks, STRIDE_BYTES};

/// The positions of quiet feeds trail the log by at least this fraction of the window, and at most three times as much.
const RENEWAL_DIVISOR: u64 = 8;

/// The recent log of one role.
#[derive(Default)]
pub struct RecentLog {
    state: Mutex<State>,
    /// The LSN from which [`RecentLog::applied`] has something to do.
    next_mark: AtomicU64,
    /// The segment files have the log up to here.
    flushed: AtomicU64,
    /// About the least log that the node keeps on its disk.
    window_bytes: AtomicU64,
    growth: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    sources: Arc<Sources>,
    marks: Marks,
    /// The LSN at which `growth` last changed.
    announced: Lsn,
}

/// Where the log's bytes are.
#[derive(Default)]
struct Sources {
    history: History,
    layout: Option<Layout>,
    /// Weak, so that the ring buffer of an ended link is freed.
    words: Option<Weak<dyn AsRef<[headwater_sync::atomic::AtomicU64]> + Send + Sync>>,
    first_word: usize,
    ring_bytes: u64,
    /// The ring buffer never had earlier log.
    ring_start: Lsn,
}

impl RecentLog {
    /// That of an RW, which applies only what it has flushed.
    pub fn of_rw(wal: &Wal) -> Arc<RecentLog> {
        let recent = RecentLog::default();
        recent.attach(Some(wal.dir()), &wal.identity(), Some(wal.ring().place()), wal.first_record());
        recent.set_flushed(Lsn::new(u64::MAX));
        recent.applied(wal.first_record());
        recent.into()
    }

    /// Sets the log growth between two checkpoints, or 0 if feeds must not read the log.
    pub fn set_window(&self, bytes: u64) {
        self.window_bytes.store(bytes, Relaxed);
    }

    /// What a feed reads, if it may.
    pub fn source(self: &Arc<Self>) -> Option<Arc<dyn WalSource>> {
        (self.window_bytes.load(Relaxed) > 0).then(|| self.clone() as _)
    }

    /// Continues after `end`, up to which the files in `dir` have the log. `ring` is the memory and the first word of the
    /// ring buffer that receives the rest.
    pub fn attach(
        &self,
        dir: Option<&DataDir>,
        identity: &LogIdentity,
        ring: Option<(&Words, usize)>,
        end: LastRecord,
    ) {
        let layout =
            dir.map(|dir| Layout { dir: dir.path().to_owned(), segment_bytes: identity.segment_bytes });
        let stored = dir.zip(layout.as_ref()).and_then(|(dir, layout)| {
            stored_marks(dir, layout)
                .inspect_err(|error| warn!(%error, "feeds cannot use the earlier WAL"))
                .ok()
        });
        let (start, marks) = stored.unwrap_or((end.lsn, Vec::new()));
        self.set_flushed(end.lsn);
        let mut state = self.state.lock();
        marks.into_iter().for_each(|mark| state.marks.add(mark));
        state.marks.drop_before(start);
        state.sources = Arc::new(Sources {
            history: identity.history.clone(),
            layout,
            words: ring.map(|(words, _)| Arc::downgrade(words)),
            first_word: ring.map_or(0, |(_, first_word)| first_word),
            ring_bytes: identity.ring_bytes,
            ring_start: end.lsn,
        });
        self.next_mark.store(0, Relaxed);
    }

    /// Reports how far the segment files are written.
    pub fn set_flushed(&self, lsn: Lsn) {
        self.flushed.store(lsn.get(), Relaxed);
    }

    /// Reports the last applied record. Call it after each batch.
    #[inline]
    pub fn applied(&self, last: LastRecord) {
        if last.lsn.get() >= self.next_mark.load(Relaxed) {
            self.mark(last);
        }
    }

    #[cold]
    fn mark(&self, last: LastRecord) {
        let mut state = self.state.lock();
        let State { sources, marks, announced } = &mut *state;
        marks.add(last.into());
        if sources.layout.is_none() {
            marks.drop_before(sources.ring_start.max(sources.history.back(last.lsn, sources.ring_bytes)));
        }
        self.next_mark.store(if marks.is_empty() { 0 } else { last.lsn.get() + STRIDE_BYTES }, Relaxed);
        if last.lsn.since(*announced) >= self.renewal_bytes(sources) {
            *announced = last.lsn;
            drop(state);
            self.growth.send_replace(());
        }
    }

    /// Announces that the log before a checkpoint's start is about to be deleted.
    pub fn start_at(&self, lsn: Lsn) {
        let marks = &mut self.state.lock().marks;
        if let Some(mark) = marks.at_or_before(lsn) {
            marks.drop_before(mark.lsn);
        }
    }

    fn renewal_bytes(&self, sources: &Sources) -> u64 {
        let window =
            if sources.layout.is_some() { self.window_bytes.load(Relaxed) } else { sources.ring_bytes };
        (window / RENEWAL_DIVISOR).max(STRIDE_BYTES)
    }
}

/// Where the log in `dir` starts, and the ends of the records that its checkpoints name.
fn stored_marks(dir: &DataDir, layout: &Layout) -> Result<(Lsn, Vec<Mark>), OpenError> {
    // Recovery and scrubbing report a corrupt checkpoint.
    let checkpoints =
        checkpoint::list(dir.path())?.into_iter().rev().flat_map(|(_, path)| checkpoint::inspect(&path));
    let ends = [LastRecord::default()].into_iter().chain(checkpoints.map(|(metadata, _)| metadata.from));
    let start = layout.oldest()?.max(dir.origin()?);
    Ok((start, ends.filter(|end| end.lsn >= start).map(Mark::from).collect()))
}

impl Sources {
    fn ring(&self) -> Option<RingMemory> {
        Some(RingMemory::new(self.words.as_ref()?.upgrade()?, self.first_word, self.ring_bytes))
    }
}

impl WalSource for RecentLog {
    fn bytes_between(&self, from: Lsn, to: Lsn) -> Option<u64> {
        let state = self.state.lock();
        state.marks.at_or_before(from).map(|_| state.sources.history.bytes_between(from, to))
    }

    fn before_time(&self, time_ms: u64) -> Option<Lsn> {
        self.state.lock().marks.before_time(time_ms)
    }

    fn read(&self, records: &mut Records<'_, '_>, may_block: bool) -> io::Result<()> {
        let state = self.state.lock();
        let (Some(mark), sources) = (state.marks.at_or_before(records.passed()), state.sources.clone())
        else {
            return Ok(());
        };
        drop(state);
        scan::run(self, &sources, mark, records, may_block)
    }

    fn renewed_position(&self, position: Lsn, passed: Lsn) -> Option<Lsn> {
        let State { sources, marks, .. } = &*self.state.lock();
        let back = |steps| sources.history.back(passed, steps * self.renewal_bytes(sources));
        (position < back(2)).then(|| Some(marks.at_or_before(back(1))?.lsn))?.filter(|lsn| *lsn > position)
    }

    fn growth(&self) -> watch::Receiver<()> {
        self.growth.subscribe()
    }
}

//! Returns freed memory to the system, and measures what the heap holds beyond the data.
//!
//! The thread `reclaim` starts when usage has changed by some MiB, and ends when it has nothing left to do.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Memory, allocator};

/// The smallest change of usage that is worth a measurement or a trim.
const STEP: u64 = 2 << 20;
/// The pause between two measurements.
const PAUSE: Duration = Duration::from_millis(100);
/// A trim blocks allocations, so the next one waits this many times as long as it took, and at least a second.
const TRIM_PAUSE_FACTOR: u32 = 20;
const TRIM_PAUSE_MIN: Duration = Duration::from_secs(1);
const STACK_BYTES: usize = 256 << 10;

/// The process's memory according to the kernel, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Resident {
    /// The address space.
    pub(crate) mapped: u64,
    /// The part of it that `RLIMIT_DATA` counts, and the main stack.
    pub(crate) data: u64,
    /// All resident pages.
    pub(crate) total: u64,
    /// The resident pages of heaps and stacks.
    private: u64,
}

impl Resident {
    pub(crate) fn read() -> Option<Resident> {
        let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
        let page = rustix::param::page_size() as u64;
        let mut fields = statm.split(' ').map(|pages| Some(pages.parse::<u64>().ok()? * page));
        let (mapped, total, shared) = (fields.next()??, fields.next()??, fields.next()??);
        Some(Resident { mapped, data: fields.nth(2)??, total, private: total.saturating_sub(shared) })
    }
}

#[derive(Default)]
pub(super) struct Reclaimer {
    /// The usage, to within [`STEP`].
    stored: AtomicU64,
    /// The highest `stored` since the last trim.
    peak: AtomicU64,
    /// How far the heap exceeded the usage and its tolerance at the last measurement.
    excess: AtomicU64,
    /// At the last measurement, the heap had grown into the address space that is meant for requests.
    low_on_address_space: AtomicBool,
    run: Mutex<Run>,
    /// Locked only by the `reclaim` thread, so holding it during a trim blocks no other.
    trims: Mutex<Trims>,
}

/// Invariant: `requested` implies `running`. The thread checks `requested` and clears `running` under one lock, so a
/// request is either seen by that thread or starts a new one.
#[derive(Default)]
struct Run {
    running: bool,
    requested: bool,
}

#[derive(Default)]
struct Trims {
    not_before: Option<Instant>,
    /// The heap beyond the usage after the last trim.
    waste: u64,
    /// Whether to trim again, because the last trim may have run while a large truncate was still freeing memory.
    repeat: bool,
}

impl Reclaimer {
    pub(super) fn stored(&self) -> u64 {
        self.stored.load(Relaxed)
    }

    #[inline]
    pub(super) fn excess(&self) -> u64 {
        self.excess.load(Relaxed)
    }

    #[inline]
    pub(super) fn is_low_on_address_space(&self) -> bool {
        self.low_on_address_space.load(Relaxed)
    }
}

impl Memory {
    /// Reports the usage after changes were applied. If it has fallen, the freed memory soon returns to the system.
    #[inline]
    pub fn observe(&self, stored: u64) {
        let reclaimer = &self.0.reclaimer;
        if stored.abs_diff(reclaimer.stored.load(Relaxed)) >= STEP {
            reclaimer.stored.store(stored, Relaxed);
            reclaimer.peak.fetch_max(stored, Relaxed);
            self.shed_overdraft();
            self.close_excess_connections();
            self.request_reclaim();
        }
    }

    /// Returns free memory to the system if there is much of it, in the background.
    #[cold]
    pub fn request_reclaim(&self) {
        let mut run = self.0.reclaimer.run.lock();
        if !run.running {
            let (memory, builder) = (self.clone(), thread::Builder::new().name("reclaim".into()));
            // If no thread can be started, the next request tries again.
            run.running = builder.stack_size(STACK_BYTES).spawn(move || memory.reclaim()).is_ok();
        }
        run.requested = run.running;
    }

    fn reclaim(&self) {
        let (reclaimer, mut unfinished) = (&self.0.reclaimer, false);
        loop {
            {
                let mut run = reclaimer.run.lock();
                run.running = std::mem::take(&mut run.requested) || unfinished;
                if !run.running {
                    return;
                }
            }
            unfinished = self.trim_if_due(&mut reclaimer.trims.lock()).unwrap_or(false);
            reclaimer.excess.store(self.waste().unwrap_or(0).saturating_sub(self.plan().tolerance), Relaxed);
            reclaimer.low_on_address_space.store(self.headroom() < self.plan().buffers, Relaxed);
            thread::sleep(PAUSE);
        }
    }

    /// Returns whether another trim is due later; `None` without `/proc`.
    fn trim_if_due(&self, trims: &mut Trims) -> Option<bool> {
        let reclaimer = &self.0.reclaimer;
        let (stored, waste) = (reclaimer.stored.load(Relaxed), self.waste()?);
        trims.waste = trims.waste.min(waste);
        let freed = reclaimer.peak.load(Relaxed).saturating_sub(stored).max(waste - trims.waste);
        let is_worthwhile = freed >= (stored / 16).max(2 * STEP);
        if !is_worthwhile && !trims.repeat {
            return Some(false);
        }
        let began = Instant::now();
        if trims.not_before.is_some_and(|not_before| began < not_before) {
            return Some(true);
        }
        reclaimer.peak.store(stored, Relaxed);
        allocator::trim();
        trims.not_before = Some(Instant::now() + (began.elapsed() * TRIM_PAUSE_FACTOR).max(TRIM_PAUSE_MIN));
        trims.waste = self.waste()?;
        trims.repeat = is_worthwhile || trims.waste + STEP <= waste;
        Some(trims.repeat)
    }

    /// Whether the process is about to reach an rlimit.
    ///
    /// A hole in the heap counts toward an rlimit even after a trim, and only some allocations fit into it. So this
    /// measures again for each write, whose data is allocated by then: one that fitted into a hole passes.
    #[inline]
    pub fn lacks_address_space(&self) -> bool {
        self.0.reclaimer.is_low_on_address_space() && self.headroom() < self.plan().buffers / 2
    }

    /// The address space left under the rlimits, counting what is charged to clients as free.
    #[cold]
    fn headroom(&self) -> u64 {
        self.plan().limits.headroom().unwrap_or(u64::MAX).saturating_add(self.within_budget())
    }

    /// The heap charged to clients, capped at their budget. A lasting overdraft thus reduces the room for data.
    fn within_budget(&self) -> u64 {
        let (charged, budget) = self.client_bytes();
        charged.saturating_sub(self.0.in_kernel.load(Relaxed)).min(budget)
    }

    /// The resident heap beyond the data and what is charged to clients.
    fn waste(&self) -> Option<u64> {
        let private = Resident::read()?.private;
        Some(private.saturating_sub(self.0.reclaimer.stored.load(Relaxed) + self.within_budget()))
    }
}

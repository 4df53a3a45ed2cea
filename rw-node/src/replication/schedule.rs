//! Decides which replicas a write wakes the shippers for (S7).
//!
//! Replicas that a commit can wait for get each record at once. So do the others while they are few. Beyond that they
//! are *paced*: one thread wakes their shippers in rounds, so a write costs the same with any number of them.

use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use headwater_protocol::Lsn;
use headwater_protocol::regions::{log, region};
use headwater_rdma::{Link, Region};
use parking_lot::{Condvar, Mutex};

/// Up to this many replicas that no commit waits for are not paced.
const UNPACED_MAX: usize = 2;
/// The mean time between rounds is at least this for each paced replica, which bounds the rate of their shipments.
const PAUSE_PER_REPLICA: Duration = Duration::from_millis(1);

/// One replica in the schedule.
#[derive(Clone)]
pub(crate) struct Member {
    /// Its doorbell wakes the replica's shipper. It also identifies the member.
    pub(crate) progress: Arc<Region>,
    /// `None` for an embedded replica. A commit must not hold its link, because the last owner tears that down (M2).
    pub(crate) link: Option<Arc<dyn Link>>,
    /// Whether a commit can wait for it: it is a voter, or requests a read lease.
    pub(crate) is_awaited: bool,
}

/// The members, each in one of the two lists.
#[derive(Default)]
struct Plan {
    prompt: Vec<Member>,
    paced: Vec<Member>,
}

impl Plan {
    fn of(members: Vec<Member>) -> Plan {
        let has_rounds = members.iter().filter(|member| !member.is_awaited).count() > UNPACED_MAX;
        let (paced, prompt) = members.into_iter().partition(|member| has_rounds && !member.is_awaited);
        Plan { prompt, paced }
    }

    fn members(&self) -> impl Iterator<Item = &Member> {
        self.prompt.iter().chain(&self.paced)
    }

    fn has_rounds(&self) -> bool {
        !self.paced.is_empty()
    }
}

/// The attached replicas of all kinds, by when they get the log.
#[derive(Default)]
pub(crate) struct Schedule {
    /// Replaced only under `changing`. Commits read it without a lock.
    plan: ArcSwap<Plan>,
    changing: Mutex<()>,
    rounds: OnceLock<Thread>,
    /// Each voter needs a heartbeat with a later value of the lease clock.
    heartbeat_wanted_us: AtomicU64,
    is_stopped: Mutex<bool>,
    stopped: Condvar,
}

impl Schedule {
    /// Adds `member`, or replaces its earlier entry. Its shipper must take a step afterwards, because a write may have
    /// used the earlier plan.
    pub(crate) fn set(&self, member: Member) {
        self.change(&member.progress.clone(), Some(member));
    }

    pub(crate) fn remove(&self, progress: &Arc<Region>) {
        self.change(progress, None);
    }

    fn change(&self, progress: &Arc<Region>, member: Option<Member>) {
        let _changing = self.changing.lock();
        let before = self.plan.load_full();
        let others = before.members().filter(|other| !Arc::ptr_eq(&other.progress, progress));
        let plan = Arc::new(Plan::of(others.cloned().chain(member).collect()));
        self.plan.store(plan.clone());
        // Pairs with the fence in `wake`: either a write uses this plan, or the next step of a shipper sees the write.
        fence(Ordering::SeqCst);
        if plan.has_rounds() != before.has_rounds() {
            if plan.has_rounds() {
                tracing::info!(
                    replicas = plan.paced.len(),
                    "shipping to non-voters in rounds, without busy polling"
                );
            }
            // Each shipper announces its new pace.
            self.wake_all();
        }
    }

    /// Whether the replicas that no commit waits for are paced.
    pub(crate) fn has_rounds(&self) -> bool {
        self.plan.load().has_rounds()
    }

    /// A flush begins, so the log has grown.
    pub(crate) fn appended(&self) {
        self.wake(|_| false);
    }

    /// Writes the commit LSN to the ROs that are not paced (S1), or wakes an RO's shipper if that write could block.
    ///
    /// Between stamping and applying a batch, strong reads need a second timestamp and may wait. On a busy
    /// host that window is mostly scheduling delay, so the committing thread writes the word itself over shm,
    /// and over verbs if the queue has room. Over tcp, it would have to wait for a shipment in progress.
    pub(crate) fn committed(&self, lsn: Lsn) {
        self.wake(|link| link.write_now(region::LOG, log::FLUSHED, &[lsn.get()]).unwrap_or(false));
    }

    /// Wakes the shippers of the prompt members unless `write` has done their work, and requests a round.
    fn wake(&self, write: impl Fn(&dyn Link) -> bool) {
        fence(Ordering::SeqCst);
        let plan = self.plan.load();
        for member in &plan.prompt {
            if !member.link.as_deref().is_some_and(&write) {
                member.progress.ring();
            }
        }
        if let Some(rounds) = self.rounds.get().filter(|_| plan.has_rounds()) {
            rounds.unpark();
        }
    }

    /// Makes the voters' shippers send a heartbeat, unless they have since the lease clock passed `now_us`.
    pub(crate) fn request_heartbeats(&self, now_us: u64) {
        self.heartbeat_wanted_us.fetch_max(now_us, Ordering::SeqCst);
        let plan = self.plan.load();
        plan.prompt.iter().filter(|member| member.is_awaited).for_each(|member| member.progress.ring());
    }

    /// See [`Schedule::request_heartbeats`].
    pub(crate) fn heartbeat_wanted_us(&self) -> u64 {
        self.heartbeat_wanted_us.load(Ordering::SeqCst)
    }

    /// Wakes every shipper now.
    pub(crate) fn wake_all(&self) {
        self.plan.load().members().for_each(|member| member.progress.ring());
    }

    /// Runs the rounds on this thread, until [`Schedule::stop_rounds`].
    pub(crate) fn run_rounds(&self) {
        self.rounds.get_or_init(thread::current);
        let mut budget = Budget { paid_until: Instant::now() };
        loop {
            let replicas = self.round();
            let pause = budget.pause_after_round(Instant::now(), replicas);
            let mut is_stopped = self.is_stopped.lock();
            if !*is_stopped && !pause.is_zero() {
                self.stopped.wait_for(&mut is_stopped, pause);
            }
            if *is_stopped {
                return;
            }
            drop(is_stopped);
            thread::park();
        }
    }

    /// Returns the number of replicas that the round has woken.
    fn round(&self) -> usize {
        let plan = self.plan.load();
        plan.paced.iter().for_each(|member| member.progress.ring());
        plan.paced.len()
    }

    pub(crate) fn stop_rounds(&self) {
        *self.is_stopped.lock() = true;
        self.stopped.notify_all();
        self.rounds.get().into_iter().for_each(Thread::unpark);
    }
}

/// Limits the rate of rounds.
struct Budget {
    paid_until: Instant,
}

impl Budget {
    /// A round's own pause follows the next round, so an occasional write has none between its flush and its commit.
    fn pause_after_round(&mut self, now: Instant, replicas: usize) -> Duration {
        let pause = self.paid_until.saturating_duration_since(now);
        self.paid_until = now + pause + PAUSE_PER_REPLICA.saturating_mul(replicas as u32);
        pause
    }
}

#[cfg(test)]
mod tests;

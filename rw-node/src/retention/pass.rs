//! One pass, in name order, over the shards that have a policy and have changed or are due.
//!
//! It plans a page of shards on a blocking thread, and commits their removals before it plans the next. Its memory and
//! its share of the writes in flight are therefore bounded.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_node::reserved::policies::Policies;
use headwater_node::{Reply, Stop};
use headwater_protocol::commit::{Effect, Operation, Outcome};
use headwater_protocol::retention::RetentionPolicy;
use headwater_protocol::{Error, Lsn, ShardName};
use headwater_shard_log::retention::{self, Limits, Plan};
use headwater_shard_log::{ShardLog, Step, Wanted};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::clock::Ages;
use super::observed::older_than;
use super::review::{NEXT_PASS, Review};
use crate::config::RING_ENTRIES_MIN;
use crate::service::Rw;
use crate::write::condition::CommitCondition;
use crate::write::writer::{Decided, Writer};

const PAGE_SHARDS: usize = 1024;
/// The most bytes of expired entries that planning one page reads from history files. The rest is left for the next
/// pass, so that other pages are not starved.
const PAGE_BYTES: u64 = 1 << 30;
/// The most shards that one commit truncates. A larger commit would delay the clients' reads and writes.
const COMMIT_SHARDS: usize = 128;
/// An upper bound on the size of a truncate in a record, without its name.
const STEP_BYTES: usize = 64;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// Appends removals under the policies of an LSN.
type Decide<T> = fn(&Writer, Lsn, Vec<T>, CommitCondition) -> Decided;

pub(super) struct Pass {
    ages: Ages,
    settled: Lsn,
    policies: Policies,
    /// The LSN of `policies`.
    version: Lsn,
    /// The inputs of the previous pass, if that was complete.
    previous: Option<Review>,
    wanted: Wanted,
    /// Where the next page starts; `None` after the last one.
    next: Option<String>,
    /// The page's shards that a later pass must visit, and when.
    due: Vec<(ShardName, u64)>,
    /// Whether an error has cut the page's plans short.
    has_page_failed: bool,
    plans: Vec<Plan>,
    /// The page's tombstones that expire, with their LSNs.
    tombstones: Vec<(Step, Lsn)>,
    /// The time spent on planning.
    pub(super) searched: Duration,
    /// Its inputs at the first page. `None` if it has left the schedule incomplete.
    pub(super) reviewed: Option<Review>,
    /// It has left expired entries for the next pass.
    pub(super) has_backlog: bool,
    /// Why some shard may still exceed its limits.
    pub(super) error: Option<String>,
}

impl Pass {
    /// Removes what exceeds the limits by `ages`, of the entries up to `settled`.
    pub(super) async fn run(rw: &Arc<Rw>, ages: Ages, settled: Lsn, previous: Option<Review>) -> Pass {
        let mut pass = Pass {
            ages,
            settled,
            policies: Policies::default(),
            version: Lsn::ZERO,
            previous,
            wanted: Wanted::changed_from(Lsn::ZERO),
            next: Some(String::new()),
            due: Vec::new(),
            has_page_failed: false,
            plans: Vec::new(),
            tombstones: Vec::new(),
            searched: Duration::ZERO,
            reviewed: None,
            has_backlog: false,
            error: None,
        };
        loop {
            // The blocking task gets no reference to `rw`, so the role can end even if a file read hangs.
            let log = rw.shards.clone();
            let stop = rw.stop.clone();
            let Ok(planned) = spawn_blocking(move || pass.plan(&log, &stop)).await else {
                // The runtime is shutting down.
                return std::future::pending().await;
            };
            pass = planned;
            if pass.plans.is_empty() && pass.tombstones.is_empty() {
                return pass;
            }
            if pass.remove(rw).await.is_break() {
                return Pass { reviewed: None, ..pass };
            }
        }
    }

    /// Plans pages until one needs a removal. At the end of the pass, it leaves no plans.
    fn plan(mut self, log: &ShardLog, stop: &Stop) -> Pass {
        let began = Instant::now();
        while let Some(names) = self.next_page(log).filter(|_| !stop.is_stopped()) {
            names.into_iter().for_each(|name| self.plan_name(log, name));
            if let Err(error) = retention::complete(log, &mut self.plans, PAGE_BYTES, &|| stop.is_stopped()) {
                self.error.get_or_insert(error.to_string());
                self.has_page_failed = true;
            }
            if !self.tombstones.is_empty() || self.plans.iter().any(|plan| plan.cut().is_some()) {
                break;
            }
        }
        self.searched += began.elapsed();
        self
    }

    fn plan_name(&mut self, log: &ShardLog, name: ShardName) {
        let Some(policy) = self.policies.of(name.as_str()) else { return };
        let limits = Limits::new(policy, self.ages.now_ms(), self.policies.undated_ms, self.settled);
        let limits = match &self.ages {
            Ages::Dated(time) => limits.with_misdated(&time.misdated),
            // Entries without an LSN precede log format 3, and so the policies.
            Ages::Observed(marks) => {
                limits.aged_up_to(older_than(marks, policy.max_age_ms.unwrap_or(u64::MAX)), self.version)
            }
        };
        if let Some(age_ms) = policy.tombstone_age_ms
            && let Some((tombstone, kept_ms)) = limits.tombstone(log, &name, age_ms)
        {
            let (has_expired, due) = match &self.ages {
                Ages::Dated(time) => (time.now_ms > kept_ms, kept_ms),
                Ages::Observed(marks) => (tombstone.lsn <= older_than(marks, age_ms), tombstone.lsn.get()),
            };
            // The writer can decline an expiry.
            self.due.push((name.clone(), if has_expired { NEXT_PASS } else { due }));
            if has_expired {
                let scope_bytes = self.policies.scope_bytes(name.as_str());
                self.tombstones.push((Step::expiring(name, tombstone.head, scope_bytes), tombstone.lsn));
            }
        } else if !policy.keeps_all() {
            self.plans.extend(Plan::new(log, &name, limits));
        }
    }

    /// Schedules the current page's shards, and returns those that are unfinished.
    fn end_page(&mut self, log: &ShardLog) -> Vec<ShardName> {
        let has_backlog = self.plans.iter().any(|plan| plan.has_backlog);
        self.has_backlog |= has_backlog;
        // Either ends the searches of the whole page.
        let is_cut_short = std::mem::take(&mut self.has_page_failed) || has_backlog;
        let mut unfinished = Vec::new();
        for plan in self.plans.drain(..) {
            plan.remember(log);
            let due = if is_cut_short || plan.cut().is_some() { NEXT_PASS } else { plan.next_due() };
            self.due.extend((due < u64::MAX).then(|| (plan.shard.clone(), due)));
            unfinished.extend(plan.is_partial().then_some(plan.shard));
        }
        log.schedule(&self.due);
        self.due.clear();
        unfinished
    }

    /// Adopts the current policies. The pass goes on with them, so that frequent changes cannot keep it from reaching
    /// the last shards.
    fn load_policies(&mut self, log: &ShardLog) -> Result<(), Error> {
        if Policies::stored(log).is_some_and(|(_, version)| version != self.version) {
            (self.policies, self.version) = Policies::load(log)?;
            let review = Review::new(&self.policies, self.version, &self.ages, self.settled);
            self.wanted = review.wanted(self.previous.as_ref());
            self.reviewed.get_or_insert(review);
        }
        Ok(())
    }

    /// Ends the current page, and returns its unfinished shards or else the next page.
    fn next_page(&mut self, log: &ShardLog) -> Option<Vec<ShardName>> {
        let unfinished = self.end_page(log);
        if let Err(error) = self.load_policies(log) {
            self.error = Some(error.to_string());
            self.reviewed = None;
            return None;
        }
        if !unfinished.is_empty() {
            return Some(unfinished);
        }
        let first = self.next.take()?;
        let is_ahead = |policy: &&RetentionPolicy| policy.prefix > first || first.starts_with(&policy.prefix);
        let has_limit = |policy: &&RetentionPolicy| !policy.keeps_all() || policy.tombstone_age_ms.is_some();
        // Policies are sorted by prefix, so the first one with wanted shards ahead yields the lowest names.
        let mut limited = self.policies.all().iter().filter(is_ahead).filter(has_limit);
        let page =
            limited.find_map(|policy| log.take_due(&policy.prefix, &first, self.wanted, PAGE_SHARDS))?;
        self.next = page.end;
        Some(page.names)
    }

    /// Commits the page's removals, unless the wall clock is set back to before the pass (T5).
    async fn remove(&mut self, rw: &Arc<Rw>) -> ControlFlow<()> {
        let truncate =
            |plan: &Plan| Some(Operation::Truncate { cut: plan.cut()?, shard: plan.shard.clone() });
        let truncates = Vec::from_iter(self.plans.iter().filter_map(truncate));
        self.commit_all(rw, truncates, Operation::shard, Writer::expire).await?;
        let tombstones = std::mem::take(&mut self.tombstones);
        self.commit_all(rw, tombstones, |(step, _)| &step.shard, Writer::expire_tombstones).await
    }

    async fn commit_all<T: Clone + Send + 'static>(
        &mut self,
        rw: &Arc<Rw>,
        removals: Vec<T>,
        shard: fn(&T) -> &ShardName,
        decide: Decide<T>,
    ) -> ControlFlow<()> {
        let longest = removals.iter().map(|removal| shard(removal).as_str().len()).max().unwrap_or(0);
        let fitting = (rw.wal.ring().bytes() / RING_ENTRIES_MIN) as usize / (longest + STEP_BYTES);
        for batch in removals.chunks(fitting.min(COMMIT_SHARDS)) {
            let began = Instant::now();
            let mut pause = RETRY_MIN;
            let earlier_error = rw.retention.status().error;
            loop {
                if headwater_wal::now_ms() < self.ages.now_ms() {
                    return ControlFlow::Break(());
                }
                let reply = commit(rw, self.version, batch.to_vec(), decide).await;
                // Retry soon after a conflict: setting an unchanged policy can cause one, but triggers no new pass.
                self.has_backlog |= matches!(reply, Reply::Commit(Outcome::Conflict { .. }));
                let Reply::Error(error) = reply else { break };
                if began.elapsed() > RETRY_MAX {
                    rw.retention.set_error(Some(format!("cannot commit its truncates: {error}")));
                }
                sleep(pause).await;
                pause = RETRY_MAX.min(pause * 2);
            }
            rw.retention.set_error(earlier_error);
        }
        ControlFlow::Continue(())
    }
}

/// Commits in the default mode. It is safe to repeat.
async fn commit<T: Send + 'static>(rw: &Arc<Rw>, version: Lsn, removals: Vec<T>, decide: Decide<T>) -> Reply {
    let counted = rw.clone();
    let handled =
        rw.schedule_decision(false, None, Instant::now() + COMMIT_TIMEOUT, move |writer, condition| {
            let decided = decide(writer, version, removals, condition);
            // Counted now, because the record stays in the log even if its reply times out.
            if let Reply::Commit(Outcome::Committed { effects, .. }) = &decided.reply {
                let removed =
                    effects.iter().map(|effect| if let Effect::Removed(count) = effect { *count } else { 0 });
                counted.retention.status.lock().removed_entries += removed.sum::<u64>();
            }
            decided
        });
    rw.wal.wake_flusher();
    handled.reply().await
}

//! Schedules the passes that enforce the retention policies. `docs/internals/rules.md` has the T rules.

mod clock;
mod observed;
mod review;
mod pass;
pub(crate) mod progress;
pub(crate) mod timekeeper;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join3;
use headwater_node::reserved::policies::Policies;
use headwater_protocol::Lsn;
use headwater_shard_log::Whole;
use tokio::time::{sleep, timeout};

use crate::service::Rw;
use clock::Ages;
use pass::Pass;

/// T4: the time for which every entry stays visible, so that consumers that have caught up receive it.
const GRACE: Duration = Duration::from_secs(1);
/// The pause after a pass is at least this multiple of its planning time, or [`PAUSE_MAX`] if that is less.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Runs until it is aborted.
pub(crate) async fn run(rw: Arc<Rw>, every: Option<Duration>) {
    join3(enforce(&rw, every), timekeeper::run(&rw), crate::storage::advance_log(&rw)).await;
}

async fn enforce(rw: &Arc<Rw>, every: Option<Duration>) {
    let (committer, progress) = (&rw.committer, &rw.retention);
    // The writer signals policy changes, because watching the policies' shard would add a lookup to every write.
    let mut changes = rw.writer.policies_changed.subscribe();
    let mut reviewed = None;
    let mut has_compared = false;
    loop {
        let changed = *changes.borrow_and_update();
        let policies = load_policies(rw, changed).await;
        let Some(every) = every.filter(|_| !policies.all().is_empty()) else {
            changes.changed().await.expect("this task keeps the writer alive");
            continue;
        };
        let settled = committer.visible().get();
        let grace = every.min(GRACE);
        sleep(grace).await;
        // T5: the members can object to the clock before the first entry expires by it.
        if policies.has_age_limit() && !has_compared {
            timekeeper::compare(rw).await;
        }
        has_compared = policies.has_age_limit();
        let ages = if has_compared { timekeeper::ages(rw) } else { Ages::Observed(Vec::new()) };
        *progress.began.lock() = Some(Instant::now());
        let pass = Pass::run(rw, ages, settled, reviewed).await;
        *progress.began.lock() = None;
        reviewed = pass.reviewed;
        let pause =
            if pass.has_backlog { grace } else { every.max((pass.searched * PAUSE_FACTOR).min(PAUSE_MAX)) };
        progress.set_error(pass.error);
        progress.status.lock().passes += 1;
        let _ = timeout(pause - grace, changes.changed()).await;
    }
}

/// Waits until the change at `lsn` has committed, and shows the policies in the status.
async fn load_policies(rw: &Rw, lsn: Lsn) -> Policies {
    rw.committer.visible().reached(lsn.max(rw.wal.recovered())).await;
    let loaded = Policies::load(&*rw.log.view(Whole).await);
    let count = loaded.as_ref().map_or(0, |(policies, _)| policies.all().len());
    rw.retention.status.lock().policies = count as u64;
    if count == 0 {
        rw.retention.set_error(loaded.as_ref().err().map(ToString::to_string));
    }
    let policies = loaded.unwrap_or_default().0;
    rw.timekeeper.has_age_limit.store(policies.has_age_limit(), Ordering::Relaxed);
    // This updates the status.
    timekeeper::ages(rw);
    policies
}

//! Checks that writes and strong reads resume without an operator, while the faults last.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::FaultTestbed;
use crate::load::Progress;
use crate::wait::PATIENCE;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long an outage lasts before each request for its [`Explanation`].
const EXPLANATION_INTERVAL: Duration = Duration::from_secs(15);

/// Why writes have not resumed yet. `W` names the reasons for which a cluster may wait.
#[derive(Clone, Copy, Debug)]
pub enum Explanation<W> {
    /// Nothing explains the outage, so its time limit keeps running.
    None,
    /// The cluster has come closer to serving, so the time limit starts again.
    Progress,
    /// The cluster is right to wait until the faults end.
    JustifiedWait(W),
}

/// One liveness check, which starts once the faults are in place.
///
/// Writes may continue for a while after a fault, for example until a lease expires. So only a write that is sent after
/// an initial period, the hold, proves that the cluster serves.
#[derive(Debug)]
pub struct LivenessCheck {
    began: Instant,
    hold: Duration,
    acknowledged_at: Cell<Instant>,
    writes_have_resumed: Cell<bool>,
    longest_outage: Cell<Duration>,
}

impl LivenessCheck {
    /// Starts the hold and the time limit.
    pub fn begin(hold: Duration) -> LivenessCheck {
        let began = Instant::now();
        LivenessCheck {
            began,
            hold,
            acknowledged_at: Cell::new(began),
            writes_have_resumed: Cell::new(false),
            longest_outage: Cell::new(Duration::ZERO),
        }
    }

    /// When the hold ends.
    pub fn hold_ends(&self) -> Instant {
        self.began + self.hold
    }

    /// Records that a write was acknowledged just now.
    pub fn record_write(&self, was_sent_after_hold: bool) {
        let now = Instant::now();
        let outage = now - self.acknowledged_at.replace(now);
        self.longest_outage.set(self.longest_outage.get().max(outage));
        self.writes_have_resumed.set(was_sent_after_hold);
    }

    /// Whether the latest acknowledged write was sent after the hold.
    pub fn writes_have_resumed(&self) -> bool {
        self.writes_have_resumed.get()
    }

    /// The longest time that preceded an acknowledgement.
    pub fn longest_outage(&self) -> Duration {
        self.longest_outage.get()
    }

    /// Waits until writes have resumed, and the workload has then made one more write and `strong_reads` more strong reads.
    /// Each of the two steps may take 60 s. Repairs nothing.
    ///
    /// `observer` runs meanwhile, and calls [`LivenessCheck::record_write`]. If `explain` justifies the outage, the check
    /// ends early and returns the reason.
    pub async fn run<T: FaultTestbed, W>(
        &self,
        bed: &mut T,
        workload: &Progress,
        strong_reads: u64,
        observer: impl Future<Output = !>,
        explain: impl AsyncFnMut(&T) -> Explanation<W>,
    ) -> Result<Option<W>, String> {
        let check = async {
            let wait = self.await_writes(bed, explain).await?;
            if wait.is_none() {
                await_workload(bed, workload, strong_reads).await?;
            }
            Ok(wait)
        };
        tokio::select! {
            biased;
            result = check => result,
            never = observer => match never {},
        }
    }

    async fn await_writes<T: FaultTestbed, W>(
        &self,
        bed: &mut T,
        mut explain: impl AsyncFnMut(&T) -> Explanation<W>,
    ) -> Result<Option<W>, String> {
        let mut progressed_at = self.began;
        while !supervise_until(bed, EXPLANATION_INTERVAL, || self.writes_have_resumed()).await? {
            match explain(bed).await {
                Explanation::None => {}
                Explanation::Progress => progressed_at = Instant::now(),
                Explanation::JustifiedWait(reason) => return Ok(Some(reason)),
            }
            if progressed_at.elapsed() > PATIENCE {
                return Err(format!("writes did not resume within {PATIENCE:?}"));
            }
        }
        Ok(None)
    }
}

/// Waits until the workload's clients have found the RW too.
async fn await_workload(
    bed: &mut impl FaultTestbed,
    workload: &Progress,
    strong_reads: u64,
) -> Result<(), String> {
    let writes_wanted = workload.committed() + 1;
    let reads_wanted = workload.strong_reads() + strong_reads;
    let has_progressed = || workload.committed() >= writes_wanted && workload.strong_reads() >= reads_wanted;
    if supervise_until(bed, PATIENCE, has_progressed).await? {
        Ok(())
    } else {
        Err(format!("the clients did not both write and read within {PATIENCE:?}"))
    }
}

/// Returns whether `is_done` holds within `limit`. Meanwhile restarts each supervised node that exits.
async fn supervise_until(
    bed: &mut impl FaultTestbed,
    limit: Duration,
    is_done: impl Fn() -> bool,
) -> Result<bool, String> {
    let supervised = bed.supervised_nodes();
    let began = Instant::now();
    while !is_done() {
        if began.elapsed() > limit {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
        supervised.iter().try_for_each(|node| bed.supervise(*node))?;
    }
    Ok(true)
}

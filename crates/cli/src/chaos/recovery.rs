//! Waits for the cluster to recover after a fault.

use std::time::{Duration, Instant};

use headwater_harness::accidents::Recovery;
use headwater_harness::health::{self, Unhealthy};
use headwater_protocol::Epoch;

use super::{Chaos, PATIENCE};

/// Twice the interval at which a restarted RW checks whether it can take its role back.
const SWITCH_BACK_MAX: Duration = Duration::from_secs(1);

impl Chaos {
    /// Ends every fault, and waits until all other nodes follow one RW. Returns that RW.
    pub(super) async fn heal(&mut self, recovery: Recovery) -> Result<usize, String> {
        // With etcd, the cluster must recover without an operator.
        let recovery = if self.report.etcd { Recovery::Unattended } else { recovery };
        self.cluster.restore();
        self.say_who_ended();
        let began = Instant::now();
        let mut asked = began;
        let mut last = String::new();
        loop {
            match health::check(&self.cluster.nodes).await {
                Ok(rw) => {
                    let (ms, name) = (began.elapsed().as_millis(), self.cluster.nodes[rw].name());
                    self.say(format!("   recovered after {ms} ms{last}: {name} is the RW"));
                    self.healed_at = Instant::now();
                    self.count_elections(rw).await;
                    return Ok(rw);
                }
                Err(why) if began.elapsed() > PATIENCE => {
                    return Err(format!("the cluster did not recover within {PATIENCE:?}: {why}"));
                }
                // As an operator would.
                Err(Unhealthy::NoRw(why)) if recovery.is_due(asked.elapsed()) => {
                    self.say(format!("   {why}"));
                    self.promote(&Default::default()).await;
                    asked = Instant::now();
                }
                Err(why) => {
                    last = format!(" (last problem: {why})");
                    tokio::time::sleep(health::poll_interval(began.elapsed())).await;
                }
            }
        }
    }

    /// Returns the RW once it will keep its role. An accident relies on that, and so do the final comparison's connections.
    pub(super) async fn stable_rw(&mut self) -> Result<usize, String> {
        // F17: without etcd, a restarted RW can take its role back from a healthy cluster.
        if !self.report.etcd {
            tokio::time::sleep_until((self.healed_at + SWITCH_BACK_MAX).into()).await;
        }
        self.heal(Recovery::Unattended).await
    }

    /// Counts the new epochs in the RW's log. If the RW does not respond, the next call counts them.
    async fn count_elections(&mut self, rw: usize) {
        if !self.report.etcd {
            return;
        }
        let Ok(connection) = self.cluster.nodes[rw].open(PATIENCE).await else { return };
        let Ok(report) = connection.report(PATIENCE).await else { return };
        let earlier = report.failover.iter().flat_map(|log| &log.epochs).map(|end| end.epoch);
        for epoch in earlier.chain([report.epoch]) {
            let is_first = self.epochs.is_empty();
            self.report.elections +=
                u64::from(self.epochs.insert(epoch) && !is_first && epoch.get().is_multiple_of(Epoch::TERM));
        }
    }

    /// Reports the nodes that exited unexpectedly.
    pub(super) fn say_who_ended(&mut self) {
        for ended in self.cluster.ended() {
            self.say(ended.clone());
            self.report.ended_by_themselves.push(ended);
        }
    }
}

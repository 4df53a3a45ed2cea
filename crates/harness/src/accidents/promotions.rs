//! Concurrent and interrupted promotion commands.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use headwater_client::Promotion;
use headwater_protocol::status::Role;
use tokio::time::sleep;

use super::{Recovery, Run, Testbed};
use crate::cluster::PATIENCE;
use crate::health;

/// How long an interrupted command waits between two steps. A step is at most one round trip.
const STEP: Duration = Duration::from_millis(3);
/// About as many steps as a command needs from the step-down until it has a candidate.
const STEPS_MAX: u32 = 24;

impl<T: Testbed> Run<'_, T> {
    /// Runs a promotion command, and returns whether it succeeded.
    pub(super) async fn promote(&mut self, promotion: &Promotion) -> bool {
        let result = self.bed.client().promote(promotion).await;
        self.bed.record(promotion, &result);
        result.is_ok()
    }

    fn switchover(&self, to: usize) -> Promotion {
        Promotion { to: Some(self.bed.name(to)), in_order: true, ..Promotion::default() }
    }

    /// Switches over, unless `node` is the RW. A switchover that fails must roll back unattended.
    pub(super) async fn make_rw(&mut self, node: usize) -> Result<(), String> {
        let began = Instant::now();
        while self.rw != node {
            if began.elapsed() > PATIENCE {
                return Err(format!("no switchover to {} succeeded in {PATIENCE:?}", self.bed.name(node)));
            }
            self.log("switch over to", node);
            self.promote(&self.switchover(node)).await;
            self.recover(Recovery::Unattended).await?;
        }
        Ok(())
    }

    /// The second command starts during the first one's promises, or while its candidate waits for the lease.
    pub(super) async fn promote_concurrently(&mut self) -> Result<(), String> {
        let loses_rw = self.replicas() > 0 && self.one_in(2);
        if loses_rw {
            self.kill_or_freeze(self.rw);
        }
        let ros = self.ros();
        let [first, second] = [ros[0], ros[1]].map(|ro| Promotion {
            to: (!self.one_in(4)).then(|| self.bed.name(ro)),
            in_order: !loses_rw && self.one_in(2),
            ..Promotion::default()
        });
        let delay = self.up_to(1) / [1, 10, 100][self.bed.rng().usize(..3)];
        self.bed.log(format!("promote twice, {delay:.1?} apart"));
        let run = async |promotion, delay| {
            sleep(delay).await;
            self.bed.client().promote(promotion).await
        };
        let results = tokio::join!(run(&first, Duration::ZERO), run(&second, delay));
        self.bed.record(&first, &results.0);
        self.bed.record(&second, &results.1);
        match results {
            (Ok(a), Ok(b)) if a.epoch == b.epoch && a.name != b.name => {
                Err(format!("{} and {} were both promoted to epoch {}", a.name, b.name, a.epoch))
            }
            _ => self.recover(Recovery::PROMPT).await,
        }
    }

    /// The cluster must get an RW unattended, or by the same command being run again.
    pub(super) async fn interrupt_switchover(&mut self) -> Result<(), String> {
        let (began, mut steps) = (Instant::now(), self.bed.rng().u32(..=STEPS_MAX));
        let target = loop {
            let target = self.ros()[0];
            if self.abandon_switchover(target, steps).await {
                break target;
            }
            if began.elapsed() > PATIENCE {
                return Err(format!("no switchover made the RW step down in {PATIENCE:?}"));
            }
            steps /= 2;
            self.recover(Recovery::Unattended).await?;
        };
        self.bed.log(format!("drop the command {steps} steps after the step-down"));
        match self.bed.rng().u32(..4) {
            0 => self.kill(target),
            1 => {}
            _ => {
                sleep(self.up_to(3)).await;
                self.log("switch over again to", target);
                self.promote(&self.switchover(target)).await;
            }
        }
        self.recover(Recovery::Unattended).await
    }

    /// Single-steps a switchover and drops it `steps` steps after the step-down. Returns false if it ended
    /// before that.
    async fn abandon_switchover(&mut self, target: usize, steps: u32) -> bool {
        self.log("start a switchover to", target);
        let (client, promotion) = (self.bed.client(), self.switchover(target));
        let mut command = pin!(client.promote(&promotion));
        let mut taken = 0;
        while taken <= steps {
            if let Some(result) = command.as_mut().now_or_never() {
                self.bed.record(&promotion, &result);
                return false;
            }
            sleep(STEP).await;
            if taken > 0 || !self.rw_serves().await {
                taken += 1;
            }
        }
        true
    }

    async fn rw_serves(&self) -> bool {
        let status = health::status(&self.bed.nodes()[self.rw]).await;
        status.is_ok_and(|rw| rw.role == Role::Rw && rw.pledged <= rw.epoch)
    }
}

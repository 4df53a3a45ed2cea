//! Concurrent and interrupted promotion commands.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use headwater_client::{ClientError, Promotion};
use headwater_protocol::status::Role;
use tokio::time::sleep;

use super::{Recovery, Run, Testbed};
use crate::health;
use crate::wait::PATIENCE;

/// How long an interrupted command waits between two steps. A step is at most one round trip.
const STEP: Duration = Duration::from_millis(5);

/// How far a switchover has come.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The RW has stopped serving.
    StepDown,
    /// The target has promised the new epoch.
    Promise,
    /// The target has accepted the promotion.
    Candidate,
}

/// Runs and records a promotion command, and returns whether it succeeded.
pub async fn promote(bed: &mut impl Testbed, promotion: &Promotion) -> bool {
    let result = bed.client().promote(promotion).await;
    bed.record(promotion, &result);
    result.is_ok()
}

/// Switches over from `rw` to `node`, unless they are the same. A switchover that fails must roll back unattended.
pub async fn make_rw(bed: &mut impl Testbed, node: usize, mut rw: usize) -> Result<(), String> {
    let began = Instant::now();
    while rw != node {
        if began.elapsed() > PATIENCE {
            return Err(format!("no switchover to {} succeeded in {PATIENCE:?}", bed.name(node)));
        }
        bed.log(format!("switch over to {}", bed.name(node)));
        promote(bed, &switchover(bed, node)).await;
        rw = bed.recover(Recovery::Unattended).await?;
    }
    Ok(())
}

fn switchover(bed: &impl Testbed, to: usize) -> Promotion {
    Promotion { to: Some(bed.name(to)), in_order: true, ..Promotion::default() }
}

impl<T: Testbed> Run<'_, T> {
    pub(super) async fn promote(&mut self, promotion: &Promotion) -> bool {
        promote(self.bed, promotion).await
    }

    pub(super) async fn make_rw(&mut self, node: usize) -> Result<(), String> {
        make_rw(self.bed, node, self.rw).await?;
        self.rw = node;
        Ok(())
    }

    /// The second command starts at almost the same time as the first, or at any later stage of it.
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
        let delay = self.up_to(4) / [1, 4, 200][self.bed.rng().usize(..3)];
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
        let stage = [Stage::StepDown, Stage::Promise, Stage::Candidate][self.bed.rng().usize(..3)];
        let began = Instant::now();
        let target = loop {
            let target = self.ros()[0];
            if self.abandon_switchover(target, stage).await {
                break target;
            }
            if began.elapsed() > PATIENCE {
                return Err(format!("no switchover reached the stage {stage:?} in {PATIENCE:?}"));
            }
            self.recover(Recovery::Unattended).await?;
        };
        self.bed.log(format!("abort the switchover command at stage {stage:?}"));
        match self.bed.rng().u32(..4) {
            0 => self.kill(target),
            1 => {}
            _ => {
                sleep(self.up_to(3)).await;
                self.log("repeat the switchover to", target);
                self.promote(&switchover(self.bed, target)).await;
            }
        }
        self.recover(Recovery::Unattended).await
    }

    /// Single-steps a switchover and drops it at `stage`. Returns false if it ended before that.
    async fn abandon_switchover(&mut self, target: usize, stage: Stage) -> bool {
        self.log("start a switchover to", target);
        let client = self.bed.client();
        let promotion = switchover(self.bed, target);
        let mut command = pin!(client.promote(&promotion));
        while !self.has_reached(stage, target).await {
            if let Some(result) = command.as_mut().now_or_never() {
                self.bed.record(&promotion, &result);
                return false;
            }
            sleep(STEP).await;
        }
        true
    }

    async fn has_reached(&self, stage: Stage, target: usize) -> bool {
        let observed = if matches!(stage, Stage::StepDown) { self.rw } else { target };
        let node = match health::status(&self.bed.nodes()[observed]).await {
            Ok(node) => node,
            // A node closes its connections when it changes roles.
            Err(error) => return !matches!(error, ClientError::Timeout { .. }),
        };
        match stage {
            Stage::StepDown | Stage::Promise => node.pledged > node.epoch,
            Stage::Candidate => node.role == Role::Rw || node.failover.candidate,
        }
    }
}

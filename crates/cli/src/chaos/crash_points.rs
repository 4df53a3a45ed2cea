//! Faults that kill a node between two file operations. Writes must resume after its restart, without an operator.

use std::time::{Duration, Instant};

use headwater_harness::accidents::Testbed;
use headwater_harness::{Disruption, FaultTestbed};
use headwater_protocol::CommitMode;

use super::Chaos;
use super::catalog::Fault;
use super::liveness::POLL_INTERVAL;
use super::strace::{Injection, Tracer};

/// The system calls before which a node is killed, as `strace` selects them, and the most calls that may pass.
const CRASH_POINTS: [(&str, u32); 4] = [("/^rename", 2), ("fsync", 4), ("fdatasync", 2), ("/^unlink", 1)];
/// A checkpoint is written and flushed, renamed, and then replaces older files.
const CHECKPOINT_CRASH_POINTS: [(&str, u32); 3] = [("/^rename", 0), ("fsync", 1), ("/^unlink", 3)];
/// Every RO in an election persists a promise, by flushing and renaming a file.
const PROMOTION_CRASH_POINTS: [(&str, u32); 2] = [("/^rename", 2), ("fsync", 4)];
/// How long a node has to reach the crash point. After that, it is killed wherever it is.
const TIME_LIMIT: Duration = Duration::from_secs(5);

impl Chaos {
    pub(super) async fn kill_in_startup(&mut self, fault: Fault) -> Result<(), String> {
        let node = self.rng.usize(..self.cluster.nodes.len());
        self.log(format!("kill and restart {}", self.name(node)));
        self.cluster.kill(node);
        self.cluster.spawn(node);
        self.cluster.pause(node);
        let tracer = self.set_crash_point(node, None, &CRASH_POINTS)?;
        self.cluster.resume(node);
        self.crash_and_restart(node, tracer, TIME_LIMIT).await;
        self.expect_progress(fault, Duration::ZERO).await
    }

    pub(super) async fn kill_in_checkpoint(&mut self, fault: Fault) -> Result<(), String> {
        let node = self.rng.usize(..self.cluster.nodes.len());
        self.log(format!("wait for a checkpoint of {}", self.name(node)));
        let tracer = self.set_crash_point(node, Some("checkpoint"), &CHECKPOINT_CRASH_POINTS)?;
        self.crash_and_restart(node, tracer, TIME_LIMIT + self.time_to_write_a_checkpoint()).await;
        self.expect_progress(fault, Duration::ZERO).await
    }

    pub(super) async fn kill_in_promotion(
        &mut self,
        fault: Fault,
        rw: usize,
        ro: usize,
    ) -> Result<(), String> {
        self.log(format!("kill {}", self.name(rw)));
        // With the RW paused, the RO's next file operations belong to the election.
        self.cluster.pause(rw);
        let tracer = self.set_crash_point(ro, None, &PROMOTION_CRASH_POINTS)?;
        self.cluster.kill(rw);
        self.crash_and_restart(ro, tracer, TIME_LIMIT).await;
        if matches!(self.commit, CommitMode::Received(1) | CommitMode::Applied(1)) {
            // The RO may have had the only other copy of a write in its memory (F11).
            self.log(format!("restart {}", self.name(rw)));
            self.cluster.spawn(rw);
        }
        self.expect_progress(fault, Duration::ZERO).await
    }

    /// The node is an RO, or the previous RW, which must drop the end of its epoch.
    pub(super) async fn kill_in_attach(&mut self, fault: Fault, rw: usize, ro: usize) -> Result<(), String> {
        let node = if self.can_replace_rw() && self.rng.u32(..4) > 0 { rw } else { ro };
        Disruption::Kill(&[node]).inject(self);
        self.expect_progress(fault, Duration::ZERO).await?;
        self.log(format!("{} restarts, cut off from the others", self.name(node)));
        self.cluster.spawn_cut_off(node);
        self.cluster.nodes[node].serves().await?;
        let tracer = self.set_crash_point(node, None, &CRASH_POINTS)?;
        self.log(format!("{} is reconnected", self.name(node)));
        self.cluster.reconnect();
        self.crash_and_restart(node, tracer, TIME_LIMIT).await;
        self.expect_progress(fault, Duration::ZERO).await
    }

    fn set_crash_point(
        &mut self,
        node: usize,
        thread: Option<&str>,
        points: &[(&str, u32)],
    ) -> Result<Tracer, String> {
        let (calls, passing_max) = points[self.rng.usize(..points.len())];
        let number = self.rng.u32(..=passing_max) + 1;
        self.cluster.trace(node, thread, calls, Injection::KillAt(number))
    }

    async fn crash_and_restart(&mut self, node: usize, tracer: Tracer, limit: Duration) {
        let began = Instant::now();
        while self.cluster.pid(node).is_some() && began.elapsed() < limit {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let was_killed = self.cluster.kill_traced(node).await;
        match tracer.finish().filter(|_| was_killed) {
            Some(call) => {
                self.report.file_operation_kills += 1;
                self.log(format!("{} is killed before {call}", self.name(node)));
            }
            None => self.log(format!("kill {}, which did not reach its crash point", self.name(node))),
        }
        self.rest(0..300).await;
        self.log(format!("restart {}", self.name(node)));
        self.cluster.spawn(node);
    }
}

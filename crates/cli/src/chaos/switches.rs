//! Faults in which ROs switch transports under load.
//!
//! They switch from tcp to shm, which needs no RDMA device. A switch to verbs uses the same mechanism.

use std::time::{Duration, Instant};

use headwater_harness::accidents::{Recovery, Testbed};
use headwater_harness::{
    Disruption, FaultTestbed, HiddenSocket, TransportSwitches, heal, heal_until_stable, health,
};
use headwater_protocol::status::{NodeStatus, Role};
use tokio::time::{sleep, timeout};

use super::catalog::Fault;
use super::{Chaos, PATIENCE};

/// On a busy machine, a new epoch or a failed tcp link can bring an RO to shm without a switch.
const ATTEMPTS_MAX: usize = 3;
/// The latest start of an interruption, in ms. It is twice the time after which an RO first tries to switch.
const INTERRUPTION_MS_MAX: u64 = 2000;

impl Chaos {
    /// Fails unless an RO replaces a working tcp link with a shm link.
    pub(super) async fn transport_switch(&mut self, fault: Fault) -> Result<(), String> {
        for _ in 0..ATTEMPTS_MAX {
            let before = self.transport_switches();
            let (_, ros) = self.attach_over_tcp().await?;
            self.until_on_shm(fault, &ros).await?;
            if self.transport_switches() > before {
                return Ok(());
            }
        }
        Err(format!("{fault}: no RO switched from a working tcp link to shm in {ATTEMPTS_MAX} attempts"))
    }

    /// Injects another fault just as an RO begins to switch, or at a random time before that.
    pub(super) async fn interrupted_transport_switch(&mut self, fault: Fault) -> Result<(), String> {
        let (rw, ros) = self.attach_over_tcp().await?;
        let ro = ros[0];
        let begun = || TransportSwitches::of(&self.cluster.nodes[ro]).begun;
        let before = begun();
        let switch_begins = async {
            while begun() == before {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let delay = Duration::from_millis(self.rng.u64(..INTERRUPTION_MS_MAX));
        if timeout(delay, switch_begins).await.is_ok() {
            self.log(format!("{} has closed its tcp link", self.name(ro)));
        }
        let can_promote = self.obstacle(Fault::ForcedPromotion).is_none();
        match self.rng.u32(..6 + u32::from(can_promote)) {
            0 => self.restart(&[rw]).await,
            1 => self.restart(&[ro]).await,
            2 => self.pause_and_resume(rw).await,
            3 => self.pause_and_resume(ro).await,
            4 => self.cut(rw, Some(ro)).await,
            5 => self.switch_over(ro).await,
            _ => self.forced_promotion(rw).await,
        }
        heal(self, Recovery::PATIENT).await?;
        self.until_on_shm(fault, &ros).await
    }

    /// Restarts the ROs that use shm with `auto`, and hides the RW's socket until they have attached. Returns the RW, and
    /// those ROs in a random order.
    async fn attach_over_tcp(&mut self) -> Result<(usize, Vec<usize>), String> {
        let rw = heal_until_stable(self, Recovery::Unattended).await?;
        let mut ros = self.cluster.others(rw, &mut self.rng);
        ros.retain(|ro| self.cluster.prefers_shm(*ro));
        let hidden = HiddenSocket::of(&self.cluster.nodes[rw])
            .map_err(|error| format!("cannot hide the socket of {}: {error}", self.name(rw)))?;
        Disruption::Kill(&ros).inject(self);
        self.log(format!("restart {} with transport auto, while shm is unavailable", self.names(&ros)));
        ros.iter().for_each(|ro| self.cluster.spawn_with(*ro, "auto"));
        let rw = heal(self, Recovery::PATIENT).await?;
        drop(hidden);
        self.log("shm is available again".into());
        Ok((rw, ros))
    }

    /// Waits until each of these nodes is attached over shm, or has become the RW.
    async fn until_on_shm(&mut self, fault: Fault, nodes: &[usize]) -> Result<(), String> {
        let has_left_tcp = |status: NodeStatus| {
            status.role == Role::Rw || status.upstream.is_some_and(|rw| rw.connected && rw.transport == "shm")
        };
        let began = Instant::now();
        for &node in nodes {
            while !health::status(&self.cluster.nodes[node]).await.is_ok_and(has_left_tcp) {
                if began.elapsed() > PATIENCE {
                    let name = self.name(node);
                    return Err(format!("{fault}: {name} did not return to shm within {PATIENCE:?}"));
                }
                sleep(health::poll_interval(began.elapsed())).await;
            }
        }
        self.log(format!("{} left tcp", self.names(nodes)));
        Ok(())
    }

    /// The switches of all nodes so far.
    pub(super) fn transport_switches(&self) -> u64 {
        self.cluster.nodes.iter().map(|node| TransportSwitches::of(node).completed).sum()
    }
}

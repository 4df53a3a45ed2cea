//! Shrinks a cluster whose commit mode follows its voters, and lets it grow again (F28).
//!
//! A node may crash at any moment of each change. Nothing is forced, so no write may be lost.

use std::time::Instant;

use headwater_client::{CommitChoice, Promotion};
use headwater_harness::accidents::{Disk, Recovery, Testbed};
use headwater_harness::load::Load;
use headwater_harness::{FaultTestbed, heal};
use tracing::info;

use super::{Cluster, LEASE, NODES, PATIENCE};
use crate::simulate::features::AUTO_MODE;

impl Cluster {
    pub(super) async fn resize(&mut self, load: &Load) -> Result<(), String> {
        self.count("resize");
        self.return_to_auto().await?;
        let mut leaving = Vec::from_iter(0..NODES);
        self.chance.shuffle(&mut leaving);
        // The survivor is an RO in two of three cases, so that a failover comes in between.
        let survivor = leaving.pop().expect("there are nodes");
        let rw = self.until_auto_mode().await?;
        // Two voters do not elect, so the RW leaves while there are three.
        leaving.sort_by_key(|node| *node != rw);
        for (at, &node) in leaving.iter().enumerate() {
            let remaining = Vec::from_iter(leaving[at + 1..].iter().copied().chain([survivor]));
            self.remove(node, &remaining).await?;
            load.writes(10).await;
        }

        for &node in &leaving {
            self.set_disk(node, Disk::Empty).map_err(|error| format!("cannot empty a disk: {error}"))?;
            self.spawn(node);
            self.rest_during_change().await;
        }
        let victim = self.chance.usize(..NODES);
        info!(victim, "killing a node while the cluster grows");
        self.count("crash-while-growing");
        self.kill(victim);
        if victim == survivor {
            // It succeeds only if it loses nothing.
            self.promote(false);
            self.end_promotions().await;
        }
        self.until_auto_mode().await?;
        load.writes(10).await;
        Ok(())
    }

    /// Heals the cluster, and waits until its mode suits three voters. Returns the RW.
    pub(super) async fn until_auto_mode(&mut self) -> Result<usize, String> {
        let began = Instant::now();
        loop {
            let rw = heal(self, Recovery::Unattended).await?;
            let mode = self.status(rw).await.and_then(|status| status.commit);
            if mode == Some(AUTO_MODE) {
                // The change may have come after the check of the cluster's health.
                return heal(self, Recovery::Unattended).await;
            }
            if began.elapsed() > PATIENCE {
                return Err(format!("the commit mode of three voters stays {mode:?}"));
            }
            self.rest(10..50).await;
        }
    }

    /// An accident may have pinned a mode.
    async fn return_to_auto(&mut self) -> Result<(), String> {
        let began = Instant::now();
        loop {
            heal(self, Recovery::Unattended).await?;
            match self.client().choose_cluster_commit_mode(CommitChoice::Auto, false).await {
                Ok(_) => return Ok(()),
                Err(error) if began.elapsed() > PATIENCE => {
                    return Err(format!("cannot return to auto: {error}"));
                }
                // The RW refuses until it has etcd's key again, and has noticed that its disk has room.
                Err(_) => _ = self.rest(100..500).await,
            }
        }
    }

    /// Stops `node` for good, and repeats `forget` until the RW among the `remaining` nodes has removed it.
    async fn remove(&mut self, node: usize, remaining: &[usize]) -> Result<(), String> {
        info!(node, "removing a voter");
        self.kill(node);
        let name = self.name(node);
        let began = Instant::now();
        let mut may_crash = self.chance.bool();
        while began.elapsed() < PATIENCE {
            remaining.iter().try_for_each(|node| self.supervise(*node))?;
            let Some(rw) = self.rw().await else {
                // The last voter is an RO if the previous removal has ended with an election.
                if remaining.len() == 1 {
                    let promoted = self.client().promote(&Promotion::default()).await;
                    info!(?promoted, "promotion finished");
                }
                self.rest(50..200).await;
                continue;
            };
            let members = self.status(rw).await.map(|status| status.members.nodes);
            if members.is_some_and(|members| members.len() == remaining.len()) {
                return Ok(());
            }
            let client = self.client();
            let name = name.clone();
            let command = tokio::spawn(async move { client.forget(&name).await });
            if std::mem::take(&mut may_crash) {
                self.rest_during_change().await;
                let victim = remaining[self.chance.usize(..remaining.len())];
                info!(victim, "killing a node while the cluster shrinks");
                self.count("crash-while-shrinking");
                self.kill(victim);
                self.spawn(victim);
            }
            info!(result = ?command.await, "forget finished");
            self.rest(10..50).await;
        }
        Err(format!("node {node} was not removed within {PATIENCE:?}"))
    }

    /// A change takes about 1.25 leases, and most of its steps come first or last.
    async fn rest_during_change(&mut self) {
        let ms_max = if self.chance.bool() { 20 } else { 3 * LEASE.as_millis() as u64 };
        self.rest(0..ms_max).await;
    }
}

//! Chooses and injects the shared operator accidents.

use headwater_harness::accidents::{Accident, Recovery};
use headwater_harness::cluster::eventually;
use headwater_harness::heal_until_stable;
use headwater_harness::load::Load;
use headwater_protocol::CommitMode;
use tracing::info;

use super::Cluster;
use crate::simulate::features::Feature;

impl Cluster {
    /// Injects an accident. Consecutive seeds start with consecutive kinds, so a short campaign covers them all.
    pub(super) async fn inject_accident(&mut self, load: &Load, is_first: bool) -> Result<(), String> {
        self.end_promotions().await;
        let kind = if is_first { self.outcome.seed as usize } else { self.chance.usize(..) };
        let mut kinds = Accident::ALL.iter().cycle().skip(kind % Accident::ALL.len());
        let &(accident, name) =
            kinds.find(|(accident, _)| self.survives(*accident)).expect("the cycle is endless");
        if accident == Accident::CommitModeChange {
            // An RW refuses the command while it serves without the leader key.
            tokio::time::sleep_until(self.key_restored_at.into()).await;
        }
        let rw = heal_until_stable(self, Recovery::PATIENT).await?;
        if accident == Accident::CommitModeChange {
            // It also refuses until it has noticed that its disk has room again.
            let has_room = async || (!self.nodes[rw].status().await.disk_full).then_some(());
            eventually("the RW's disk has room", has_room).await;
        }
        info!(name, rw, "injecting an accident");
        self.count(name);
        accident.inject(self, load, rw).await.map_err(|why| format!("{name}: {why}"))
    }

    /// With `local`, an accident suspends the load before it replaces the RW's disk. It cannot suspend other clients, or
    /// the truncates of retention.
    fn survives(&self, accident: Accident) -> bool {
        let may_replace_rw_disk =
            matches!(accident, Accident::RolledBackRw | Accident::WipedRw | Accident::WipedFirstNode);
        let has_other_writers = self.has(Feature::Retention) || self.has(Feature::IdleShards);
        !(may_replace_rw_disk && has_other_writers && self.features.commit == CommitMode::Local)
    }
}

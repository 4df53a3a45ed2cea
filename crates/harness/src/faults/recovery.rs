//! Ends all faults, and waits until the cluster is healthy.

use std::time::{Duration, Instant};

use headwater_protocol::status::{NodeStatus, Role};
use tokio::time::sleep;

use super::FaultTestbed;
use crate::accidents::Recovery;
use crate::health::{self, Unhealthy};
use crate::wait::PATIENCE;

/// Twice the interval at which a restarted RW checks whether it can take its role back.
const SWITCH_BACK_MAX: Duration = Duration::from_secs(1);

/// Ends every fault, and waits until the cluster is [healthy](health::check). Returns the RW.
///
/// With elections, the cluster must recover without an operator, whatever `recovery` allows.
pub async fn heal(bed: &mut impl FaultTestbed, recovery: Recovery) -> Result<usize, String> {
    bed.repair();
    let recovery = if bed.has_elections() { Recovery::Unattended } else { recovery };
    let began = Instant::now();
    let mut promoted_at = began;
    let mut last_problem = None;
    loop {
        // A node may still exit now, because of an earlier disk fault.
        (0..bed.nodes().len()).try_for_each(|node| bed.supervise(node))?;
        match health::check(bed.nodes()).await {
            Ok(rw) => {
                bed.record_recovery(rw, began, last_problem).await;
                return Ok(rw);
            }
            Err(why) if began.elapsed() > PATIENCE => {
                return Err(format!("the cluster did not recover within {PATIENCE:?}: {why}"));
            }
            Err(Unhealthy::NoRw(why)) if recovery.is_due(promoted_at.elapsed()) => {
                bed.log(format!("{why}, so the operator promotes a node"));
                bed.promote_as_operator().await;
                promoted_at = Instant::now();
            }
            Err(why) => {
                last_problem = Some(why);
                sleep(health::poll_interval(began.elapsed())).await;
            }
        }
    }
}

/// Like [`heal`], but returns only once the RW will keep its role.
///
/// Without elections, a restarted RW can promote another node, and then take its role back from the healthy cluster (F17). An
/// accident needs the RW to stay, and the final checks use single connections, which that switchover would close.
pub async fn heal_until_stable(bed: &mut impl FaultTestbed, recovery: Recovery) -> Result<usize, String> {
    let rw = heal(bed, recovery).await?;
    let was_not_promoted = |status: NodeStatus| status.role == Role::Rw && !status.epoch.begins_term();
    if bed.has_elections() || health::status(&bed.nodes()[rw]).await.is_ok_and(was_not_promoted) {
        return Ok(rw);
    }
    sleep(SWITCH_BACK_MAX).await;
    heal(bed, recovery).await
}

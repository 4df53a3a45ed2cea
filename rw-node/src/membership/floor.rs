//! Records a `local` RW's [floor](headwater_failover::floor) in etcd (F22).

use std::sync::Arc;

use headwater_failover::floor::{INTERVAL, must_raise};
use headwater_protocol::Lsn;
use headwater_protocol::status::{ElectionFloor, LogPosition};
use headwater_wal::Wal;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::LeaderKey;
use crate::service::Rw;

/// Runs until it is aborted.
pub(crate) async fn maintain(key: Arc<dyn LeaderKey>, rw: Arc<Rw>) {
    let mut recorded = None;
    let mut is_first = true;
    loop {
        let due = rw.committer.visible().get();
        // The first floor does not wait. It also proves that this RW has no successor, which it needs after a crash (F28).
        if !std::mem::take(&mut is_first) {
            sleep(INTERVAL).await;
        }
        if must_raise(recorded, due, &rw.replicas.log_bounds())
            && key.set_floor(floor_at(&rw.wal, due, false)).await
        {
            recorded = Some(due);
        }
    }
}

/// Records the epoch's start, which must precede its first write if the previous mode waited for ROs. Members that miss
/// the change to `local` would otherwise take their quorum for proof that they have every write.
///
/// Returns whether the epoch may serve.
pub(crate) async fn record_start(key: &dyn LeaderKey, wal: &Wal) -> bool {
    let is_recorded = record(key, floor_at(wal, wal.recovered(), false)).await;
    if !is_recorded {
        warn!("cannot record the change to the commit mode local in etcd; stepping down");
    }
    is_recorded
}

/// Records the `end` of the acknowledged writes. `is_final` is false if this node continues as the RW.
pub(crate) async fn record_end(key: &dyn LeaderKey, wal: &Wal, end: Lsn, is_final: bool) {
    if !record(key, floor_at(wal, end, is_final)).await {
        warn!(%end, "cannot record the last write in etcd; the next RW may lack it");
    }
}

async fn record(key: &dyn LeaderKey, floor: ElectionFloor) -> bool {
    timeout(key.ttl() / 2, key.set_floor(floor)).await == Ok(true)
}

fn floor_at(wal: &Wal, lsn: Lsn, is_final: bool) -> ElectionFloor {
    ElectionFloor::new(LogPosition::new(wal.epoch(), wal.dir().node(), lsn), is_final)
}

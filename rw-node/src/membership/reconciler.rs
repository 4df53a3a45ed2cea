//! The membership reconciler: distributes the member list, redirects ROs and fences stale RWs.
//!
//! ROs need the current list because a promotion derives its quorum from it (E4).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::{ClientError, Connection};
use headwater_node::Stop;
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::replication::Member;
use headwater_protocol::status::{NodeStatus, Role};
use tokio::time::{Interval, MissedTickBehavior};
use tracing::{debug, info, warn};
use uuid::Uuid;

use crate::service::Rw;

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_rw_node::herald";

/// How often members that are not attached are looked for.
const EVERY: Duration = Duration::from_secs(1);
/// How long one may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Goes on until the reign ends.
pub(crate) async fn run(rw: Arc<Rw>, stop: Stop) {
    tokio::select! {
        () = distribute_member_list(&rw) => {}
        () = reconcile_detached_members(&rw) => {}
        () = stop.stopped() => {}
    }
}

/// Whoever follows gets each new list of the members at once: an RO that joins counts for commits only when others know of it.
async fn distribute_member_list(rw: &Arc<Rw>) {
    let mut every = every_so_often();
    loop {
        tokio::select! {
            _ = every.tick() => {}
            () = rw.attacher.members.news() => {}
        }
        let (list, untold) = (rw.attacher.members.list(), rw.attacher.members.untold());
        let order = Order::Members(list.clone());
        let tell = async |member: &Member| {
            let connection = Connection::open_as(&rw.identity, &member.address, ANSWER_MAX).await?;
            connection.order(&order, ANSWER_MAX).await
        };
        join_all(untold.iter().map(async |member| match tell(member).await {
            Ok(_) => learnt(rw.clone(), member.node, list.revision).await,
            Err(error) => debug!(
                target: LOG_TARGET, member = member.name, %error,
                "a member cannot be told who else is there"
            ),
        }))
        .await;
        // Who may count may not have been written down when that was found out.
        learnt(rw.clone(), rw.attacher.welcome.node, 0).await;
    }
}

async fn learnt(rw: Arc<Rw>, node: Uuid, revision: u64) {
    let note = move || {
        if rw.attacher.members.learnt(node, revision) {
            rw.commit.moved();
        }
    };
    // It may write to the disk.
    if let Err(error) = tokio::task::spawn_blocking(note).await {
        warn!(target: LOG_TARGET, %error, "who has heard of the members is not noted; it is told again");
    }
}

/// Members that are not attached may follow another RW, or be one.
async fn reconcile_detached_members(rw: &Arc<Rw>) {
    let mut every = every_so_often();
    let welcome = &rw.attacher.welcome;
    loop {
        every.tick().await;
        let list = rw.attacher.members.list();
        for member in list.others(welcome.node, &welcome.address) {
            if rw.commit.replicas.has(member.node) {
                continue;
            }
            if let Err(error) = visit(rw, member).await {
                debug!(
                    target: LOG_TARGET, member = member.name, %error,
                    "a member cannot be told who the RW is"
                );
            }
        }
        for member in rw.attacher.members.replaced() {
            if let Err(error) = rw.remove_member(&member, Instant::now() + ANSWER_MAX).await {
                debug!(
                    target: LOG_TARGET, member = member.name, %error,
                    "a member whose place another has taken is kept for now"
                );
            }
        }
    }
}

fn every_so_often() -> Interval {
    let mut every = tokio::time::interval(EVERY);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    every
}

async fn visit(rw: &Rw, member: &Member) -> Result<(), ClientError> {
    let connection = Connection::open_as(&rw.identity, &member.address, ANSWER_MAX).await?;
    let status = connection.status(ANSWER_MAX).await?;
    let epoch = rw.wal.epoch();
    let ours = status.cluster_id.is_none_or(|id| id == rw.wal.cluster_id());
    // Its address may be another cluster's by now, or one by which this node is reached itself.
    if !ours || status.node == rw.attacher.welcome.node {
        return Ok(());
    }
    if status.epoch > epoch
        || (status.role == Role::Rw && status.epoch == epoch && yields(rw, member, &status))
    {
        warn!(
            target: LOG_TARGET, member = member.name, theirs = %status.epoch, ours = %epoch,
            "the cluster has another RW: this node stands down"
        );
        // On disk, so that this node does not begin another epoch where it cannot reach that RW when it looks again.
        rw.succeeded(Pledge { epoch: status.epoch, by: member.node }).await;
        return Ok(());
    }
    if status.epoch == epoch {
        return Ok(());
    }
    let order = match status.role {
        Role::Rw => {
            info!(
                target: LOG_TARGET, member = member.name, epoch = %status.epoch,
                "an RW of an earlier epoch is told to stand down"
            );
            Order::StandDown(Pledge { epoch, by: rw.wal.dir().node() })
        }
        Role::Ro => {
            if status.pledged < epoch {
                // It would stay with the RW before as long as it has it.
                let pledge = Order::Pledge(Pledge { epoch, by: rw.attacher.welcome.node });
                connection.order(&pledge, ANSWER_MAX).await?;
            }
            Order::Follow { rw: rw.attacher.welcome.address.clone() }
        }
    };
    connection.order(&order, ANSWER_MAX).await.map(drop)
}

/// Two may have begun the same epoch: one that was started again just before another was promoted. The one that fewer ROs follow is not the
/// one that the cluster goes on with; a promotion has left it fewer than its commit mode asks for.
fn yields(rw: &Rw, member: &Member, status: &NodeStatus) -> bool {
    let theirs = (status.replicas.iter().filter(|ro| ro.uncounted.is_empty()).count(), member.node);
    let ours = (rw.commit.replicas.attached() as usize, rw.attacher.welcome.node);
    ours < theirs
}

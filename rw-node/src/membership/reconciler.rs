//! The membership reconciler: distributes the member list, redirects ROs and fences stale RWs.
//!
//! ROs need the current list because a promotion derives its quorum from it (E4).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::{ClientError, Connection};
use headwater_failover::NodeView;
use headwater_failover::serving::{Reconcile, reconcile};
use headwater_node::Stop;
use headwater_protocol::formats::WithFormats;
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::replication::Member;
use headwater_protocol::request::Request;
use tokio::time::{Interval, MissedTickBehavior};
use tracing::{debug, error, info, warn};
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
        let WithFormats { value: list, formats, .. } = rw.attacher.members.list_with_formats();
        let (revision, untold) = (list.revision, rw.attacher.members.untold());
        let order = WithFormats::new(Order::Members(list), formats);
        let tell = async |member: &Member| {
            let connection = Connection::open_as(&rw.identity, &member.address, ANSWER_MAX).await?;
            let json = serde_json::to_vec(&order).unwrap_or_default();
            connection.call(Request::Order(json.into()), ANSWER_MAX).await
        };
        join_all(untold.iter().map(async |member| match tell(member).await {
            Ok(_) => learnt(rw.clone(), member.node, revision).await,
            Err(error) => debug!(
                target: LOG_TARGET, member = member.name, %error,
                "cannot send the member list"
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
        warn!(target: LOG_TARGET, %error, "cannot record a member list acknowledgement; retrying");
    }
}

/// Members that are not attached may follow another RW, or be one.
async fn reconcile_detached_members(rw: &Arc<Rw>) {
    let mut every = every_so_often();
    let welcome = &rw.attacher.welcome;
    loop {
        every.tick().await;
        let list = rw.attacher.members.list();
        let mut visits = Vec::new();
        for member in list.others(welcome.node, &welcome.address) {
            if !rw.commit.replicas.has(member.node) {
                visits.push(visit(rw, member));
            }
        }
        for error in join_all(visits).await.into_iter().filter_map(Result::err) {
            debug!(target: LOG_TARGET, %error, "cannot reconcile a detached member");
        }
        for member in rw.attacher.members.replaced() {
            if let Err(error) = rw.remove_member(&member, Instant::now() + ANSWER_MAX).await {
                debug!(
                    target: LOG_TARGET, member = member.name, %error,
                    "cannot remove a replaced member yet"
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

/// F9.
async fn visit(rw: &Rw, member: &Member) -> Result<(), ClientError> {
    let connection = Connection::open_as(&rw.identity, &member.address, ANSWER_MAX).await?;
    let peer = NodeView::of(&member.address, &connection.report(ANSWER_MAX).await?);
    let own = NodeView::of(&rw.attacher.welcome.address, &rw.report());
    let pledge = Pledge { epoch: own.epoch, by: Uuid::new_v4() };
    match reconcile(&own, &peer, rw.attacher.refused_history.load(Ordering::Relaxed)) {
        Reconcile::Superseded(epoch) => {
            warn!(target: LOG_TARGET, member = peer.name, theirs = %epoch, ours = %own.epoch, "superseded; stepping down");
            rw.superseded(epoch).await;
        }
        Reconcile::RolledBack => {
            error!(target: LOG_TARGET, reported_by = peer.name, "data directory was rolled back; stepping down. Run `headwater promote`");
            rw.retire_id().await;
        }
        Reconcile::LostTie => {
            warn!(target: LOG_TARGET, member = peer.name, "another RW has this epoch; stepping down");
            rw.retire_id().await;
        }
        Reconcile::Fence => {
            info!(target: LOG_TARGET, member = peer.name, epoch = %peer.epoch, "fencing a stale RW");
            // A member list proves that its epoch has started. Version 0.1.0 takes only a request to step down.
            let order =
                if peer.log.is_some() { Order::Members(own.members) } else { Order::StandDown(pledge) };
            connection.order(&order, ANSWER_MAX).await?;
        }
        Reconcile::Redirect => {
            if peer.promised < own.epoch {
                // Otherwise it would stay attached to a stale RW.
                connection.order(&Order::Pledge(pledge), ANSWER_MAX).await?;
            }
            connection.order(&Order::Follow { rw: own.advertised }, ANSWER_MAX).await?;
        }
        _ => {}
    }
    Ok(())
}

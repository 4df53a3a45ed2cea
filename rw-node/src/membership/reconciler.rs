//! The membership reconciler: distributes the member list, redirects ROs, fences stale RWs and adapts the commit mode.
//!
//! ROs need the current list because a promotion derives its quorum from it (E4).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::{ClientError, Connection};
use headwater_failover::serving::{Reconcile, reconcile};
use headwater_failover::{NodeView, addresses_to_ask};
use headwater_node::Stop;
use headwater_protocol::order::{Order, Pledge};
use headwater_protocol::replication::Member;
use tokio::time::{Interval, MissedTickBehavior};
use tracing::{debug, error, info, warn};
use uuid::Uuid;

use super::auto_mode::follow_voters;
use crate::service::Rw;

/// The interval between probes of detached members, and between retries of sending the list.
const INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the role ends.
pub(crate) async fn run(rw: Arc<Rw>, stop: Stop) {
    tokio::select! {
        () = distribute_member_list(&rw) => {}
        () = reconcile_detached_members(&rw) => {}
        () = record_absences(&rw) => {}
        () = follow_voters(&rw) => {}
        () = stop.stopped() => {}
    }
}

/// Sends each new revision at once, because a new RO counts toward the commit quorum only when others know of it (F10).
async fn distribute_member_list(rw: &Arc<Rw>) {
    let mut every = ticker();
    loop {
        tokio::select! {
            _ = every.tick() => {}
            () = rw.attacher.members.needs_distribution() => {}
        }
        let list = rw.attacher.members.member_list();
        let (revision, outdated) = (list.members.revision, rw.attacher.members.outdated());
        let order = Order::Members(list);
        let send = async |member: &Member| {
            let connection = Connection::open_as(&rw.identity, &member.address, REQUEST_TIMEOUT).await?;
            connection.order(&order, REQUEST_TIMEOUT).await
        };
        join_all(outdated.iter().map(async |member| match send(member).await {
            Ok(_) => acknowledge(rw.clone(), member.node, revision).await,
            Err(error) => debug!(
                member = member.name, %error,
                "cannot send the member list"
            ),
        }))
        .await;
        // Acknowledges nothing new. It retries marking members as counting, in case that disk write has failed.
        acknowledge(rw.clone(), rw.attacher.welcome.node, 0).await;
    }
}

async fn acknowledge(rw: Arc<Rw>, node: Uuid, revision: u64) {
    let note = move || {
        if rw.attacher.members.acknowledge(node, revision) {
            rw.committer.advance_if_awaited();
        }
    };
    // It may write to the disk.
    if let Err(error) = tokio::task::spawn_blocking(note).await {
        warn!(%error, "cannot record a member list acknowledgement; retrying");
    }
}

/// F17. Records a member as absent once two checks in a row have found it detached, and its return at once.
async fn record_absences(rw: &Arc<Rw>) {
    let members = &rw.attacher.members;
    let mut every = ticker();
    let mut detached_before = Vec::new();
    loop {
        let long_detached = tokio::select! {
            _ = every.tick() => std::mem::replace(&mut detached_before, members.detached()),
            () = members.returned.notified() => Vec::new(),
        };
        let rw = rw.clone();
        let update = move || match rw.attacher.members.update_absence(&long_detached, || rw.wal.appended()) {
            Ok(true) => rw.committer.advance_if_awaited(),
            Ok(false) => {}
            Err(error) => {
                warn!(%error, "cannot record which members are absent; retrying")
            }
        };
        // It may write to the disk. It fails only if the process is ending.
        drop(tokio::task::spawn_blocking(update).await);
    }
}

/// Members that are not attached may follow another RW, or be one.
async fn reconcile_detached_members(rw: &Arc<Rw>) {
    let mut every = ticker();
    let welcome = &rw.attacher.welcome;
    loop {
        every.tick().await;
        let list = rw.attacher.members.list();
        let others = list.others(welcome.node, &welcome.address);
        let detached = others.filter(|member| !rw.replicas.has(member.node));
        let addresses = addresses_to_ask(detached, &rw.configured_addresses);
        let visits = Vec::from_iter(addresses.iter().map(|address| reconcile_member(rw, address)));
        for error in join_all(visits).await.into_iter().filter_map(Result::err) {
            debug!(%error, "cannot reconcile a detached member");
        }
        for member in rw.attacher.members.replaced() {
            if let Err(error) = rw.remove_member(&member, false, Instant::now() + REQUEST_TIMEOUT).await {
                debug!(
                    member = member.name, %error,
                    "cannot remove a replaced member yet"
                );
            }
        }
    }
}

fn ticker() -> Interval {
    let mut every = tokio::time::interval(INTERVAL);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    every
}

/// Compares a detached member's status with this node's, and acts on the result (F9).
async fn reconcile_member(rw: &Rw, address: &str) -> Result<(), ClientError> {
    let connection = Connection::open_as(&rw.identity, address, REQUEST_TIMEOUT).await?;
    let peer = NodeView::of(address, &connection.status(REQUEST_TIMEOUT).await?);
    let own = NodeView::of(&rw.attacher.welcome.address, &rw.report());
    // An empty node at a configured address may be meant for another cluster.
    if peer.cluster_id.is_none() && own.members.nodes.iter().all(|member| member.address != address) {
        return Ok(());
    }
    let pledge = Pledge { epoch: own.epoch, by: Uuid::new_v4() };
    match reconcile(&own, &peer, rw.attacher.refused_history.load(Ordering::Relaxed)) {
        Reconcile::Superseded(epoch) => {
            warn!(member = peer.name, theirs = %epoch, ours = %own.epoch, "superseded; stepping down");
            rw.superseded(epoch).await;
        }
        Reconcile::RolledBack => {
            error!(
                reported_by = peer.name,
                "data directory was rolled back; stepping down. Run `headwater promote`"
            );
            rw.retire_id().await;
        }
        Reconcile::LostTie => {
            warn!(member = peer.name, "another RW has this epoch; stepping down");
            rw.retire_id().await;
        }
        Reconcile::Fence => {
            info!(member = peer.name, epoch = %peer.epoch, "fencing a stale RW");
            // The newer member list proves to the peer that it is superseded.
            connection.order(&Order::Members(own.members.into()), REQUEST_TIMEOUT).await?;
        }
        Reconcile::Redirect => {
            if peer.promised < own.epoch {
                // The promise closes the peer's link to a stale RW, which a redirect alone does not.
                connection.order(&Order::Pledge(pledge), REQUEST_TIMEOUT).await?;
            }
            connection.order(&Order::Follow { rw: own.advertised }, REQUEST_TIMEOUT).await?;
        }
        _ => {}
    }
    Ok(())
}

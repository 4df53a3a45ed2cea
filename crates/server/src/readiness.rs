//! Tells the service manager when the start is complete, so that `systemctl restart` returns only once the next node can
//! be restarted.

mod decision;

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::{ClientError, ControlPlane};
use headwater_failover::{NodeView, addresses_to_ask};
use headwater_node::{Host, has_service_manager, notify_service_manager};
use headwater_wal::DataDir;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use self::decision::{Peer, Readiness, Step};
use crate::last_reason::LastReason;
use crate::peers::{Peers, STATUS_TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Call it before the first role starts. Does nothing without a service manager.
pub(crate) fn spawn(host: &Host, dir: Option<&DataDir>) {
    if !has_service_manager() {
        return;
    }
    // An error is ignored here, because recovery reports it.
    let has_log = dir.is_some_and(|dir| dir.has_log().unwrap_or(true));
    let wait = until_ready(Peers::of(host), host.address.clone(), host.configured_addresses.clone(), has_log);
    let stop = host.stop.clone();
    host.control().spawn(async move {
        tokio::select! {
            () = wait => notify("READY=1\nSTATUS=running\n".into()).await,
            () = stop.stopped() => {}
        }
    });
}

async fn until_ready(peers: Peers, own_address: String, configured: Vec<String>, has_log: bool) {
    // Recovery has no time limit. A node without a log may instead have no role because it waits to bootstrap.
    while has_log && peers.own().await.is_none() {
        sleep(POLL_INTERVAL).await;
    }
    let started = Instant::now();
    let mut readiness = Readiness::default();
    let mut last_reason = LastReason::default();
    loop {
        let own = peers.own().await;
        let addresses = other_addresses(own.as_ref(), &own_address, &configured);
        let others = join_all(addresses.iter().map(|address| probe(&peers, address))).await;
        match readiness.step(own.as_ref(), &others, started.elapsed()) {
            Step::Joined => return,
            Step::GiveUp(why) => {
                return warn!(%why, "reporting the start as complete, although the cluster is not");
            }
            Step::Wait(why) => {
                if last_reason.changes_to(&why) {
                    info!(%why, "the start is not complete yet");
                }
                // A unit with a finite `TimeoutStartSec=` must not kill a node that is only waiting.
                notify(format!("STATUS=waiting: {why}\nEXTEND_TIMEOUT_USEC=30000000\n")).await;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn other_addresses(own: Option<&NodeView>, own_address: &str, configured: &[String]) -> Vec<String> {
    let mut addresses = addresses_to_ask(own.iter().flat_map(|own| &own.members.nodes), configured);
    addresses.extend(configured.iter().cloned().chain(own.and_then(|own| own.upstream.clone())));
    addresses.retain(|address| address != own_address);
    addresses.sort();
    addresses.dedup();
    addresses
}

async fn probe(peers: &Peers, address: &str) -> Peer {
    match peers.view(address, STATUS_TIMEOUT).await {
        Ok(view) => Peer::Responds(Box::new(view)),
        Err(error @ ClientError::NotAdmitted { .. }) => Peer::Rejects(error.to_string()),
        Err(error) => match timeout(STATUS_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => Peer::Listens(error.to_string()),
            _ => Peer::Down,
        },
    }
}

/// A full queue must not block the control thread (C2).
async fn notify(message: String) {
    let _ = spawn_blocking(move || notify_service_manager(&message)).await;
}

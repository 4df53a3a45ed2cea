//! Asks the other nodes whether this one may start as the RW (F1 to F3).

mod listen;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_failover::startup::{
    Bootstrap, Objection, bootstrap, expected_voters, is_lone_copy, may_resume, needs_promotion, objection,
    silent_host,
};
use headwater_failover::{NodeView, addresses_to_ask, is_isolated};
use headwater_node::Host;
use headwater_protocol::EpochStart;
use headwater_protocol::replication::Member;
use headwater_protocol::status::FailoverStatus;
use headwater_resolver::resolve;
use headwater_wal::{DataDir, OpenError, Recovered, flushing_is_off};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

pub(crate) use self::listen::{call_previous_rw, has_decided, is_called_by_cluster};
use crate::RunError;
use crate::peers::{Peers, SLOW_STATUS_TIMEOUT};

/// The pause between two rounds of status requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long bootstrapping waits for `rw`. Not forever: the address may lead to this node, through a proxy.
const RW_TIMEOUT: Duration = Duration::from_secs(30);

/// F1. Whether a node with an empty data directory creates the cluster. False if the process stops first.
pub(crate) fn may_bootstrap(host: &Host, config: &headwater_ro_node::Config) -> bool {
    let peers = Peers::of(host).with_timeout(SLOW_STATUS_TIMEOUT);
    let decide = async {
        let (began, mut reported) = (Instant::now(), None);
        loop {
            // Filter out this node's own addresses in every round, because its name may not resolve at first.
            let required = others(host, config.peers()).await;
            let optional = others(host, config.rw()).await.pop();
            let mut responses = peers.views(optional.as_slice()).await;
            let mut awaited = Vec::new();
            for peer in join_all(required.iter().map(|address| ask_peer(host, &peers, address))).await {
                responses.extend(peer.responses);
                awaited.extend(peer.silent);
            }
            responses.retain(has_decided);
            if let Some(rw) = &optional
                && began.elapsed() < RW_TIMEOUT
                && may_be_up(rw).await
            {
                awaited.push(rw.clone());
            }
            match bootstrap(&host.common.cluster, &awaited, &responses) {
                Bootstrap::Create => {
                    if let Some(rw) = optional.filter(|rw| responses.iter().all(|peer| !peer.is_at(rw))) {
                        warn!(
                            rw,
                            "`rw` does not respond; bootstrapping a new cluster. Set `peers` to wait instead"
                        );
                    }
                    return true;
                }
                Bootstrap::WaitFor(peer) => {
                    if reported.replace(peer.to_owned()).as_deref() != Some(peer) {
                        warn!(
                            peer,
                            "waiting for a peer to respond before bootstrapping; `peers` must list the nodes by their advertised addresses, and the others must run ro-node"
                        );
                    }
                }
                _ => {
                    info!("the cluster already exists; joining it as an RO");
                    return false;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    until_stopped(host, decide).unwrap_or(false)
}

/// What one address in `peers` has yielded.
struct Asked {
    responses: Vec<NodeView>,
    /// The host that has yet to respond, if any.
    silent: Option<String>,
}

/// Asks every other host that `address` leads to, because one name can stand for all nodes.
async fn ask_peer(host: &Host, peers: &Peers, address: &str) -> Asked {
    let hosts = resolve(address).await.unwrap_or_default();
    let mut responses = Vec::new();
    let mut silent_hosts = Vec::new();
    let ask = async |at: SocketAddr| {
        let is_own = host.is_at(&at.to_string()).await;
        if is_own { None } else { Some((at, peers.view_via(address, at).await.filter(has_decided))) }
    };
    for (at, response) in join_all(hosts.iter().copied().map(ask)).await.into_iter().flatten() {
        match response {
            Some(node) => responses.push(node),
            None => silent_hosts.push(at),
        }
    }
    let silent = match silent_host(&hosts, |at| !silent_hosts.contains(&at)) {
        Some(at) if hosts.len() > 1 => Some(format!("{address} at {at}")),
        None if !hosts.is_empty() => None,
        _ => Some(address.to_owned()),
    };
    // A node's own name may also have addresses on which it does not listen.
    let is_one_node = responses.iter().any(|node| node.advertised == address);
    Asked { responses, silent: silent.filter(|_| !is_one_node) }
}

/// F28. How many voters the setting `peers` leads this node to expect, including itself.
pub(crate) fn count_expected_voters(host: &Host, config: &headwater_ro_node::Config) -> usize {
    host.control().block_on(async {
        let addresses = others(host, config.peers()).await;
        expected_voters(&addresses, &Peers::of(host).views(&addresses).await)
    })
}

/// F17. Ends the doubt of a copy of a cluster's only member, once all of its `peers` have responded that they are empty. Its
/// cluster cannot have grown to include them, so no other node has more of the log.
pub(crate) fn resolve_lone_copy(
    host: &Host,
    config: &headwater_ro_node::Config,
    dir: &DataDir,
) -> Result<(), RunError> {
    if !is_lone_copy(dir.node(), dir.doubt()?, &dir.members()?)
        || host.control().block_on(others(host, config.peers())).is_empty()
    {
        return Ok(());
    }
    if may_bootstrap(host, config) {
        info!("the peers are empty; continuing with the copied data directory");
        dir.clear_doubt().map_err(OpenError::from)?;
    }
    Ok(())
}

/// The addresses that do not lead to this node.
async fn others(host: &Host, addresses: impl IntoIterator<Item = &str>) -> Vec<String> {
    let other = async |address: &str| (!host.is_at(address).await).then(|| address.to_owned());
    join_all(addresses.into_iter().map(other)).await.into_iter().flatten().collect()
}

async fn may_be_up(address: &str) -> bool {
    !matches!(timeout(Duration::from_secs(1), TcpStream::connect(address)).await, Ok(Err(_)))
}

/// F2, F17. Whether this node resumes as the RW. Gives it a new id if its disk was rolled back or copied (F3).
pub(crate) fn resumes(
    host: &Host,
    dir: &DataDir,
    recovered: &Recovered,
    quiet_since: Instant,
) -> Result<bool, RunError> {
    let history = &recovered.identity.history;
    let mut own = NodeView::default();
    (own.id, own.cluster_id, own.epoch) = (dir.node(), Some(recovered.identity.cluster_id), history.epoch());
    (own.promised, own.members, own.fsync_off) = (dir.pledge()?.epoch, dir.members()?, flushing_is_off());
    own.advertised.clone_from(&host.address);
    own.commit = dir.quorum_commit()?;
    own.log = FailoverStatus::of_log(history, recovered.applied.lsn, recovered.end.lsn);
    own.log.doubt = dir.doubt()?;
    if !may_resume(&own) {
        return Ok(false);
    }
    if is_isolated(&own, &host.configured_addresses) {
        warn!(
            "this copy of the RW knows no member's address; starting as an RO. To join its cluster, set `peers`. To use it apart from that cluster, run `headwater promote --force`"
        );
        return Ok(false);
    }
    let lease_wait = history.current().map_or(Duration::ZERO, EpochStart::outlives_rw);
    let ask = async {
        // Wait out the previous epoch's leases (E3) before the survey, so that it sees a promotion made meanwhile.
        sleep(lease_wait.saturating_sub(quiet_since.elapsed())).await;
        // Port first, then the survey. A promotion collects promises first and then probes the port, so one
        // of the two sees the other.
        host.hold_port().await?;
        Ok::<_, RunError>(find_objection(host, &own, lease_wait).await)
    };
    let Some(found) = until_stopped(host, ask).transpose()? else { return Ok(false) };
    let Some((objection, NodeView { name: member, address, .. })) = found else {
        if needs_promotion(&own) {
            warn!(
                "the log or the member list may be incomplete; starting as an RO to compare with the members"
            );
            return Ok(false);
        }
        // With `local`, a doubt alone must not keep the RW from resuming after a power loss. A certain loss does.
        if dir.has_lost_records_after(recovered.end.lsn) && own.members.nodes.len() > 1 {
            error!(
                "the log has lost its last records, which an RO may have; starting as an RO. Run `headwater promote`"
            );
            return Ok(false);
        }
        return Ok(true);
    };
    match objection {
        Objection::DuplicateId => {
            error!(node = %own.id, member, address, "duplicate node id; starting as an RO with a new id")
        }
        Objection::RolledBack => {
            error!(
                reported_by = member,
                "data directory was rolled back; starting as an RO. Run `headwater promote`"
            )
        }
        _ => info!(member, epoch = %own.epoch, "superseded; starting as an RO"),
    }
    if objection.needs_new_id() {
        dir.renew_node_id()?;
    }
    Ok(false)
}

/// Polls silent members for up to `limit`. No longer: an RW whose ROs are all down must be able to start.
async fn find_objection(host: &Host, own: &NodeView, limit: Duration) -> Option<(Objection, NodeView)> {
    // Include this node's own entry: if the data directory is a copy, the original node may respond there.
    let mut addresses = addresses_to_ask(own.members.nodes.iter(), &host.configured_addresses);
    addresses.retain(|address| *address != host.address);
    let (peers, began) = (Peers::of(host), Instant::now());
    loop {
        let is_last = began.elapsed() >= limit;
        let responses = peers.views(&addresses).await;
        if let Some((objection, peer)) = objection(own, &responses) {
            return Some((objection, peer.clone()));
        }
        let mut others = own.members.others(own.id, &host.address);
        let has_responded = |member: &Member| {
            responses.iter().any(|peer| peer.id == member.node || peer.is_at(&member.address))
        };
        if is_last || others.all(has_responded) {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn until_stopped<T>(host: &Host, work: impl Future<Output = T>) -> Option<T> {
    host.control().block_on(async {
        tokio::select! {
            result = work => Some(result),
            () = host.stop.stopped() => None,
        }
    })
}

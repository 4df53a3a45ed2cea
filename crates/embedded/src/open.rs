//! Opens a replica: finds the RW, starts the follower, and waits until it is current.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use headwater_attach::Peer;
use headwater_client::{Client, ClientError, Identity, Options};
use headwater_protocol::replication::Hello;
use headwater_protocol::status::{NodeStatus, ReadLeaseState, Role};
use headwater_replica::{Backoff, SeedAddresses};
use tokio::time::sleep;
use tracing::warn;
use uuid::Uuid;

use crate::executor::Executor;
use crate::follower::Follower;
use crate::local::Session;
use crate::shared::Shared;
use crate::{OpenError, ReplicaOptions, discovery, fork};

/// Further copies do not count as progress.
const COPIES_MAX: u64 = 3;
const RW_POLL: Duration = Duration::from_millis(150);
const RW_POLL_MAX: Duration = Duration::from_secs(1);
const PROGRESS_POLL: Duration = Duration::from_millis(5);

pub(crate) async fn open(
    client: Option<Client>,
    options: Options,
    replica: ReplicaOptions,
    executor: Executor,
) -> Result<Session, OpenError> {
    let shared = Arc::new(Shared::new(replica, options.deadline)?);
    fork::detect_forks().map_err(OpenError::unavailable)?;
    let client = match client {
        Some(client) => client,
        None if shared.options.background && !options.nodes.is_empty() => Client::of(options.clone()),
        None => Client::connect(options.clone()).await?,
    };
    let follower = Arc::new(OnceLock::new());
    if shared.options.background {
        let slot = Arc::downgrade(&follower);
        tokio::spawn(start_later(client.clone(), shared.clone(), options.identity, executor, slot));
    } else {
        let found = find_rw(&client, options.deadline).await?;
        _ = follower.set(start(&client, &shared, options.identity, executor, found)?);
        until_current(&shared).await?;
    }
    Ok(Session { client, shared, _follower: follower })
}

/// Starts the follower once there is an RW, unless the replica is dropped first.
async fn start_later(
    client: Client,
    shared: Arc<Shared>,
    identity: Identity,
    executor: Executor,
    slot: Weak<OnceLock<Follower>>,
) {
    let mut backoff = Backoff::new(RW_POLL, RW_POLL_MAX);
    loop {
        let found = find_rw(&client, Duration::ZERO).await.map_err(OpenError::from);
        let Some(started) = slot.upgrade().map(|slot| {
            start(&client, &shared, identity.clone(), executor.clone(), found?)
                .map(|follower| _ = slot.set(follower))
        }) else {
            return;
        };
        let Err(failure) = started else { break };
        if shared.failure.lock().replace(failure.clone()).as_ref() != Some(&failure) {
            warn!(error = %failure, "embedded replica detached; reads go to a node");
        }
        sleep(Backoff::jittered(backoff.advance())).await;
    }
    // The follower reports its own failures.
    _ = until_current(&shared).await;
}

fn start(
    client: &Client,
    shared: &Arc<Shared>,
    identity: Identity,
    executor: Executor,
    (addresses, rw, report): Found,
) -> Result<Follower, OpenError> {
    *shared.failure.lock() = None;
    let ReplicaOptions { name, rdma, .. } = shared.options.clone();
    let rdma = if rdma == "auto" && identity.uses_tls() { "off".into() } else { rdma };
    // The cluster id is the one that the client has pinned.
    let hello = Hello::embedded(Uuid::new_v4(), name, report.cluster.clone(), report.cluster_id);
    let seeds = SeedAddresses::new(addresses, report.members.clone(), (hello.node, hello.address.clone()));
    let peer = Peer { rw, hello, at_least: report.epoch, rdma, identity };
    let discovered = discovery::start(client.clone(), shared.clone());
    Follower::start(shared.clone(), peer, seeds, discovered, executor).map_err(OpenError::unavailable)
}

/// The addresses of all nodes, and the RW's address and status.
type Found = (Vec<String>, String, NodeStatus);

async fn find_rw(client: &Client, deadline: Duration) -> Result<Found, ClientError> {
    let began = Instant::now();
    loop {
        let reports = client.status().await;
        // As in `Client::connect`, so that a wrong secret does not look like an outage.
        let errors: Option<Vec<_>> = reports.iter().map(|(_, report)| report.as_ref().err()).collect();
        if let Some(error) = errors.into_iter().flatten().find(|error| !error.is_transient()) {
            return Err(error.clone());
        }
        let addresses: Vec<String> = reports.iter().map(|(address, _)| address.clone()).collect();
        let reports = reports.into_iter().filter_map(|(address, report)| Some((address, report.ok()?)));
        // In reverse, so that the application's own address for the RW wins over the advertised one.
        match reports
            .rev()
            .filter(|(_, report)| report.role == Role::Rw)
            .max_by_key(|(_, report)| report.epoch)
        {
            Some((rw, report)) => return Ok((addresses, rw, report)),
            None if began.elapsed() >= deadline => {
                return Err(ClientError::NoRw { nodes: addresses.join(", ") });
            }
            None => sleep(RW_POLL).await,
        }
    }
}

/// Fails at a permanent error, or once the follower has made no progress for the client's deadline.
async fn until_current(shared: &Shared) -> Result<(), OpenError> {
    let (mut furthest, mut since) = ((0, 0), Instant::now());
    while let Some(problem) = shared.status().problem {
        // An RW that renews no lease may still ship records, but the replica never becomes current.
        let replayed = shared.state.load().as_ref().map_or(0, |state| match &*state.current() {
            Some(upstream) if upstream.lease_left_us() > 0 => {
                state.positions.received.load(Ordering::Relaxed)
            }
            _ => 0,
        });
        let progress = (shared.copied_bytes.load(Ordering::Relaxed), replayed);
        if progress > furthest && shared.copies.load(Ordering::Relaxed) <= COPIES_MAX {
            (furthest, since) = (progress, Instant::now());
        }
        let failure = shared.failure.lock().clone().unwrap_or(OpenError::Unavailable(problem));
        if !matches!(failure, OpenError::Unavailable(_))
            || since.elapsed() >= shared.deadline
            || shared.is_stopped()
        {
            return Err(failure);
        }
        sleep(PROGRESS_POLL).await;
    }
    if shared.status().read_lease == ReadLeaseState::Unsupported {
        warn!("the RW grants embedded replicas no read leases; see embedded_read_leases");
    }
    Ok(())
}

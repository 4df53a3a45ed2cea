//! Opens a replica: finds the RW, starts the follower, and waits until it is current.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_attach::Peer;
use headwater_client::{Client, ClientError, Options};
use headwater_protocol::replication::Hello;
use headwater_protocol::status::{NodeReport, ReadLeaseState, Role};
use headwater_replica::SeedAddresses;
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
        None => Client::connect(options.clone()).await?,
    };
    let (addresses, rw, report) = find_rw(&client, options.deadline).await?;
    let ReplicaOptions { name, rdma, .. } = shared.options.clone();
    let rdma = if rdma == "auto" && options.identity.uses_tls() { "off".into() } else { rdma };
    // The cluster id is the one that the client has pinned.
    let hello = Hello::embedded(Uuid::new_v4(), name, report.cluster.clone(), report.cluster_id);
    let seeds = SeedAddresses::new(addresses, report.members.clone(), (hello.node, hello.address.clone()));
    let peer = Peer { rw, hello, at_least: report.epoch, rdma, identity: options.identity };
    let discovered = discovery::start(client.clone(), shared.clone());
    let follower =
        Follower::start(shared.clone(), peer, seeds, discovered, executor).map_err(OpenError::unavailable)?;
    until_current(&shared).await?;
    if shared.status().read_lease == ReadLeaseState::Unsupported {
        warn!("the RW grants embedded replicas no read leases; see embedded_read_leases");
    }
    Ok(Session { client, shared, _follower: Arc::new(follower) })
}

/// The addresses of all nodes, and the RW's address and status.
async fn find_rw(
    client: &Client,
    deadline: Duration,
) -> Result<(Vec<String>, String, NodeReport), ClientError> {
    let began = Instant::now();
    loop {
        let reports = client.reports().await;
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
        if !matches!(failure, OpenError::Unavailable(_)) || since.elapsed() >= shared.deadline {
            return Err(failure);
        }
        sleep(PROGRESS_POLL).await;
    }
    Ok(())
}

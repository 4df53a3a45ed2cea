//! The read replica (RO): applies the log of the primary (RW) and serves reads, including linearizable ones.
//!
//! [`run`] runs the role until the node shuts down, is promoted or must resynchronize. `headwater-server`
//! decides what follows, `headwater-node` runs the client sessions, and `headwater-attach` opens the link.
//! `headwater-replica` applies the log, and decides when the state is current for a read.
//!
//! | Module | Job |
//! | --- | --- |
//! | `service` | Routes client requests and serves each read at its consistency level. |
//! | `replication` | Finds the RW, stores its log, rebuilds the state and executes control commands. |
//! | `state` | Holds the state shared by the follower thread and client sessions. |
//! | `storage` | Describes the log to the threads that write checkpoints and history files. |
//!
//! # Invariants
//!
//! - An RO with a data directory writes the received log to it, and restarts from it.
//!
//! # Threads
//!
//! | Thread | Job | Sleeps on |
//! | --- | --- | --- |
//! | `follow` | Attaches, verifies, applies and reports progress. | The log doorbell |
//! | `handshake`, on demand | Opens a link for the follower. | The network |
//! | `keep-alive`, on demand | Sends heartbeats while the follower persists an attach over tcp. | A timer |
//! | `wal-copy` | Flushes the received log. | Its queue |
//! | `transport-trial`, on demand | Proves a link over a better transport. | The network |
//!
//! The overview of `headwater-rw-node` lists the threads that both roles have.

mod config;
mod initial_state;
mod state;
mod replication;
mod storage;
mod service;
mod clock;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use headwater_archive::Archive;
use headwater_attach::{AttachError, Peer};
use headwater_node::config::Switch;
use headwater_node::{HealthProbe, Host, Server, ServerError};
use headwater_protocol::formats::Formats;
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::Hello;
use headwater_protocol::{Epoch, Lsn};
use headwater_replica::{Held, SeedAddresses};
use headwater_storage::Access;
use headwater_wal::{LogState, OpenError};
use thiserror::Error;
use uuid::Uuid;

pub use crate::config::Config;
pub use crate::initial_state::{DurableLog, InitialState};
use crate::replication::follower::{FinalLog, FollowError, Follower, FollowerTask};
use crate::replication::rebuild::ArchiveSource;
use crate::service::Ro;
use crate::state::State;

/// How the role ended.
pub enum Ended {
    /// The process is shutting down. Or else the host has a memory budget, and the role must start again from the
    /// data directory, because a checkpoint does not fit beside its state.
    Stopped,
    /// The node was promoted under this promise, and the previous epoch's leases have expired (E3). The previous RW
    /// assigned no LSN past the given one.
    Reign(LogState, Pledge, Lsn),
    /// The node's log is not a prefix of the RW's (E1), so it must resynchronize. The text says where they
    /// differ.
    Diverged(String),
}

/// Why the RO role failed.
#[derive(Debug, Error)]
pub enum RoError {
    /// The node cannot start serving.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// Attaching failed for a reason that retrying does not fix.
    #[error(transparent)]
    Attach(#[from] AttachError),
    /// The RO has no log and knows no other node.
    #[error(
        "configuration: rw: missing, and no other node is known; set --peers or --rw, e.g. --rw 127.0.0.1:7600"
    )]
    NobodyToFollow,
    /// The data directory cannot be read.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log cannot be applied or stored, or the follower thread panicked.
    #[error("{0}")]
    Log(String),
    /// The follower thread cannot be started.
    #[error("cannot start the follower: {0}")]
    Thread(std::io::Error),
}

/// Replicates from the RW and serves reads until the node shuts down, is promoted or must resynchronize.
pub fn run(
    host: &Host,
    server: Server,
    config: &Config,
    entry_bytes_max: usize,
    initial: InitialState,
) -> Result<Ended, RoError> {
    let node = initial.kept.as_ref().map_or_else(Uuid::new_v4, |durable| durable.dir.node());
    let state = open_state(host, config, &initial, node)?;
    let access = Access::new(host, initial.archive.clone());
    let mut storage_threads = storage::start(host, &state, initial.archive.clone())?;
    // `initial` keeps its own reference, so the data directory stays locked until everything else is dropped.
    let task = follower_task(host, config, &state, node, initial.kept.clone(), initial.archive, access);
    let held = Held { applied: initial.applied, pending: initial.tail };
    let stop = state.role_stop.clone();
    let follower = Follower::start(task, held, move || stop.stop()).map_err(RoError::Thread)?;
    let service = new_service(host, config, &state, node);
    // The fetcher runs on the sessions' runtime, so that a strong read needs no other thread.
    let fetcher = host.runtime.spawn(state.replica.clone().run_fetcher());
    let doubt = host.runtime.spawn(state.clone().resolve_doubt());

    let served = host.serve(server, service, entry_bytes_max, &state.role_stop);

    doubt.abort();
    storage_threads.stop_checkpoints();
    let stopped = follower.stop();
    storage_threads.stop();
    // The fetcher enforces the deadlines of waiting reads, so it must run until the follower has closed their queue.
    fetcher.abort();
    // Wait for a promise that is still being written after its request timed out. The next role reads that file.
    drop(host.control().block_on(state.control.changing.lock()));
    // The follower's error takes precedence, because it is what stopped the server.
    let final_log = match stopped {
        Ok(final_log) => final_log,
        Err(error) => return end_after_failure(error),
    };
    served?;
    promote_or_stop(host, &state, final_log)
}

/// Builds the role's state from `initial` and from the files in the data directory.
fn open_state(
    host: &Host,
    config: &Config,
    initial: &InitialState,
    node: Uuid,
) -> Result<Arc<State>, RoError> {
    let dir = initial.kept.as_ref().map(|durable| &durable.dir);
    let identity = initial.kept.as_ref().and_then(|durable| durable.identity.as_ref());
    let cluster_id = identity.map(|identity| identity.cluster_id);
    let pledge = dir.map(|dir| dir.pledge()).transpose()?.unwrap_or_default();
    let members = dir.map(|dir| dir.members()).transpose()?.unwrap_or_default();
    // Redirect writers to the last RW in this node's log, because the configured address may be outdated.
    let last = identity.and_then(|identity| identity.history.current()).map(|epoch| epoch.node);
    let known = members.nodes.iter().find(|member| Some(member.node) == last && member.node != node);
    let rw = known.map(|member| member.address.clone()).or_else(|| config.rw.clone()).unwrap_or_default();
    let stop = host.role_stop();
    let configured = config.rw().into_iter().chain(config.peers()).map(str::to_owned).collect();
    let seeds = SeedAddresses::new(configured, members, (node, host.address.clone()));
    // A node with a log starts anyway: it may be the only survivor, and can be promoted.
    if seeds.is_empty() && identity.is_none() && !config.awaits_redirect {
        return Err(RoError::NobodyToFollow);
    }
    let mut state = State::new(rw, host.timer, initial, cluster_id, seeds, pledge, stop);
    state.memory = host.memory().clone();
    state.is_voter &= config.is_voter();
    state.annotations = state.stored_members().annotations.into();
    state.commit_setting = config.commit_setting;
    // A log that has reached a later epoch is no longer in doubt.
    let doubt = dir.map(|dir| dir.doubt()).transpose()?.flatten();
    *state.doubt.get_mut() = doubt.filter(|doubt| *doubt >= state.control.epoch());
    state.absence = dir.map(|dir| dir.absence()).transpose()?.flatten();
    if let Some(identity) = identity {
        state.recent.attach(state.dir.as_deref(), identity, None, initial.applied);
    }
    state.link_info.lock().commit = dir.map(|dir| dir.quorum_commit()).transpose()?.flatten();
    Ok(Arc::new(state))
}

/// Collects what the follower thread needs to attach to the RW and to store its log.
fn follower_task(
    host: &Host,
    config: &Config,
    state: &Arc<State>,
    node: Uuid,
    durable: Option<DurableLog>,
    archive: Option<Archive>,
    access: Access,
) -> FollowerTask {
    let hello = Hello {
        node,
        name: host.common.name.clone(),
        address: host.address.clone(),
        cluster: host.common.cluster.clone(),
        cluster_id: None,
        keeps_log: state.is_voter,
        pledged: Epoch::NONE,
        formats: Formats::own(node),
    };
    let peer = Peer {
        rw: config.rw.clone().unwrap_or_default(),
        hello,
        at_least: Epoch::NONE,
        rdma: host.common.rdma.clone(),
        identity: host.identity.clone(),
    };
    FollowerTask {
        state: state.clone(),
        peer,
        transport: config.transport,
        rdma_tos: host.common.rdma_tos,
        busy_poll: host.common.busy_poll.unwrap_or_default(),
        read_lease: config.read_lease == Switch::On,
        durable,
        archive: archive.map(|archive| ArchiveSource { archive, runtime: host.runtime.handle().clone() }),
        access,
        runtime: host.control().handle().clone(),
    }
}

/// Builds the service that the client sessions call.
fn new_service(host: &Host, config: &Config, state: &Arc<State>, node: Uuid) -> Arc<Ro> {
    Arc::new(Ro {
        log: state.log.clone().into(),
        health: HealthProbe::of(host),
        endpoints: host.doors.clone(),
        read_lease: config.read_lease == Switch::On,
        layers: state.storage.sender(&state.role_stop),
        recovered: Instant::now(),
        state: state.clone(),
        node,
        name: host.common.name.clone(),
        address: host.address.clone(),
        cluster: host.common.cluster.clone(),
    })
}

/// How the role ends if its follower has failed. The node recovers from some failures in its next role.
fn end_after_failure(error: FollowError) -> Result<Ended, RoError> {
    match error {
        FollowError::Attach(error) if error.is_divergence() => Ok(Ended::Diverged(error.to_string())),
        FollowError::Reload => Ok(Ended::Stopped),
        FollowError::Rebuild(error) => Ok(Ended::Diverged(error.to_string())),
        FollowError::Attach(error) => Err(error.into()),
        error => Err(RoError::Log(error.to_string())),
    }
}

/// If the node has accepted a promotion, applies the rest of its log (E4) and returns the new RW's initial state.
fn promote_or_stop(host: &Host, state: &State, (held, identity): FinalLog) -> Result<Ended, RoError> {
    match (state.control.promotion(), &state.dir, identity) {
        // No promotion during a shutdown, which may have ended the role before the previous epoch's leases expired.
        (Some(promotion), Some(dir), Some(identity)) if !host.stop.is_stopped() => {
            let end = held.position().received;
            let published = held.applied.lsn;
            held.apply_all(&state.log, Lsn::new(state.positions.consistency_point.load(Ordering::Acquire)))
                .map_err(|error| RoError::Log(error.to_string()))?;
            let log_state = LogState { dir: dir.clone(), identity, log: state.log.clone(), end, published };
            Ok(Ended::Reign(log_state, promotion.pledge, promotion.handed_out))
        }
        _ => Ok(Ended::Stopped),
    }
}

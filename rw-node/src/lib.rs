//! The primary (RW): orders every write, makes it durable and ships it to the read replicas (ROs).
//!
//! [`serve_epoch`] runs the role for one epoch, from start-up to graceful shutdown. `headwater-server` decides when
//! a node takes the role, `headwater-node` runs its client sessions, and `headwater-wal` stores its log.
//!
//! | Module | Job |
//! | --- | --- |
//! | `service` | Routes client requests, serves reads and executes control commands. |
//! | `authority` | Decides whether this RW may read, append, acknowledge or renew a lease. |
//! | `write` | Orders, commits and acknowledges writes. |
//! | `replication` | Attaches ROs and embedded replicas, ships the log to them and tracks their positions. |
//! | `membership` | Maintains the member list that quorums depend on, and fences stale RWs. |
//! | `lease` | Keeps a superseded RW from returning stale results, and grants read leases. |
//! | `retention` | Truncates the shards that exceed their retention policies. |
//! | `storage` | Describes the log to the threads that write checkpoints and history files. |
//!
//! ```text
//! service -> write::writer -+-> WAL flush ---------+-> write::commit -> write::response
//!                           +-> replication::ship -+
//! ```
//!
//! # Invariants
//!
//! - Records commit in log order, and no client sees a record before it is stamped (W3).
//! - No response depends on an uncommitted record (W4).
//! - A slow RO delays a commit only if a commit mode or a read lease requires that RO (S5, L1).
//!
//! # Threads
//!
//! | Thread | Job | Sleeps on |
//! | --- | --- | --- |
//! | `wal-flush` | Flushes batches, then commits them. | A parker; no wake-up call while it is busy |
//! | `attach`, per handshake | Runs the replication handshake. | The socket |
//! | `ship-awaited` | Writes log bytes and control words to the voters and read lease holders on tcp. | A parker |
//! | `ship-others` | The same, for the other replicas on tcp. | A parker |
//! | `ship-catch-up` | The same, for replicas on tcp that may need the segment files. | A parker |
//! | `ship` or `ship-embedded`, per shm or verbs link | The same, for one replica. | The progress doorbell |
//! | `ship-rounds` | Wakes the shippers of paced replicas (S7). | A parker |
//! | `rdma-agent`, one per 8 session threads | Executes the frames of all tcp links: fetches and progress reports. | Tokio |
//! | `rdma-listener` | Accepts RDMA connections. | `rdma_cm` events |
//! | Unnamed | Accepts shared memory connections. | The socket `rw.sock` |
//!
//! Other crates start these threads in both roles. No thread spins while idle.
//!
//! | Thread | Job | Sleeps on |
//! | --- | --- | --- |
//! | `sessions`, cores - 1 but at least 1 | Run clients, fetches, position waits, retention and the archiver. | Tokio |
//! | `control` | Runs etcd leases, elections, the reconciler, read lease expiry and signals. | Tokio |
//! | `listener` | Runs HTTP, native handshakes, status requests and control commands. | Tokio |
//! | `checkpoint`, `scrub`, `history-*` | Maintain the [storage](headwater_storage). | Timers and queues |
//! | `rdma-agent`, on an RO with a tcp link | Executes the RW's frames. | The socket |
//! | `rdma-watch`, per shm link | Detects a lost peer. | The socket |
//! | `rdma-verbs`, per verbs link | Handles doorbells, fetches and a lost peer. | Socket and completions |
//! | `rdma-events`, per RDMA device in use | Logs asynchronous events. | The device |
//! | `read-ahead`, during recovery | Reads and verifies the checkpoint and the log. | Its buffers |
//! | `prefault`, during recovery | Faults in the pages of the growing heap. | Its queue |
//! | `free`, on demand | Frees the entries of a large truncation or deletion. | Nothing |
//! | `reclaim`, on demand | Returns freed memory to the system. | A timer; it ends when done |
//! | `log-writer`, `traces` | Write to stderr; export traces. | Their queues |

mod ablations;
mod authority;
mod config;
mod write;
mod replication;
mod membership;
mod lease;
mod retention;
mod erasure;
mod storage;
mod service;
mod final_state;

use std::convert::Infallible;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use headwater_archive::{Archive, Archiver};
use headwater_failover::grant_permit;
use headwater_node::config::Switch;
use headwater_node::{EXIT_DISK_FAILED, HealthProbe, Host, Server, ServerError, Stop};
use headwater_protocol::annotations::Annotations;
use headwater_protocol::regions::log;
use headwater_protocol::replication::{Member, Members as List, Welcome};
use headwater_protocol::{CommitMode, LastRecord, Lsn};
use headwater_rdma::Region;
use headwater_rdma::shm::boot_id;
use headwater_rdma::verbs::Request;
use headwater_shard_log::ShardLog;
use headwater_storage::Storage;
use headwater_timestamp::Table;
use headwater_wal::{Appender, DataDir, EpochOptions, Flusher, LogState, OpenError, Wal, spawn_flusher};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::task::JoinHandle;
use tracing::{Span, debug_span, error, info, warn};
use uuid::Uuid;

use crate::authority::Authority;
use crate::config::WhenShort;
pub use crate::config::{Config, EpochPlan};
pub use crate::final_state::FinalState;
use crate::lease::confirmation::Confirmations;
use crate::lease::leader::Fence;
pub use crate::lease::leader::{HeldLease, LeaderKey, LeaderLease, LeaseCheck};
use crate::lease::quorum::QuorumLease;
use crate::membership::members::{Members, QuorumChange};
use crate::membership::{floor, reconciler};
use crate::replication::attach::{self, Attacher, Handshakes, PendingLinks, SecondConnection, StandbyLinks};
use crate::replication::embedded::Embedded;
use crate::replication::rdma_listener::{Rdma, RdmaListener};
use crate::replication::replicas::Replicas;
use crate::replication::ship::threads::ShipThreads;
use crate::retention::timekeeper::Timekeeper;
use crate::service::Rw;
use crate::storage::RwLog;
use crate::write::commit::{CommitSettings, Committer};
use crate::write::condition::position_word;
use crate::write::initial_format;
use crate::write::response::Responder;
use crate::write::writer::Writer;

/// How long a shutdown waits for the rest of the log to be archived.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the RW role cannot start.
#[derive(Debug, Error)]
pub enum RwError {
    /// The node cannot start serving.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] headwater_wal::OpenError),
    /// Shared memory cannot be allocated.
    #[error("cannot allocate shared memory: {0}")]
    Memory(#[from] headwater_rdma::RegionError),
    /// The log does not accept the record of the current format.
    #[error("cannot raise the log format: {0}")]
    Format(headwater_protocol::Error),
    /// A system call failed.
    #[error("{doing}: {source}")]
    Io {
        /// What failed.
        doing: &'static str,
        /// The operating system's error.
        source: std::io::Error,
    },
}

fn io_error(doing: &'static str) -> impl FnOnce(std::io::Error) -> RwError {
    move |source| RwError::Io { doing, source }
}

/// Why the RW role has ended without an error.
#[expect(clippy::large_enum_variant, reason = "there is one value per epoch")]
pub enum EpochEnd {
    /// The process is shutting down.
    Stopped,
    /// The node has stepped down.
    SteppedDown {
        /// How it continues as the RW, if it has ended the epoch only to change the commit mode or the members (F21, F28).
        next: Option<EpochPlan>,
        /// Its state; `None` if the log must be recovered.
        state: Option<FinalState>,
    },
}

/// Starts a new epoch from `initial`, and serves as the RW until the process shuts down or the node steps down.
pub fn serve_epoch(
    host: &Host,
    server: Server,
    config: &Config,
    initial: LogState,
    options: &EpochOptions,
    lease: Option<LeaderLease>,
    archive: Option<Archive>,
) -> Result<EpochEnd, RwError> {
    // Declared first so that the data directory stays locked until everything else is dropped.
    let dir = initial.dir.clone();
    let log = initial.log.clone();
    let timekeeper = Timekeeper::open(&initial);
    let key = lease.as_ref().and_then(|lease| lease.key.clone());
    let is_bootstrap = initial.end.lsn == Lsn::ZERO;
    let path = open_write_path(host, config, initial, options)?;
    let WritePath { wal, writer, replicas, committer, .. } = &path;
    let floor_key = key.clone().filter(|_| config.mode() == CommitMode::Local);
    // F22. This precedes `open_members`, which stores the mode, so a failure leaves the previous one in force.
    if !record_floor_or_pin_mode(host, &dir, wal, floor_key.as_deref())? {
        return Ok(EpochEnd::SteppedDown { next: None, state: None });
    }
    let members = open_members(host, config, wal, replicas)?;
    let storage = Storage::of(&log);
    storage.set_budget(host, &dir);
    let flusher = start_flusher(&path)?;
    host.control().block_on(initial_format::write(committer, is_bootstrap)).map_err(RwError::Format)?;
    let archiver = archive.clone().map(|archive| new_archiver(host, archive, &path, &storage));
    let keep_bytes = host.common.log_keep_bytes.as_u64();
    let role = RwLog {
        wal: wal.clone(),
        committer: committer.clone(),
        replicas: replicas.clone(),
        archiver: archiver.clone(),
        keep_bytes,
    };
    let mut storage_threads = storage.start(host, Some(&dir), archive, Arc::new(role))?;
    let archiving = archiver.clone().map(|archiver| start_archiver(host, archiver));

    // Opening the WAL waited for the previous epoch's leases to expire (E3), so listeners may open now.
    let stop = host.role_stop();
    let socket = dir.path().join("rw.sock");
    let shm_listener = bind_shm_socket(&socket);
    let welcome = welcome(host, config, wal, shm_listener.as_ref().map(|_| &*socket))?;
    let (fence, lost) =
        lease.map(|lease| Fence::new(lease, replicas, wal.recovered(), &members, &welcome)).unzip();
    let authority = new_authority(config, &path, fence, &stop);
    let parts = AttacherParts { authority: authority.clone(), welcome, members };
    let (ship_threads, attacher) = start_replication(host, config, &path, &storage, &stop, parts)?;
    let shm_thread = shm_listener.map(|listener| start_shm_listener(listener, attacher.clone()));
    let service = new_service(host, config, writer, &attacher, archiver.clone(), storage, timekeeper);
    let read_lease_timer = host.control().spawn(committer.clone().expire_read_leases());
    let retention = host.runtime.spawn(retention::run(service.clone(), config.retention_every));
    let tasks = BackgroundTasks::spawn(host, &service, lost, floor_key.clone());

    host.serve(server, service.clone(), entry_bytes_max(config), &stop)?;
    let next = service.next_epoch();
    drop(service);

    // The close record must reach the disk and the ROs before the listeners close.
    retention.abort();
    storage_threads.stop_checkpoints();
    tasks.abort();
    // A SQL session may still be preparing a write.
    authority.refuse_writes();
    let Closed { drained, acknowledged, last } = drain_and_close_wal(host, &path);
    // The timer must outlive the drain, which may wait for a read lease to expire.
    read_lease_timer.abort();
    flusher.stop();
    let is_complete = drained && host.control().block_on(committer.commit_close_record());
    detach_replicas(replicas, &attacher.closing, is_complete);
    drop(ship_threads);
    if let Some(key) = floor_key {
        host.control().block_on(floor::record_end(&*key, wal, acknowledged, next.is_none()));
    }
    close_listeners(&attacher, shm_thread, &socket);
    // Stop these after the ROs have detached, so that a slow read of a history file cannot delay a handover.
    storage_threads.stop();
    stop_archiver(host, wal, archiver, archiving, key.as_ref());
    if host.stop.is_stopped() {
        return Ok(EpochEnd::Stopped);
    }
    let state = drained.then(|| FinalState::after(last, wal, &log)).flatten();
    Ok(EpochEnd::SteppedDown { next, state })
}

fn entry_bytes_max(config: &Config) -> usize {
    config.entry_bytes_max.as_u64() as usize
}

/// What orders, stores and commits the writes of an epoch.
struct WritePath {
    wal: Arc<Wal>,
    log: Arc<ShardLog>,
    writer: Arc<Writer>,
    replicas: Arc<Replicas>,
    committer: Arc<Committer>,
    regions: Regions,
}

/// The shared memory that the RW exports to its replicas.
struct Regions {
    table: Arc<Region>,
    log: Arc<Region>,
}

/// Starts a new epoch in the WAL, and builds the writer and the committer on it. Nothing is flushed yet.
fn open_write_path(
    host: &Host,
    config: &Config,
    initial: LogState,
    options: &EpochOptions,
) -> Result<WritePath, RwError> {
    let log = initial.log.clone();
    let previous_end = initial.end;
    let (wal, appender, log_region) = open_wal(config, initial, options)?;
    let table_region = Region::create("headwater-timestamps", config.layout().words())?;
    let writer = Writer::new(log.clone(), appender, config.in_flight_max, entry_bytes_max(config));
    let writer = Arc::new(writer.with_memory(host.memory().clone()));
    let table = Table::new(table_region.clone(), config.layout(), wal.epoch(), wal.recovered());
    let embedded = Embedded::new(config.embedded_max.into(), config.embedded_read_leases == Switch::On);
    let replicas = Arc::new(Replicas::new(embedded));
    let settings = CommitSettings {
        default: config.mode(),
        refuse_when_short: config.commit_when_short == WhenShort::Refuse,
        read_lease_us: config.read_lease_duration.as_micros() as u64,
    };
    let committer =
        Committer::new(writer.clone(), table, log.clone(), replicas.clone(), wal.clone(), settings);
    let committer = Arc::new(committer.continuing(previous_end));
    let regions = Regions { table: table_region, log: log_region };
    Ok(WritePath { wal, log, writer, replicas, committer, regions })
}

/// Opens the WAL in a new epoch, with its ring buffer in shared memory.
fn open_wal(
    config: &Config,
    initial: LogState,
    options: &EpochOptions,
) -> Result<(Arc<Wal>, Appender, Arc<Region>), RwError> {
    let LogState { dir, identity, log, end, published } = &initial;
    let unconfirmed = config.mode() != CommitMode::Local && end.lsn > Lsn::ZERO;
    let options = EpochOptions { published: unconfirmed.then_some(*published), ..options.clone() };
    // The ring buffer must hold every record of the existing log, so that it can be shipped.
    let ring_bytes = config.ring_bytes.as_u64().max(identity.ring_bytes);
    let log_region = Region::create("headwater-log", log::RING + (ring_bytes / 8) as usize)?;
    let (wal, appender) = initial.start_epoch(&options, log_region.clone(), log::RING, ring_bytes)?;
    info!(
        dir = %dir.path().display(), cluster = %wal.cluster(), id = %wal.cluster_id(), epoch = %wal.epoch(),
        recovered = %wal.recovered(), shards = log.len(), entries = log.entries(), "epoch started"
    );
    Ok((wal, appender, log_region))
}

/// `leader_lease` is `None` without etcd.
fn new_authority(
    config: &Config,
    path: &WritePath,
    leader_lease: Option<Arc<Fence>>,
    stop: &Stop,
) -> Arc<Authority> {
    let lease = path.wal.history().current().map_or(Duration::ZERO, |epoch| epoch.lease());
    let quorum_lease = QuorumLease::new(config.mode(), path.replicas.clone(), lease, path.wal.recovered());
    let confirming_voters = if config.trusts_clock { 0 } else { config.mode().replicas() };
    Arc::new(Authority::new(
        path.committer.clone(),
        path.writer.clone(),
        quorum_lease,
        Confirmations::new(confirming_voters, path.replicas.clone()),
        leader_lease,
        config.election_method.is_some(),
        stop.clone(),
    ))
}

/// Records the election floor in etcd if this epoch weakens the stored commit mode to `local` (F22).
/// Returns whether the epoch may go on.
fn record_floor_or_pin_mode(
    host: &Host,
    dir: &DataDir,
    wal: &Wal,
    floor_key: Option<&dyn LeaderKey>,
) -> Result<bool, RwError> {
    if let (Some(key), Some(1..)) = (floor_key, dir.commit()?.map(CommitMode::replicas))
        && !host.control().block_on(floor::record_start(key, wal))
    {
        // Otherwise a setting would make every later epoch fail in the same way.
        dir.pin_commit()?;
        return Ok(false);
    }
    Ok(true)
}

/// Loads the member list and persists the default commit mode.
fn open_members(
    host: &Host,
    config: &Config,
    wal: &Wal,
    replicas: &Arc<Replicas>,
) -> Result<Arc<Members>, RwError> {
    let dir = wal.dir();
    let name = host.common.name.clone();
    let address = host.address.clone();
    let own = Member { node: dir.node(), name, address, counts: false };
    let needed = config.mode().replicas();
    let before = dir.commit()?;
    let change = match config.plan.without {
        Some(node) => QuorumChange::Without(node),
        None if before.is_some_and(|before| before.replicas() == needed) => QuorumChange::None,
        None => QuorumChange::Mode,
    };
    let replicas = replicas.clone();
    let mut members = Members::open(dir.clone(), own, wal.history(), replicas, needed.into(), change)?;
    members.recovered = position_word(config.mode()).map(|word| (word, wal.recovered()));
    let permit = grant_permit(config.election_method, wal.epoch(), config.mode());
    let annotate = |annotations: &mut Annotations| {
        annotations.commit_pinned |= config.plan.commit.pinned;
        annotations.commit_auto = Some(config.plan.commit.is_auto);
        // An earlier permit stays, because members may still act on it. One of this epoch is from a rolled-back log.
        let earlier = annotations.election_permit.filter(|earlier| earlier.epoch < wal.epoch());
        annotations.election_permit = permit.or(earlier);
    };
    members.annotate(annotate).map_err(OpenError::from)?;
    // Persist the mode last. Otherwise a crash in between would hide a mode change from the next start.
    dir.set_commit(config.mode()).map_err(OpenError::from)?;
    Ok(Arc::new(members))
}

/// Starts group commit. Each batch is shipped while it is flushed (W2). A disk failure ends the process (W5).
fn start_flusher(path: &WritePath) -> Result<Flusher, RwError> {
    let committer = path.committer.clone();
    let schedule = path.replicas.schedule.clone();
    let late_schedule = schedule.clone();
    // The thread that holds the flush lock runs both callbacks in turn, so this lock is uncontended.
    let began = Arc::new(Mutex::new((Instant::now(), Span::none())));
    let begins = began.clone();
    let on_batch = move || {
        schedule.appended();
        *begins.lock() = (Instant::now(), debug_span!("flush"));
    };
    let on_flushed = move |_| {
        let (began, _) = std::mem::replace(&mut *began.lock(), (Instant::now(), Span::none()));
        committer.stages().flush.record_since(began);
        if ablations::ships_after_flush() {
            late_schedule.appended();
        }
        committer.advance();
    };
    let on_failed = |error| {
        error!(%error, "WAL write or fsync failed; exiting");
        std::process::exit(EXIT_DISK_FAILED);
    };
    spawn_flusher(path.wal.clone(), on_batch, on_flushed, on_failed)
        .map_err(io_error("cannot start the flusher"))
}

fn new_archiver(host: &Host, archive: Archive, path: &WritePath, storage: &Storage) -> Arc<Archiver> {
    let archiver = Archiver::new(archive, path.wal.clone(), host.common.archive_every);
    let layers = storage.layers().cloned().unwrap_or_default();
    Arc::new(archiver.with_state(path.log.clone()).with_layers(layers))
}

/// The archiver does not run on the control thread, because its work grows with the clients' writes.
fn start_archiver(host: &Host, archiver: Arc<Archiver>) -> JoinHandle<Infallible> {
    host.runtime.spawn(async move { archiver.run().await })
}

/// The socket through which local ROs get shared memory. Without it, they use another transport.
fn bind_shm_socket(socket: &Path) -> Option<UnixListener> {
    // This process holds the data directory's lock, so an existing socket is stale.
    let _ = std::fs::remove_file(socket);
    match UnixListener::bind(socket) {
        Ok(listener) => Some(listener),
        Err(error) => {
            warn!(%error, socket = %socket.display(), "cannot open the shared memory socket; local ROs use another transport");
            None
        }
    }
}

fn absolute(path: &Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf()).display().to_string()
}

/// Builds the template of the RW's replication handshake response.
fn welcome(host: &Host, config: &Config, wal: &Wal, shm_socket: Option<&Path>) -> Result<Welcome, RwError> {
    let layout = config.layout();
    Ok(Welcome {
        node: wal.dir().node(),
        name: host.common.name.clone(),
        address: host.address.clone(),
        cluster: wal.cluster().to_owned(),
        cluster_id: wal.cluster_id(),
        members: List::default(),
        commit: config.mode(),
        history: wal.history().clone(),
        segment_bytes: wal.identity().segment_bytes,
        ring_bytes: wal.ring().bytes(),
        shard_slots: layout.shard_slots,
        page_slots: layout.page_slots,
        page_entries: layout.page_entries,
        boot_id: boot_id().map_err(io_error("cannot read the host's boot id"))?,
        verbs: Vec::new(),
        no_verbs: String::new(),
        shm_socket: shm_socket.map(absolute),
        fabric: None,
        standby: true,
        formats: Default::default(),
        annotations: Default::default(),
    })
}

/// What the earlier steps of the start-up contribute to the [`Attacher`].
struct AttacherParts {
    authority: Arc<Authority>,
    welcome: Welcome,
    members: Arc<Members>,
}

/// Starts the RDMA listener and the threads that ship the log. The [`Attacher`] connects replicas to them.
fn start_replication(
    host: &Host,
    config: &Config,
    path: &WritePath,
    storage: &Storage,
    stop: &Stop,
    parts: AttacherParts,
) -> Result<(ShipThreads, Arc<Attacher>), RwError> {
    let pending_links = PendingLinks::default();
    let verbs = start_rdma_listener(host, &pending_links)?;
    let ship_threads = start_ship_threads(host, &path.replicas)?;
    let attacher = Arc::new(Attacher {
        welcome: parts.welcome,
        wal: path.wal.clone(),
        log_region: path.regions.log.clone(),
        table: path.regions.table.clone(),
        committer: path.committer.clone(),
        authority: parts.authority,
        log: path.log.clone(),
        replicas: path.replicas.clone(),
        stop: stop.clone(),
        closing: Stop::default(),
        pending_links,
        standby: StandbyLinks::default(),
        verbs,
        is_rdma_enabled: Rdma::from(&*host.common.rdma) != Rdma::Off,
        rdma_tos: host.common.rdma_tos,
        shippers: ship_threads.shippers(),
        sessions: host.runtime.handle().clone(),
        members: parts.members,
        promised_max: Default::default(),
        refused_history: Default::default(),
        corruption: Mutex::default(),
        handshakes: Handshakes::new(config.embedded_max.into()),
        layers: storage.sender(stop),
        memory: host.memory().clone(),
        permits: host.places.clone(),
    });
    Ok((ship_threads, attacher))
}

/// Accepts RDMA connections and passes each to the handshake that expects its token.
fn start_rdma_listener(host: &Host, pending_links: &PendingLinks) -> Result<RdmaListener, RwError> {
    let pending_links = pending_links.clone();
    let on_request = move |request: Request| {
        if let Err(error) =
            pending_links.deliver(Uuid::from_bytes(request.token), SecondConnection::Verbs(request))
        {
            warn!(%error, "RDMA connection rejected");
        }
    };
    RdmaListener::open(Rdma::from(&*host.common.rdma), on_request)
        .map_err(io_error("cannot start the RDMA listener"))
}

fn start_ship_threads(host: &Host, replicas: &Arc<Replicas>) -> Result<ShipThreads, RwError> {
    let session_threads = host.runtime.metrics().num_workers();
    let busy_poll = host.common.busy_poll.unwrap_or_default();
    ShipThreads::start(replicas.clone(), session_threads, busy_poll)
        .map_err(io_error("cannot start the threads that ship the log"))
}

fn start_shm_listener(listener: UnixListener, attacher: Arc<Attacher>) -> thread::JoinHandle<()> {
    thread::spawn(move || attach::accept_local(listener, &attacher))
}

/// Builds the service that the client sessions call.
fn new_service(
    host: &Host,
    config: &Config,
    writer: &Arc<Writer>,
    attacher: &Arc<Attacher>,
    archiver: Option<Arc<Archiver>>,
    storage: Storage,
    timekeeper: Timekeeper,
) -> Arc<Rw> {
    Arc::new(Rw {
        log: attacher.log.clone().into(),
        shards: attacher.log.clone(),
        authority: attacher.authority.clone(),
        responder: Responder::new(attacher.committer.clone(), attacher.authority.clone()),
        writer: writer.clone(),
        replicas: attacher.replicas.clone(),
        committer: attacher.committer.clone(),
        wal: attacher.wal.clone(),
        attacher: attacher.clone(),
        endpoints: host.doors.clone(),
        identity: host.identity.clone(),
        configured_addresses: host.configured_addresses.clone(),
        counters: Arc::default(),
        health: HealthProbe::of(host),
        timer: host.timer,
        stop: attacher.stop.clone(),
        advance_error: Mutex::default(),
        archive: archiver,
        storage,
        retention: retention::progress::Progress::new(config.retention_every.is_none()),
        timekeeper,
        producers: erasure::ProducerSearch::new(host.runtime.handle().clone()),
        handover: Mutex::default(),
        commit: config.plan.commit,
        intermission: host.intermission.clone(),
        changing_mode: Default::default(),
        next_epoch: Default::default(),
    })
}

/// Tasks that run while the RW serves clients.
struct BackgroundTasks {
    reconciler: JoinHandle<()>,
    /// Limits how long pending writes wait for ROs once shutdown begins.
    drain_timeout: JoinHandle<()>,
    /// Steps down when the etcd leader lease is lost for good.
    lease_watcher: Option<JoinHandle<()>>,
    floor: Option<JoinHandle<()>>,
}

impl BackgroundTasks {
    fn spawn(
        host: &Host,
        rw: &Arc<Rw>,
        lease_lost: Option<BoxFuture<'static, ()>>,
        floor_key: Option<Arc<dyn LeaderKey>>,
    ) -> BackgroundTasks {
        let lease_watcher = lease_lost.map(|lost| {
            let authority = rw.authority.clone();
            host.control().spawn(async move {
                lost.await;
                warn!("etcd leader lease lost; stepping down");
                authority.step_down();
            })
        });
        let committer = rw.committer.clone();
        let stop = rw.stop.clone();
        let drain_timeout = host.control().spawn(async move { committer.abort_waits_after(&stop).await });
        let reconciler = host.control().spawn(reconciler::run(rw.clone(), rw.stop.clone()));
        let floor = floor_key.map(|key| host.control().spawn(floor::maintain(key, rw.clone())));
        BackgroundTasks { reconciler, drain_timeout, lease_watcher, floor }
    }

    fn abort(&self) {
        self.reconciler.abort();
        self.drain_timeout.abort();
        self.lease_watcher.iter().chain(&self.floor).for_each(JoinHandle::abort);
    }
}

/// How the writes of an epoch have ended.
struct Closed {
    /// Whether all of them have committed.
    drained: bool,
    /// The end of the committed ones.
    acknowledged: Lsn,
    /// The last applied record before the close record.
    last: LastRecord,
}

/// Waits for pending writes and appends the close record if all of them commit.
fn drain_and_close_wal(host: &Host, path: &WritePath) -> Closed {
    let WritePath { wal, committer, .. } = path;
    // This includes writes whose clients have left. The close record then follows only committed records,
    // so appending it does not wait under the writer lock, which the flusher needs.
    let drained = host.control().block_on(committer.drain());
    let acknowledged = committer.visible().get();
    let last = committer.last();
    if drained {
        match committer.close() {
            Ok(end) => info!(%end, "close record written"),
            Err(error) => warn!(%error, "cannot write the close record"),
        }
    } else {
        let visible = wal.published();
        let end = wal.appended();
        warn!(%visible, %end, "close record skipped: uncommitted writes still wait for ROs");
    }
    Closed { drained, acknowledged, last }
}

/// Closes the links. If the whole log has committed, the ROs first get a grace period to apply the rest of it.
fn detach_replicas(replicas: &Replicas, closing: &Stop, is_complete: bool) {
    closing.stop();
    replicas.schedule.wake_all();
    if !is_complete {
        // The ROs cannot apply the uncommitted tail, so waiting for them would only time out.
        replicas.close_all();
    }
    replicas.shut_down();
}

/// Closes the standby links, and the listeners for RDMA and shared memory.
fn close_listeners(attacher: &Attacher, shm_thread: Option<thread::JoinHandle<()>>, socket: &Path) {
    attacher.standby.close_all();
    attacher.verbs.shut_down();
    if let Some(thread) = shm_thread {
        stop_shm_listener(thread, socket);
    }
}

/// Wakes the listener with a connection, joins it and removes its socket.
///
/// If the socket file was deleted, the thread cannot be woken and ends with the process.
fn stop_shm_listener(thread: thread::JoinHandle<()>, socket: &Path) {
    match UnixStream::connect(socket) {
        Ok(_) => {
            if thread.join().is_err() {
                error!("the shared memory listener panicked");
            }
            if let Err(error) = std::fs::remove_file(socket) {
                warn!(%error, socket = %socket.display(), "cannot remove the socket");
            }
        }
        Err(error) => {
            warn!(%error, socket = %socket.display(), "the shared memory socket was deleted")
        }
    }
}

/// Ends the archiver's task. During a shutdown, it first archives the rest of the log.
fn stop_archiver(
    host: &Host,
    wal: &Wal,
    archiver: Option<Arc<Archiver>>,
    archiving: Option<JoinHandle<Infallible>>,
    key: Option<&Arc<dyn LeaderKey>>,
) {
    // The next RW continues the archive, but after a shutdown there may be none.
    if let Some(archiver) = archiver.filter(|_| host.stop.is_stopped()) {
        // Release the leader key in the background, so that failover and the last upload do not wait for each other.
        if let Some(key) = key.cloned() {
            host.control().spawn(async move { key.release().await });
        }
        finish_archive(host, wal, &archiver);
    }
    if let Some(archiving) = archiving {
        archiving.abort();
    }
}

/// Archives the rest of the log, waiting at most [`ARCHIVE_TIMEOUT`].
fn finish_archive(host: &Host, wal: &Wal, archiver: &Archiver) {
    let finished = async { tokio::time::timeout(ARCHIVE_TIMEOUT, archiver.finish()).await };
    if host.runtime.block_on(finished).is_err() {
        warn!(archived = %archiver.archived(), end = %wal.published(), "the archive is incomplete; the next RW continues it");
    }
}

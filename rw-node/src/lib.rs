//! The primary (RW): orders every write, makes it durable and ships it to the read replicas (ROs).
//!
//! [`reign`] runs the role for one epoch, from start-up to graceful shutdown.
//!
//! | Module | Job |
//! | --- | --- |
//! | `service` | Routes client requests, serves reads and executes control commands. |
//! | `write` | Orders, commits and acknowledges writes. |
//! | `replication` | Attaches ROs and ships the log to them. |
//! | `membership` | Maintains the member list that commit and promotion quorums depend on. |
//! | `lease` | Keeps a superseded RW from returning stale results. |
//!
//! ```text
//! service -> write::writer -+-> WAL flush ---------+-> write::commit -> write::response
//!                           +-> replication::ship -+
//! ```

mod config;
mod write;
mod replication;
mod membership;
mod lease;
mod service;

use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use headwater_archive::{Archive, Keeper};
use headwater_node::{EXIT_DISK_FAILED, Host, Server, ServerError, Stop};
use headwater_protocol::regions::log;
use headwater_protocol::replication::{Member, Members as List, Welcome};
use headwater_protocol::{CommitMode, Lsn};
use headwater_rdma::Region;
use headwater_rdma::shm::boot_id;
use headwater_rdma::verbs::Request;
use headwater_timestamp::Table;
use headwater_wal::checkpoint::{Checkpointer, Sources};
use headwater_wal::{OpenError, ReignOptions, Standing, Wal, spawn_flusher};
use parking_lot::Mutex;
use thiserror::Error;
use tracing::{Span, debug_span, error, info, warn};
use uuid::Uuid;

pub use crate::config::Config;
use crate::config::WhenShort;
pub use crate::lease::leader::{Holds, Mandate};
use crate::membership::members::Members;
use crate::membership::reconciler;
use crate::replication::attach::{self, Attacher, Joining, Second};
use crate::replication::rdma_listener::{Rdma, RdmaListener};
use crate::replication::replicas::Replicas;
use crate::service::Rw;
use crate::write::commit::{Commit, Rules};
use crate::write::writer::Writer;

/// How long a process that stops may take to put the last of its log into the archive.
const ARCHIVE_MAX: Duration = Duration::from_secs(5);

/// Why a node does not reign.
#[derive(Debug, Error)]
pub enum ReignError {
    /// It cannot be reached.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] headwater_wal::OpenError),
    /// There is no memory to share.
    #[error("shared memory: {0}")]
    Memory(#[from] headwater_rdma::RegionError),
    /// The system refuses something.
    #[error("{doing}: {source}")]
    Io {
        /// What was tried.
        doing: &'static str,
        /// What it says.
        source: std::io::Error,
    },
}

fn io_error(doing: &'static str) -> impl FnOnce(std::io::Error) -> ReignError {
    move |source| ReignError::Io { doing, source }
}

/// How a reign ended: in order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// The process is to stop.
    Stopped,
    /// The node has pledged itself to a later epoch, and is an RO from now on.
    StoodDown,
}

/// Begins an epoch where the node stands, and reigns until the process is to stop or the node is told to stand down.
pub fn reign(
    host: &Host,
    server: Server,
    config: &Config,
    standing: Standing,
    options: &ReignOptions,
    mandate: Option<Mandate>,
    archive: Option<Archive>,
) -> Result<Ended, ReignError> {
    let Standing { dir, identity, log, end, published } = standing;
    let (holds, lost) = mandate.map(|Mandate { holds, lost }| (holds, lost)).unzip();
    let layout = config.layout();
    let unconfirmed = config.commit != CommitMode::Local && end.lsn > Lsn::ZERO;
    let options = ReignOptions { published: unconfirmed.then_some(published), ..options.clone() };
    // Every record of its log must be able to go by its ring.
    let ring_bytes = config.ring_bytes.as_u64().max(identity.ring_bytes);
    let log_region = Region::create("headwater-log", log::RING + (ring_bytes / 8) as usize)?;
    let (wal, appender) =
        Wal::reign(dir.clone(), identity, end, &options, log_region, log::RING, ring_bytes)?;
    info!(
        dir = %dir.path().display(), cluster = %wal.cluster(), id = %wal.cluster_id(), epoch = %wal.epoch(),
        recovered = %wal.recovered(), shards = log.len(), entries = log.entries(), "the log is open"
    );

    // The nodes' shared words, and what moves the positions.
    let table_region = Region::create("headwater-timestamps", layout.words())?;
    let table = Table::new(table_region.clone(), layout, wal.epoch(), wal.recovered());
    let entry_bytes_max = config.entry_bytes_max.as_u64() as usize;
    let writer = Arc::new(Writer::new(log.clone(), appender, config.in_flight_max, entry_bytes_max));
    let replicas = Arc::new(Replicas::default());
    let rules =
        Rules { default: config.commit, refuse_when_short: config.commit_when_short == WhenShort::Refuse };
    let commit =
        Arc::new(Commit::new(writer.clone(), table, log.clone(), replicas.clone(), wal.clone(), rules));
    let members = {
        let (name, address) = (host.common.name.clone(), host.address.clone());
        let own = Member { node: dir.node(), name, address, counts: false };
        let (needed, before) = (config.commit.replicas(), dir.commit()?);
        let is_same_mode = before.is_some_and(|before| before.replicas() == needed);
        let (history, replicas) = (wal.history(), replicas.clone());
        Arc::new(Members::open(dir.clone(), own, history, replicas, needed.into(), is_same_mode)?)
    };
    // After that: it would seem to have been so all the time.
    dir.set_commit(config.commit).map_err(OpenError::from)?;
    let flusher = {
        let commit = commit.clone();
        // Both run on the flusher's thread, one after the other.
        let began = Arc::new(Mutex::new((Instant::now(), Span::none())));
        let begins = began.clone();
        let on_batch = move || {
            replicas.ring_all();
            *begins.lock() = (Instant::now(), debug_span!("flush"));
        };
        let on_flushed = move |_| {
            let (began, _) = std::mem::replace(&mut *began.lock(), (Instant::now(), Span::none()));
            commit.stages.flush.record_since(began);
            commit.advance();
        };
        let on_failed = |error| {
            error!(%error, "the disk failed; nothing more is believed or acknowledged, the RW ends here");
            std::process::exit(EXIT_DISK_FAILED);
        };
        spawn_flusher(wal.clone(), on_batch, on_flushed, on_failed)
            .map_err(io_error("cannot start the flusher"))?
    };

    let archive =
        archive.map(|archive| Arc::new(Keeper::new(archive, wal.clone(), host.common.archive_every)));
    let archiving = archive.clone().map(|keeper| host.runtime.spawn(async move { keeper.run().await }));
    let checkpointer = checkpointer(host, &wal, &commit, archive.clone())?;

    // The doors. The log opened when no RO could read strongly under the epoch before any more (E3), so what was
    // recovered may be shown from here on, and not before.
    let stop = host.role_stop();
    let closing = Stop::default();
    let socket = dir.path().join("rw.sock");
    let host_listener = host_listener(&socket);
    let welcome = Welcome {
        node: dir.node(),
        name: host.common.name.clone(),
        address: host.address.clone(),
        cluster: wal.cluster().to_owned(),
        cluster_id: wal.cluster_id(),
        members: List::default(),
        commit: config.commit,
        history: wal.history().clone(),
        segment_bytes: wal.identity().segment_bytes,
        ring_bytes,
        shard_slots: layout.shard_slots,
        page_slots: layout.page_slots,
        page_entries: layout.page_entries,
        boot_id: boot_id().map_err(io_error("cannot read the host's boot id"))?,
        verbs: Vec::new(),
        no_verbs: String::new(),
        shm_socket: host_listener.as_ref().map(|_| absolute(&socket)),
    };
    let joining = Joining::default();
    let verbs = {
        let joining = joining.clone();
        let came = move |request: Request| {
            if let Err(error) = joining.came(Uuid::from_bytes(request.token), Second::Verbs(request)) {
                warn!(%error, "an RDMA connection is turned down");
            }
        };
        RdmaListener::open(Rdma::from(&*host.common.rdma), came)
            .map_err(io_error("cannot start the door for RDMA"))?
    };
    let attacher = Arc::new(Attacher {
        welcome,
        wal: wal.clone(),
        table: table_region,
        commit: commit.clone(),
        stop: stop.clone(),
        closing: closing.clone(),
        joining,
        verbs,
        members,
        pledged: Default::default(),
        conversing: Default::default(),
        holds: holds.clone(),
    });
    let host_door = host_listener.map(|listener| {
        let attacher = attacher.clone();
        std::thread::spawn(move || attach::listen_on_host(listener, &attacher))
    });
    let service = Arc::new(Rw {
        commit: commit.clone(),
        wal: wal.clone(),
        attacher: attacher.clone(),
        doors: host.doors.clone(),
        identity: host.identity.clone(),
        counters: Arc::default(),
        timer: host.timer,
        stop: stop.clone(),
        holds,
        archive: archive.clone(),
    });
    let deposed = lost.map(|lost| {
        let (commit, stop) = (commit.clone(), stop.clone());
        host.runtime.spawn(async move {
            lost.await;
            warn!("the right to reign is lost: this node stands down");
            commit.writer.refuse();
            commit.give_up();
            stop.stop();
        })
    });
    let settling = {
        let (commit, stop) = (commit.clone(), stop.clone());
        host.runtime.spawn(async move { commit.give_up_after(&stop).await })
    };
    let reconciler = host.runtime.spawn(reconciler::run(service.clone(), stop.clone()));
    host.serve(server, service, entry_bytes_max, &stop)?;
    drop(checkpointer);
    reconciler.abort();
    settling.abort();
    if let Some(deposed) = deposed {
        deposed.abort();
    }
    // Also what nobody waits for any more. The close record then follows only what is flushed and visible, and is not
    // waited for under the writer's lock, which the flusher needs.
    let settled = host.runtime.block_on(commit.settled());

    // In order: nobody writes any more; the log ends with a record that says so; disk and ROs get it; then the doors close.
    if settled {
        match writer.close() {
            Ok(end) => info!(%end, "the log is closed"),
            Err(error) => warn!(%error, "the log ends without a close record"),
        }
    } else {
        let (visible, end) = (wal.published(), wal.appended());
        warn!(%visible, %end, "the log ends without a close record: its last writes still wait for ROs");
    }
    flusher.stop();
    closing.stop();
    commit.replicas.ring_all();
    if !settled {
        // They may not apply the last of the log, and would be waited for in vain.
        commit.replicas.close_all();
    }
    commit.replicas.part();
    attacher.verbs.shut();
    if let Some(door) = host_door {
        // Wakes the listener, which then sees that it is to stop. Where somebody has taken the socket away nothing wakes it: it ends with
        // the process.
        match UnixStream::connect(&socket) {
            Ok(_) => {
                if door.join().is_err() {
                    error!("the host's door panicked");
                }
                if let Err(error) = std::fs::remove_file(&socket) {
                    warn!(%error, socket = %socket.display(), "cannot remove the socket");
                }
            }
            Err(error) => {
                warn!(%error, socket = %socket.display(), "the socket for ROs of this host is gone")
            }
        }
    }
    // Another RW would see to the rest of the archive, but if the whole process stops there may be none.
    if let Some(keeper) = archive.filter(|_| host.stop.is_stopped()) {
        let finished = async { tokio::time::timeout(ARCHIVE_MAX, keeper.finish()).await };
        if host.runtime.block_on(finished).is_err() {
            warn!(archived = %keeper.archived(), end = %wal.published(), "the archive lacks the end of the log: the next start adds it");
        }
    }
    if let Some(archiving) = archiving {
        archiving.abort();
    }
    Ok(if host.stop.is_stopped() { Ended::Stopped } else { Ended::StoodDown })
}

/// Writes checkpoints of what is visible, and keeps the log that they and the ROs need.
fn checkpointer(
    host: &Host,
    wal: &Arc<Wal>,
    commit: &Arc<Commit>,
    archive: Option<Arc<Keeper>>,
) -> Result<Checkpointer, OpenError> {
    let (about_wal, about_commit) = (wal.clone(), commit.clone());
    // What is not confirmed yet may be lost, and a node that begins with it would have to be rebuilt.
    let about = move || about_commit.is_confirmed().then(|| about_wal.identity().about(about_commit.last()));
    let shown = commit.clone();
    let (recycled, replicas, keep) =
        (wal.clone(), commit.replicas.clone(), host.common.log_keep_bytes.as_u64());
    let recycle = move |before: Lsn| {
        let bound = recycled.history().back(recycled.appended(), keep);
        let archived = archive.as_ref().map(|keeper| keeper.archived());
        let needed = replicas.needed_from().into_iter().chain(archived).min();
        recycled.recycle(before.min(needed.map_or(before, |needed| needed.max(bound))))
    };
    let sources = Sources {
        about: Box::new(about),
        // Not what is only flushed: the next RW may go on without that, and this node would have to begin anew.
        whole: Box::new(move || shown.published_as_shown()),
        recycle: Box::new(recycle),
    };
    let log_bytes = host.common.checkpoint_bytes.as_u64();
    Ok(Checkpointer::spawn(wal.dir().clone(), commit.log.clone(), log_bytes, sources)?)
}

/// The UNIX socket over which ROs of this host get shared memory; without it they use tcp, and are told why.
fn host_listener(socket: &Path) -> Option<UnixListener> {
    // A socket of a process that is gone: the data directory's lock says that nobody else uses it.
    let _ = std::fs::remove_file(socket);
    match UnixListener::bind(socket) {
        Ok(listener) => Some(listener),
        Err(error) => {
            warn!(%error, socket = %socket.display(), "no shared memory for ROs on this host; they use tcp");
            None
        }
    }
}

fn absolute(path: &Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf()).display().to_string()
}

//! The replication handshake: identifies an RO, checks that its history is a prefix of the RW's (E1), and
//! sets up the transport.

mod checkpoint;
mod checks;
mod embedded;
mod stream;

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use dashmap::DashMap;
use headwater_node::memory::Memory;
use headwater_node::{ACCEPT_PAUSE, ConnectionPermits, Stop};
use headwater_protocol::Lsn;
use headwater_protocol::formats::WithFormats;
use headwater_protocol::regions::{PROBE_WORDS, progress, region};
use headwater_protocol::replication::{
    Attach, Hello, Refusal, SILENT_LEASES, STEP_MAX, ToRo, ToRw, Transport, Welcome, receive, send,
};
use headwater_protocol::status::LogPosition;
use headwater_rdma::{Access, Export, Link, Region, verbs};
use headwater_security::Wire;
use headwater_storage::{LogPrefix, Sender};
use headwater_wal::Wal;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::{info, warn};
use uuid::Uuid;

use crate::lease::leader::Fence;
use crate::membership::format_gate::OldReader;
use crate::membership::members::Members;
use crate::replication::embedded::STACK_BYTES;
use crate::replication::rdma_listener::{RdmaListener, check_tos};
use crate::replication::replicas::Replica;
use crate::replication::ship::Shipper;
use crate::write::commit::Committer;
pub(crate) use stream::Stream;
use stream::next_request;

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_rw_node::attach";

/// The limit on concurrent handshakes. An RO on tcp briefly needs two.
const HANDSHAKES_MAX: usize = 256;
/// The longest first message of a user that may not attach an RO.
const RESTRICTED_HELLO_BYTES_MAX: u64 = 4096;

/// Links that wait for their second connection, by their tokens.
#[derive(Clone)]
pub(crate) struct PendingLinks(Arc<DashMap<Uuid, SyncSender<SecondConnection>>>);

/// The second connection of a link: of a tcp link, or of an RDMA one.
pub(crate) enum SecondConnection {
    Tcp(Wire),
    Verbs(verbs::Request),
}

impl Default for PendingLinks {
    fn default() -> PendingLinks {
        // A fixed number of locks, so that simulations do not depend on the CPU count.
        PendingLinks(Arc::new(DashMap::with_shard_amount(4)))
    }
}

impl PendingLinks {
    fn expect(&self, token: Uuid) -> Receiver<SecondConnection> {
        let (sender, receiver) = sync_channel(1);
        self.0.insert(token, sender);
        receiver
    }

    fn cancel(&self, token: &Uuid) {
        self.0.remove(token);
    }

    /// Passes a second connection to its handshake, or closes it if there is none. A token is valid once.
    pub(crate) fn deliver(&self, token: Uuid, second: SecondConnection) -> Result<(), AttachError> {
        let Some((_, waiting)) = self.0.remove(&token) else { return Err(AttachError::JoinsNothing) };
        // This fails only if the handshake has timed out, which it reports itself.
        let _ = waiting.send(second);
        Ok(())
    }
}

/// The state that all replication handshakes of one epoch share.
pub(crate) struct Attacher {
    pub(crate) welcome: Welcome,
    pub(crate) wal: Arc<Wal>,
    /// The memory of the WAL's ring buffer.
    pub(crate) log_region: Arc<Region>,
    pub(crate) table: Arc<Region>,
    pub(crate) committer: Arc<Committer>,
    pub(crate) stop: Stop,
    pub(crate) closing: Stop,
    pub(crate) pending_links: PendingLinks,
    pub(crate) verbs: RdmaListener,
    /// The type of service that ROs are expected to choose.
    pub(crate) rdma_tos: Option<u8>,
    pub(crate) busy_poll: Duration,
    pub(crate) members: Arc<Members>,
    /// The highest epoch that an attaching RO has promised, so that each is logged once.
    pub(crate) promised_max: AtomicU64,
    /// An RO's log was refused as diverged in this epoch.
    pub(crate) refused_history: AtomicBool,
    pub(crate) corruption: Mutex<checkpoint::Corruption>,
    pub(crate) handshakes: Handshakes,
    pub(crate) layers: Sender,
    pub(crate) memory: Memory,
    pub(crate) permits: ConnectionPermits,
    /// `None` without etcd.
    pub(crate) fence: Option<Arc<Fence>>,
}

/// Why an RO is not attached.
#[derive(Debug, Error)]
pub(crate) enum AttachError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{1}")]
    Refused(Refusal, String),
    #[error(transparent)]
    Link(#[from] headwater_rdma::LinkError),
    #[error(transparent)]
    Region(#[from] headwater_rdma::RegionError),
    #[error("the link's second connection did not arrive within {STEP_MAX:?}")]
    NotJoined,
    #[error("the connection matches no pending replication handshake")]
    JoinsNothing,
    #[error("the RO's connections do not match the transport that it requested")]
    OtherTransport,
    #[error("{0} may not replicate: that needs the cluster secret or an admin of all shards")]
    Denied(String),
}

/// The permits for concurrent handshakes. Embedded replicas have their own, so that they cannot keep an RO out.
pub(crate) struct Handshakes {
    ros: Arc<Semaphore>,
    embedded: Arc<Semaphore>,
}

impl Handshakes {
    pub(crate) fn new(embedded_max: usize) -> Handshakes {
        // An embedded replica attaches with up to three connections. The spare permits serve to send refusals.
        let [ros, embedded] =
            [HANDSHAKES_MAX, 3 * embedded_max + 8].map(|permits| Arc::new(Semaphore::new(permits)));
        Handshakes { ros, embedded }
    }

    fn permit(&self, is_embedded: bool) -> Option<OwnedSemaphorePermit> {
        let permit = if is_embedded { &self.embedded } else { &self.ros }.clone().try_acquire_owned().ok();
        if permit.is_none() {
            warn!(target: LOG_TARGET, is_embedded, "too many replication handshakes; rejecting a connection");
        }
        permit
    }
}

impl Attacher {
    /// Runs a handshake on its own thread. Permits bound the number of threads, and each socket operation has a
    /// timeout.
    ///
    /// `restricted` names a user that may attach only embedded replicas.
    pub(crate) fn spawn(self: &Arc<Self>, stream: Stream, restricted: Option<String>) {
        let Some(permit) = self.handshakes.permit(restricted.is_some()) else { return };
        let attacher = self.clone();
        let spawned =
            std::thread::Builder::new().name("attach".into()).stack_size(STACK_BYTES).spawn(move || {
                if let Err(error) = attacher.handshake(stream, restricted, permit) {
                    warn!(target: LOG_TARGET, %error, "replication handshake failed");
                }
            });
        if let Err(error) = spawned {
            warn!(target: LOG_TARGET, %error, "cannot start a replication handshake thread");
        }
    }

    fn handshake(
        &self,
        mut stream: Stream,
        restricted: Option<String>,
        permit: OwnedSemaphorePermit,
    ) -> Result<(), AttachError> {
        stream.set_timeout(Some(STEP_MAX))?;
        let embedded = &self.committer.replicas.embedded;
        let tracked = match (&stream, &restricted) {
            (Stream::Tcp(wire), Some(_)) => Some(embedded.track(wire.socket())?),
            _ => None,
        };
        let bytes_max = if restricted.is_some() { RESTRICTED_HELLO_BYTES_MAX } else { u64::MAX };
        let WithFormats { value: first, formats, .. } = receive(&mut (&mut stream).take(bytes_max))?;
        let hello = match first {
            ToRw::Hello(hello) => hello,
            ToRw::Join { token } => {
                let Stream::Tcp(stream) = stream else { return Err(AttachError::JoinsNothing) };
                return self.pending_links.deliver(token, SecondConnection::Tcp(stream));
            }
            ToRw::Attach(_) | ToRw::Probe { .. } | ToRw::Checkpoint { .. } => {
                return self.refuse(&mut stream, Refusal::Invalid, "expected a hello message".into());
            }
        };
        let format = formats.of(hello.node);
        match (stream, restricted) {
            (Stream::Tcp(wire), _) if hello.is_embedded() => {
                drop(permit);
                let Some(_permit) = self.handshakes.permit(true) else { return Ok(()) };
                let _tracked = tracked.map_or_else(|| embedded.track(wire.socket()), Ok)?;
                self.embedded_handshake(wire, hello, format)
            }
            (_, Some(user)) => Err(AttachError::Denied(user)),
            (Stream::Tcp(wire), None) if hello.is_for_layers() => {
                self.layers.serve(wire, LogPrefix::new(self.wal.appended(), self.wal.identity()));
                Ok(())
            }
            (stream, None) => self.ro_handshake(stream, hello, format),
        }
    }

    fn ro_handshake(&self, mut stream: Stream, hello: Hello, format: u32) -> Result<(), AttachError> {
        if let Some((refusal, message)) = self.check_cluster(&hello).or_else(|| self.duplicate(&hello)) {
            return self.refuse(&mut stream, refusal, message);
        }
        // This guard blocks a format upgrade until the member list has recorded the RO's format. A peer without a log
        // may only be probing, so it is checked when it requests data.
        let _joining = if hello.keeps_log { self.admit(&mut stream, &hello, format)? } else { None };
        let (pledged, ours) = (hello.pledged, self.wal.epoch());
        if pledged > ours && self.promised_max.fetch_max(pledged.get(), Ordering::Relaxed) < pledged.get() {
            warn!(
                target: LOG_TARGET,
                ro = %hello.name, %pledged, %ours,
                "an RO has promised a later epoch; if no promotion completes, run `headwater switchover` \
                 or `headwater promote`"
            );
        }
        let mut welcome = self.welcome.clone();
        let list = self.members.join(&hello, format).map_err(io::Error::other)?;
        welcome.members = list.value.clone();
        let handshake_revision = welcome.members.revision;
        (welcome.verbs, welcome.no_verbs) = self.verbs.offer();
        send(&mut stream, &list.with(ToRo::Welcome(Box::new(welcome))))?;
        let Some(WithFormats { value: request, last_write, .. }) = next_request(&mut stream, u64::MAX)?
        else {
            return Ok(());
        };
        let attach = match request {
            ToRw::Attach(attach) => attach,
            ToRw::Probe { transport } => return self.probe(stream, transport),
            ToRw::Checkpoint { from, have } => {
                let _reader = self.admit(&mut stream, &hello, format)?;
                return self.send_checkpoint(&hello, stream, from, have);
            }
            _ => return self.refuse(&mut stream, Refusal::Invalid, "expected an attach message".into()),
        };
        let reader = self.admit(&mut stream, &hello, format)?;
        let (shipper, start) = self.open(stream, hello.clone(), handshake_revision, attach, last_write)?;
        self.committer.replicas.add(shipper.replica.clone(), move || {
            shipper.run(start);
            drop(reader);
        })?;
        // Join again: a node with the same id may have replaced this RO's member entry before it was attached (F3).
        self.members.join(&hello, format).map_err(io::Error::other)?;
        Ok(())
    }

    /// Checks the peer's history (E1) and opens its link. Returns its shipper, and the LSN at which that starts.
    fn open(
        &self,
        mut stream: Stream,
        hello: Hello,
        handshake_revision: u64,
        attach: Attach,
        last_write: Option<LogPosition>,
    ) -> Result<(Shipper, Lsn), AttachError> {
        let is_embedded = matches!(stream, Stream::Embedded(..));
        let keeps = match self.check_history(&hello, &attach.stand)? {
            Ok(keeps) => keeps,
            Err((refusal, message)) => {
                if refusal == Refusal::Diverged && !is_embedded {
                    self.refused_history.store(true, Ordering::Relaxed);
                    self.record_loss(attach.stand.applied.lsn, last_write);
                }
                return self.refuse(&mut stream, refusal, message);
            }
        };
        let from = if keeps { attach.stand.received } else { attach.stand.applied };
        let start = self.wal.history().next_start(from.lsn);
        let progress_region = Region::create("headwater-progress", progress::WORDS)?;
        progress_region.words()[progress::RECEIVED].store(start.get(), Ordering::Release);
        progress_region.words()[progress::APPLIED].store(attach.stand.applied.lsn.get(), Ordering::Release);
        let exports = vec![
            Export { id: region::TIMESTAMPS, region: self.table.clone(), access: Access::Read },
            Export { id: region::PROGRESS, region: progress_region.clone(), access: Access::Write },
        ];
        let silence_max = self.welcome.lease() * SILENT_LEASES;
        let access =
            if let Stream::Tcp(wire) | Stream::Embedded(wire, _) = &stream { wire.access() } else { None };
        let link = self.link(stream, attach.transport, keeps, exports, silence_max, self.rdma_tos)?;
        if let Some(access) = &access {
            let link = Arc::downgrade(&link);
            access.on_revoke(move || link.upgrade().iter().for_each(|link| link.close()));
        }
        let shipper = self.shipper(hello, handshake_revision, attach, start, link, progress_region);
        Ok((Shipper { is_embedded, _access: access, ..shipper }, start))
    }

    /// Refuses an RO that cannot read the log's format.
    fn admit(
        &self,
        stream: &mut Stream,
        hello: &Hello,
        format: u32,
    ) -> Result<Option<OldReader>, AttachError> {
        let admitted = self.committer.writer.gate.admit(hello, format);
        admitted.or_else(|message| self.refuse(stream, Refusal::Invalid, message))
    }

    /// Accepts the peer's request, and opens a link over `transport`.
    fn link(
        &self,
        mut stream: Stream,
        transport: Transport,
        keeps: bool,
        exports: Vec<Export>,
        silence_max: Duration,
        expected_tos: Option<u8>,
    ) -> Result<Arc<dyn Link>, AttachError> {
        let token = Uuid::new_v4();
        let second = self.pending_links.expect(token);
        let joined =
            send(&mut stream, &ToRo::Attached { token, keeps }).map_err(AttachError::from).and_then(|()| {
                let second = || second.recv_timeout(STEP_MAX).map_err(|_| AttachError::NotJoined);
                match (transport, stream) {
                    (Transport::Shm, Stream::Unix(stream)) => {
                        Ok(headwater_rdma::shm::link(stream, exports, STEP_MAX)?)
                    }
                    (Transport::Shm, Stream::Embedded(_, Some(listener))) => {
                        let (stream, words) =
                            (embedded::accept(&listener, token)?, self.log_region.words().len());
                        Ok(headwater_rdma::shm::link_untrusted(stream, exports, STEP_MAX, words)?)
                    }
                    (Transport::Tcp, Stream::Tcp(out) | Stream::Embedded(out, _)) => match second()? {
                        SecondConnection::Tcp(agent) => {
                            Ok(headwater_rdma::tcp::link(out, agent, exports, silence_max)?)
                        }
                        SecondConnection::Verbs(_) => Err(AttachError::OtherTransport),
                    },
                    (Transport::Verbs, Stream::Tcp(stream) | Stream::Embedded(stream, _)) => {
                        match second()? {
                            SecondConnection::Verbs(request) => {
                                check_tos(&request, expected_tos);
                                let side = verbs::Side::Accepting(request);
                                Ok(verbs::link_with_lease(
                                    side,
                                    stream,
                                    exports,
                                    silence_max,
                                    self.welcome.lease(),
                                )?)
                            }
                            SecondConnection::Tcp(_) => Err(AttachError::OtherTransport),
                        }
                    }
                    _ => Err(AttachError::OtherTransport),
                }
            });
        self.pending_links.cancel(&token);
        joined
    }

    /// Opens a link for a transport probe, and keeps it until the peer closes it or `STEP_MAX` has passed.
    fn probe(&self, stream: Stream, transport: Transport) -> Result<(), AttachError> {
        let words = Region::create("headwater-probe", PROBE_WORDS)?;
        let export = Export { id: region::PROBE, region: words.clone(), access: Access::Read };
        // Expect no particular type of service, because `headwater doctor` probes with the system's default.
        let link = self.link(stream, transport, false, vec![export], STEP_MAX, None)?;
        let until = Instant::now() + STEP_MAX;
        loop {
            let seen = words.rings();
            let left = until.saturating_duration_since(Instant::now());
            if link.closed() || left.is_zero() {
                return Ok(());
            }
            words.sleep(seen, left);
        }
    }

    fn shipper(
        &self,
        hello: Hello,
        handshake_revision: u64,
        attach: Attach,
        start: Lsn,
        link: Arc<dyn Link>,
        progress: Arc<Region>,
    ) -> Shipper {
        let replica = Arc::new(Replica {
            node: hello.node,
            name: hello.name,
            address: hello.address,
            keeps_log: hello.keeps_log,
            handshake_revision,
            why: attach.why,
            link,
            progress,
            shipped: AtomicU64::new(start.get()),
            from_segments: AtomicBool::new(false),
            last_seen: Mutex::new(Instant::now()),
            claims: Mutex::default(),
        });
        Shipper {
            replica,
            wal: self.wal.clone(),
            log_region: self.log_region.clone(),
            committer: self.committer.clone(),
            members: self.members.clone(),
            heartbeat: self.welcome.lease() / 4,
            stop: self.stop.clone(),
            closing: self.closing.clone(),
            fence: self.fence.clone(),
            busy_poll: self.busy_poll,
            is_embedded: false,
            _access: None,
        }
    }

    fn refuse<T>(&self, stream: &mut Stream, refusal: Refusal, message: String) -> Result<T, AttachError> {
        send(stream, &ToRo::Refused { refusal, message: message.clone(), rw: String::new() })?;
        Err(AttachError::Refused(refusal, message))
    }
}

/// Accepts local ROs on the Unix socket until the role ends.
pub(crate) fn accept_local(listener: std::os::unix::net::UnixListener, attacher: &Arc<Attacher>) {
    for stream in listener.incoming() {
        if attacher.stop.is_stopped() {
            info!(target: LOG_TARGET, "shared memory listener stopped");
            return;
        }
        match stream {
            Ok(stream) => attacher.spawn(Stream::Unix(stream), None),
            Err(error) => {
                warn!(target: LOG_TARGET, %error, "cannot accept a shared memory connection");
                // The process lacks file descriptors or memory, so an immediate retry would spin.
                std::thread::sleep(ACCEPT_PAUSE);
            }
        }
    }
}

//! The replication handshake: identifies an RO, checks that its history is a prefix of the RW's (E1), and
//! sets up the transport.

mod checkpoint;
mod checks;
mod embedded;
mod link;
mod offer;
mod standby;
mod stream;

use std::any::Any;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use headwater_node::memory::Memory;
use headwater_node::{ACCEPT_PAUSE, ConnectionPermits, Stop};
use headwater_protocol::Lsn;
use headwater_protocol::regions::progress;
use headwater_protocol::replication::{
    Attach, DENIED, Hello, Refusal, SILENT_LEASES, STEP_MAX, ToRo, ToRw, Welcome, receive, send,
};
use headwater_rdma::{Link, Region};
use headwater_shard_log::ShardLog;
use headwater_storage::{LogPrefix, Sender};
use headwater_wal::Wal;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;
use tracing::{info, warn};

use crate::authority::Authority;
use crate::membership::members::Members;
use crate::replication::rdma_listener::RdmaListener;
use crate::replication::replicas::{Replica, Replicas};
use crate::replication::ship::threads::{STACK_BYTES, Shippers};
use crate::replication::ship::{ShipTask, Shipper};
use crate::write::commit::Committer;
use link::{LinkRequest, close_on_revoke};
pub(crate) use link::{PendingLinks, SecondConnection};
use standby::Standby;
pub(crate) use standby::StandbyLinks;
pub(crate) use stream::Stream;
use stream::next_request;

/// The limit on concurrent handshakes. An RO on tcp briefly needs two.
const HANDSHAKES_MAX: usize = 256;
/// The longest first message of a user that may not attach an RO.
const RESTRICTED_HELLO_BYTES_MAX: u64 = 4096;

/// The state that all replication handshakes of one epoch share.
pub(crate) struct Attacher {
    pub(crate) welcome: Welcome,
    pub(crate) wal: Arc<Wal>,
    /// The memory of the WAL's ring buffer.
    pub(crate) log_region: Arc<Region>,
    pub(crate) table: Arc<Region>,
    pub(crate) committer: Arc<Committer>,
    pub(crate) authority: Arc<Authority>,
    pub(crate) log: Arc<ShardLog>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) stop: Stop,
    pub(crate) closing: Stop,
    pub(crate) pending_links: PendingLinks,
    pub(crate) standby: StandbyLinks,
    pub(crate) verbs: RdmaListener,
    /// The setting `rdma` is not off.
    pub(crate) is_rdma_enabled: bool,
    /// The type of service that ROs are expected to choose.
    pub(crate) rdma_tos: Option<u8>,
    pub(crate) shippers: Arc<Shippers>,
    /// The runtime of the clients' sessions.
    pub(crate) sessions: Handle,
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
    #[error("the standby link is unproven: {0}")]
    Unproven(#[from] headwater_rdma::ProofError),
    #[error("the standby link that the replica names has closed")]
    NoStandby,
    #[error("the connection matches no pending replication handshake")]
    JoinsNothing,
    #[error("the RO's connections do not match the transport that it requested")]
    OtherTransport,
    #[error("{0}{DENIED}: that needs the cluster secret or an admin of all shards")]
    Denied(String),
}

/// A link whose replica is not yet listed as attached.
struct OpenLink {
    shipper: Shipper,
    /// The LSN at which shipping starts.
    start: Lsn,
    /// The unsent response to an attach with a standby link. Opening any other link has sent it.
    response: Option<(Stream, ToRo)>,
}

/// Ends a task together with a link.
struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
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
            warn!(is_embedded, "too many replication handshakes; rejecting a connection");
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
                    warn!(%error, "replication handshake failed");
                }
            });
        if let Err(error) = spawned {
            warn!(%error, "cannot start a replication handshake thread");
        }
    }

    fn handshake(
        &self,
        mut stream: Stream,
        restricted: Option<String>,
        permit: OwnedSemaphorePermit,
    ) -> Result<(), AttachError> {
        stream.set_timeout(Some(STEP_MAX))?;
        let embedded = &self.replicas.embedded;
        let tracked = match (&stream, &restricted) {
            (Stream::Tcp(wire), Some(_)) => Some(embedded.track(wire.socket())?),
            _ => None,
        };
        let bytes_max = if restricted.is_some() { RESTRICTED_HELLO_BYTES_MAX } else { u64::MAX };
        let first: ToRw = receive(&mut (&mut stream).take(bytes_max))?;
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
        match (stream, restricted) {
            (Stream::Tcp(wire), _) if hello.is_embedded() => {
                drop(permit);
                let Some(_permit) = self.handshakes.permit(true) else { return Ok(()) };
                let _tracked = tracked.map_or_else(|| embedded.track(wire.socket()), Ok)?;
                self.embedded_handshake(wire, hello)
            }
            (_, Some(user)) => Err(AttachError::Denied(user)),
            (Stream::Tcp(wire), None) if hello.is_for_layers() => {
                self.layers.serve(wire, LogPrefix::new(self.wal.appended(), self.wal.identity()));
                Ok(())
            }
            (stream, None) => self.ro_handshake(stream, hello),
        }
    }

    fn ro_handshake(&self, mut stream: Stream, hello: Hello) -> Result<(), AttachError> {
        if let Some((refusal, message)) = self.check_cluster(&hello).or_else(|| self.duplicate(&hello)) {
            return self.refuse(&mut stream, refusal, message);
        }
        let (pledged, ours) = (hello.pledged, self.wal.epoch());
        if pledged > ours && self.promised_max.fetch_max(pledged.get(), Ordering::Relaxed) < pledged.get() {
            warn!(
                ro = %hello.name, %pledged, %ours,
                "an RO has promised a later epoch; if no promotion completes, run `headwater switchover` \
                 or `headwater promote`"
            );
        }
        let list = self.members.join(&hello).map_err(io::Error::other)?;
        let mut welcome = self.welcome.clone();
        welcome.set_member_list(list);
        let handshake_revision = welcome.members.revision;
        (welcome.verbs, welcome.no_verbs) = self.verbs.offer();
        send(&mut stream, &ToRo::Welcome(self.with_fabric(welcome)))?;
        let Some(request) = next_request(&mut stream, u64::MAX)? else {
            return Ok(());
        };
        let attach = match request {
            ToRw::Attach(attach) => attach,
            ToRw::Probe { transport, standby: true } => {
                return self.stand_by(stream, &hello, transport, None);
            }
            ToRw::Checkpoint { from, have } => return self.send_checkpoint(&hello, stream, from, have),
            _ => return self.refuse(&mut stream, Refusal::Invalid, "expected an attach message".into()),
        };
        let standby = self.standby.take(attach.link, &hello)?;
        let link = self.open(stream, hello.clone(), handshake_revision, attach, standby)?;
        self.start_shipping(link, ())?;
        // Join again: a node with the same id may have replaced this RO's member entry before it was attached (F3).
        self.members.join(&hello).map_err(io::Error::other)?;
        Ok(())
    }

    /// Checks the peer's history (E1) and opens its link, unless it has a `standby` one.
    fn open(
        &self,
        mut stream: Stream,
        hello: Hello,
        handshake_revision: u64,
        attach: Attach,
        standby: Option<Standby>,
    ) -> Result<OpenLink, AttachError> {
        let is_embedded = matches!(stream, Stream::Embedded(..));
        let keeps = match self.check_history(&hello, &attach.stand)? {
            Ok(keeps) => keeps,
            Err((refusal, message)) => {
                if refusal == Refusal::Diverged && !is_embedded {
                    self.refused_history.store(true, Ordering::Relaxed);
                    self.record_loss(attach.stand.applied.lsn, attach.last_write);
                }
                return self.refuse(&mut stream, refusal, message);
            }
        };
        let from = if keeps { attach.stand.received } else { attach.stand.applied };
        let start = self.wal.history().next_start(from.lsn);
        let access = stream.access();
        let set_positions = |progress: &Region| {
            progress.words()[progress::RECEIVED].store(start.get(), Ordering::Release);
            progress.words()[progress::APPLIED].store(attach.stand.applied.lsn.get(), Ordering::Release);
        };
        // The positions are set before the response, after which the peer writes them.
        let mut response = None;
        let (link, progress_region) = match standby {
            Some(Standby { link, progress, token, .. }) => {
                set_positions(&progress);
                response = Some((stream, ToRo::Attached { token, keeps }));
                (link, progress)
            }
            None => {
                let (exports, progress) = self.exports()?;
                set_positions(&progress);
                let timeout = self.welcome.lease() * SILENT_LEASES;
                let request = LinkRequest {
                    transport: attach.transport,
                    keeps,
                    exports,
                    timeout,
                    expected_tos: self.rdma_tos,
                };
                (self.link(stream, request)?.0, progress)
            }
        };
        close_on_revoke(access.as_ref(), &link);
        let shipper = self.shipper(hello, handshake_revision, attach, start, link, progress_region);
        Ok(OpenLink { shipper: Shipper { is_embedded, _access: access, ..shipper }, start, response })
    }

    /// Lists the replica as attached, and starts its shipper. `resources` last as long as the link.
    fn start_shipping(&self, link: OpenLink, resources: impl Any + Send) -> Result<(), AttachError> {
        let OpenLink { shipper, start, response } = link;
        let replica = &shipper.replica;
        if shipper.is_embedded {
            self.replicas.embedded.add(replica).inspect_err(|_| replica.link.close())?;
        } else {
            self.replicas.add(replica)?;
        }
        let asking = replica.keeps_log.then(|| {
            let confirmations = self.authority.confirmations().clone();
            AbortOnDrop(self.sessions.spawn(confirmations.ask(Arc::downgrade(replica))).abort_handle())
        });
        // After an error below, dropping the task closes the link and removes the replica again.
        let task = ShipTask::new(shipper, start, (resources, asking));
        // Invariant: the new link is listed before the response, on which the replica closes its previous one. An RO
        // that switches therefore never counts as detached (S6).
        if let Some((mut stream, message)) = response {
            send(&mut stream, &message)?;
        }
        Ok(self.shippers.run(task)?)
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
            confirmed_at: Mutex::default(),
            claims: Mutex::default(),
        });
        Shipper {
            replica,
            wal: self.wal.clone(),
            log_region: self.log_region.clone(),
            committer: self.committer.clone(),
            members: self.members.clone(),
            heartbeat: self.welcome.lease() / 4,
            authority: self.authority.clone(),
            replicas: self.replicas.clone(),
            closing: self.closing.clone(),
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
            info!("shared memory listener stopped");
            return;
        }
        match stream {
            Ok(stream) => attacher.spawn(Stream::Unix(stream), None),
            Err(error) => {
                warn!(%error, "cannot accept a shared memory connection");
                // The process lacks file descriptors or memory, so an immediate retry would spin.
                std::thread::sleep(ACCEPT_PAUSE);
            }
        }
    }
}

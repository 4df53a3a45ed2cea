//! The handshake of an embedded replica (`headwater_protocol::embedded`). It changes nothing that ROs depend on (M1).

use std::io::{self, BufWriter, Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::sync::Arc;

use headwater_node::ConnectionPermit;
use headwater_node::memory::BufferCharge;
use headwater_protocol::embedded::{MESSAGE_BYTES_MAX, NAME_BYTES_MAX, Request, Selection};
use headwater_protocol::formats::Formats;
use headwater_protocol::replication::{
    Attach, Hello, Refusal, STEP_MAX, ToRo, ToRw, Transport, Welcome, send,
};
use headwater_security::Wire;
use headwater_shard_log::copy;
use tracing::info;
use uuid::{Builder, Uuid, Version};

use super::standby::Charge;
use super::{AttachError, Attacher, Stream, next_request};

/// The buffers and stacks of one handshake or link, charged to the memory for clients (C4).
const MEMORY_BYTES: u64 = 1 << 20;
/// The file descriptors of one handshake or link. Each takes a connection permit.
const FILES: u32 = 3;
/// What a verbs link needs beyond those: its event channels, and the timer of its read deadline.
const VERBS_FILES: u32 = 4;

impl Attacher {
    pub(super) fn embedded_handshake(&self, wire: Wire, hello: Hello) -> Result<(), AttachError> {
        let formats = Formats::own(hello.node);
        let address = wire.socket().peer_addr()?.to_string();
        // Use a UUID version that no node has, so that no RO can inherit this replica's read lease suspension.
        let node = Builder::from_bytes(hello.node.into_bytes()).with_version(Version::Custom).into_uuid();
        let hello = Hello { node, address, keeps_log: false, ..hello };
        // Offer no shm under an address space limit: each link maps a ring buffer that the memory plan does not cover.
        let shm = self.memory.plan().limits.address_space.is_none().then(listen).and_then(Result::ok);
        let (shm_socket, listener) = shm.unzip();
        let mut stream = Stream::Embedded(wire, listener);
        if let Some((refusal, message)) = self.check_embedded(&hello) {
            return self.refuse(&mut stream, refusal, message);
        }
        let resources =
            self.reserve(FILES).or_else(|why| self.refuse(&mut stream, Refusal::Stopping, why))?;
        let mut welcome = self.welcome.clone();
        (welcome.members, welcome.shm_socket) = (self.members.list(), shm_socket);
        (welcome.verbs, welcome.no_verbs) = self.verbs.offer();
        // A verbs link takes twice the memory, for a staging buffer and a read buffer. The replica then
        // attaches with it in another handshake.
        let has_room = || self.reserve(VERBS_FILES).and_then(|_link| self.reserve(FILES));
        let shortage = if welcome.verbs.is_empty() { None } else { has_room().err() };
        if let Some(why) = &shortage {
            welcome.verbs = Vec::new();
            welcome.no_verbs = why.clone();
        }
        let mut message = self.with_fabric(Welcome { formats, ..welcome });
        // The replica must not blame the fabric for a shortage.
        message.fabric.take_if(|_| shortage.is_some());
        send(&mut stream, &ToRo::Welcome(message))?;

        let Some(request) = next_request(&mut stream, MESSAGE_BYTES_MAX)? else { return Ok(()) };
        let token = if let Request::Link(ToRw::Attach(attach)) = &request { attach.link } else { None };
        let mut standby = self.standby.take(token, &hello)?;
        let for_verbs: Option<Charge> = match (&mut standby, &request) {
            (Some(standby), _) => standby.charge.take(),
            (None, Request::Link(ToRw::Probe { transport, .. } | ToRw::Attach(Attach { transport, .. })))
                if *transport == Transport::Verbs =>
            {
                // Not a refusal, after which the replica would try no other transport.
                Some(Box::new(self.reserve(VERBS_FILES).map_err(io::Error::other)?))
            }
            _ => None,
        };
        match request {
            Request::Copy(selection) => Ok(self.send_copy(&hello, &selection, stream)?),
            Request::Link(ToRw::Probe { transport, standby: true }) => {
                self.stand_by(stream, &hello, transport, for_verbs)
            }
            Request::Link(ToRw::Attach(attach)) => {
                let link = self.open(stream, hello, 0, attach, standby)?;
                self.start_shipping(link, (resources, for_verbs))
            }
            _ => self.refuse(&mut stream, Refusal::Invalid, "expected an attach message".into()),
        }
    }

    /// The reason to refuse an embedded replica, if any. Temporary refusals use `Stopping`, so that it retries.
    fn check_embedded(&self, hello: &Hello) -> Option<(Refusal, String)> {
        let embedded = &self.replicas.embedded;
        Some(if hello.name.len() > NAME_BYTES_MAX {
            (Refusal::Invalid, format!("the replica's name exceeds {NAME_BYTES_MAX} bytes"))
        } else if !embedded.has_room_for(hello.node) {
            let refusal = if embedded.max == 0 { Refusal::Invalid } else { Refusal::Stopping };
            (refusal, format!("it serves at most {} embedded replicas; raise embedded_max", embedded.max))
        } else if self.authority.may_read_committed().is_err() {
            (Refusal::Stopping, "it has just started, and its ROs have not confirmed its log yet".into())
        } else {
            return self.check_cluster(hello);
        })
    }

    /// Sends the selected shards from memory.
    fn send_copy(&self, hello: &Hello, selection: &Selection, stream: Stream) -> io::Result<()> {
        let (committer, mut out) = (&self.committer, BufWriter::with_capacity(64 << 10, stream));
        let from = committer.last();
        info!(replica = %hello.name, from = %from.lsn, "sending a copy of the state");
        self.replicas.embedded.retain(hello.node, Some(from.lsn));
        send(&mut out, &from)
            .and_then(|()| copy::write(&self.log, selection, &mut out, || committer.published_after_batch()))
            .and_then(|()| out.flush())
            .inspect_err(|_| self.replicas.embedded.retain(hello.node, None))
    }

    /// Charges one handshake or link like a client. Links cannot be shed, so they get only half of the memory.
    fn reserve(&self, files: u32) -> Result<(BufferCharge, ConnectionPermit, Arc<()>), String> {
        let permits =
            self.permits.take_many(files).ok_or("it has too many connections; raise connections_max")?;
        let reservation = self.replicas.embedded.reservation.clone();
        if (Arc::strong_count(&reservation) as u64 - 1) * MEMORY_BYTES > self.memory.client_bytes().1 / 2 {
            return Err("embedded replicas use half of its memory for clients; give it more memory".into());
        }
        let mut charge = self.memory.reserved_account().charge();
        charge.raise_to(MEMORY_BYTES).map_err(|error| error.to_string())?;
        Ok((charge, permits, reservation))
    }
}

/// Binds an abstract Unix socket for one handshake. Unlike `rw.sock`, it needs no access to the data directory.
fn listen() -> io::Result<(String, UnixListener)> {
    let name = format!("headwater-{}", Uuid::new_v4());
    let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
    listener.set_nonblocking(true)?;
    Ok((name, listener))
}

/// Takes the waiting connection. Any local process can connect, so it must present `token`.
pub(super) fn accept(listener: &UnixListener, token: Uuid) -> Result<UnixStream, AttachError> {
    let ((mut stream, _), mut presented) = (listener.accept()?, [0; 16]);
    stream.set_read_timeout(Some(STEP_MAX))?;
    stream.read_exact(&mut presented)?;
    if presented == *token.as_bytes() { Ok(stream) } else { Err(AttachError::JoinsNothing) }
}

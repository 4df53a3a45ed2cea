//! A native connection, from its handshake to the thread that serves it.
//!
//! It starts on the listener thread, so that peers and operators wait for no client. An RO's connection then goes to
//! replication. A client's moves to the session threads at its first request other than a status request or a control
//! command, and stays there.
//!
//! Invariant (C2): however many clients connect or poll, the listener thread checks its sockets after each TLS key exchange,
//! and after each turn of a client that is not an admin. A probe, or a control command whose connection has had its
//! key exchange, therefore waits for few of them.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use headwater_protocol::frame::{
    CLIENT, FLAGS_AT, OPENING_BYTES, REPLICATION, VERSIONS, opening, read_opening,
};
use headwater_protocol::replication::{DENIED, Refusal, ToRo, send};
use headwater_protocol::text::Name;
use headwater_security::{Guard, Principal, Role, Stream, Wire, into_wire, take};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use crate::native::session::{Lane, Limits, Session};
use crate::pace::{Sliced, next_slice};
use crate::{ConnectionPermit, ConnectionPermits, Gate, Service, Stop};

/// The timeout of the connection handshake, including TLS and authentication.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The permits for [`Lane::Reserved`], so that a node at `connections_max` can still take part in a promotion.
const ADMIN_PERMITS: usize = 32;

/// What a listener's connections have in common.
pub(super) struct Acceptor<S> {
    service: Arc<S>,
    guard: Guard,
    tls: Option<TlsAcceptor>,
    permits: ConnectionPermits,
    admin_permits: Arc<Semaphore>,
    limits: Arc<Limits>,
    sessions: Handle,
    stop: Stop,
}

/// An accepted connection.
struct Handshake {
    stream: Stream<TcpStream>,
    protocol: [u8; 8],
    principal: Principal,
}

impl<S: Service> Acceptor<S> {
    pub(super) fn new(
        service: Arc<S>,
        limits: Limits,
        permits: ConnectionPermits,
        guard: Guard,
        sessions: Handle,
        stop: Stop,
    ) -> Acceptor<S> {
        Acceptor {
            service,
            tls: guard.certificate.as_ref().map(|certificate| certificate.acceptor(&[])),
            guard,
            permits,
            admin_permits: Arc::new(Semaphore::new(ADMIN_PERMITS)),
            limits: Arc::new(limits),
            sessions,
            stop,
        }
    }

    /// Holds the connection's permit until its session has ended, on whichever thread.
    pub(super) async fn receive(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        mut permit: ConnectionPermit,
    ) -> io::Result<()> {
        // Boxed, so that this future's memory is freed when the session moves to a session thread.
        match Box::pin(self.serve_on_listener(stream, peer, &mut permit)).await? {
            Some(moved) => moved.await?,
            None => Ok(()),
        }
    }

    /// Returns the session's task if it continues on a session thread.
    async fn serve_on_listener(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        permit: &mut ConnectionPermit,
    ) -> io::Result<Option<JoinHandle<io::Result<()>>>> {
        stream.set_nodelay(true)?;
        let handshake = tokio::select! {
            handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.handshake(stream, peer, permit)) => handshake??,
            () = self.stop.stopped() => None,
        };
        let Some(Handshake { mut stream, protocol, principal }) = handshake else { return Ok(None) };
        if protocol != CLIENT {
            return self.attach(into_wire(stream)?, principal).map(|()| None);
        }
        let memory = &self.limits.memory;
        let stop = self.stop.clone();
        let reserved = || (memory.reserved_account(), Lane::Reserved { since: Instant::now() });
        let (account, lane) = match self.permits.is_shared(permit).then(|| memory.account()) {
            Some(Ok(account)) => (account, Lane::Control),
            Some(Err(_)) => {
                let Ok(admin_permit) = self.admin_permits.clone().try_acquire_owned() else {
                    self.permits.report_rejection(peer);
                    return Ok(None);
                };
                *permit = admin_permit;
                reserved()
            }
            None => reserved(),
        };
        let is_admin = principal.role == Role::Admin;
        let gate = Gate::new(Some(principal.into()), account).until_revoked(&self.guard);
        let mut session = Session::new(gate, self.service.clone(), self.limits.clone());
        {
            let running = pin!(session.run(&mut stream, lane, &stop));
            if is_admin { running.await? } else { in_turns(running).await? }
        }
        if !session.is_paused() {
            return Ok(None);
        }
        if lane != Lane::Control {
            self.permits.report_rejection(peer);
            session.stop();
            return session.run(&mut stream, lane, &stop).await.map(|()| None);
        }
        let moved = async move { session.run(&mut reregister(stream)?, Lane::Data, &stop).await };
        Ok(Some(self.sessions.spawn(Sliced::new(moved))))
    }

    /// Passes a replication connection to the role, if its user may replicate.
    fn attach(&self, mut stream: Wire, principal: Principal) -> io::Result<()> {
        if let Some(users) = self.guard.users.as_ref().filter(|_| principal.may_embed()) {
            stream.set_access(users.track(&principal, true));
        }
        if principal.may_attach() {
            self.service.attach(stream);
        } else if stream.access().is_some() {
            self.service.attach_restricted(stream, principal.name);
        } else {
            let message = format!(
                "user {}{DENIED}: an embedded replica needs the role replica, writer or admin, for all shards, \
                 and an RO needs the cluster secret",
                Name(&principal.name)
            );
            // This blocking write cannot stall the listener thread, because the message fits the socket's buffer.
            send(
                &mut stream,
                &ToRo::Refused { refusal: Refusal::Invalid, message: message.clone(), rw: String::new() },
            )?;
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        Ok(())
    }

    /// Runs the connection handshake. Returns `None` if there is no permit for the client.
    async fn handshake(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        permit: &mut ConnectionPermit,
    ) -> io::Result<Option<Handshake>> {
        if self.tls.is_some() {
            // The key exchange starts at the first byte.
            stream.peek(&mut [0]).await?;
            next_slice().await;
        }
        let mut stream = take(stream, self.tls.as_ref()).await?;
        let mut bytes = [0; OPENING_BYTES];
        stream.read_exact(&mut bytes).await?;
        let (protocol, theirs) = read_opening(&bytes);
        if protocol != CLIENT && protocol != REPLICATION {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "unknown protocol preamble"));
        }
        // Replicas may keep a reserved permit. A client must exchange it, so that clients cannot lock replicas out.
        if protocol == CLIENT && !self.permits.is_shared(permit) {
            let Some(other) = self.permits.take(&self.admin_permits) else {
                self.permits.report_rejection(peer);
                return Ok(None);
            };
            *permit = other;
        }
        // Send this node's preamble even if the versions do not match, so that the peer can report the mismatch.
        let mut ours = opening(protocol);
        let (flags, admitted) = self.guard.flags(&stream, peer, &bytes);
        ours[FLAGS_AT] = flags;
        stream.write_all(&ours).await?;
        stream.flush().await?;
        let agreed = match VERSIONS.common(theirs) {
            None => Err(format!("protocol mismatch: the peer supports {theirs}, this node {VERSIONS}")),
            Some(_) => admitted.map_err(str::to_owned),
        };
        if let Err(why) = agreed {
            stream.shutdown().await?;
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        let principal = self.guard.authenticate(&mut stream).await?;
        Ok(Some(Handshake { stream, protocol, principal }))
    }
}

/// Runs `task`, which waits for its turn whenever it is woken.
async fn in_turns<F: Future>(mut task: Pin<&mut F>) -> F::Output {
    let mut turn = pin!(next_slice());
    poll_fn(|cx| {
        if turn.as_mut().poll(cx).is_pending() {
            return Poll::Pending;
        }
        turn.set(next_slice());
        task.as_mut().poll(cx)
    })
    .await
}

/// Makes the current runtime drive the socket. Otherwise the listener thread would relay every request's wake-up.
fn reregister(mut stream: Stream<TcpStream>) -> io::Result<Stream<TcpStream>> {
    match stream {
        Stream::Plain(socket) => return TcpStream::from_std(socket.into_std()?).map(Stream::Plain),
        Stream::Encrypted(ref mut tls) => {
            // A TLS stream cannot be rebuilt from its parts, so a duplicate replaces its socket.
            let socket = tls.get_mut().0;
            *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        }
    }
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn a_control_command_overtakes_the_requests_of_many_clients() {
        const CLIENTS: usize = 100;
        let served = Arc::new(AtomicUsize::new(0));
        let mut peers = Vec::new();
        let mut connect = || {
            let (peer, node) = std::os::unix::net::UnixStream::pair().unwrap();
            node.set_nonblocking(true).unwrap();
            peers.push(peer);
            UnixStream::from_std(node).unwrap()
        };
        let clients = Vec::from_iter((0..CLIENTS).map(|_| {
            let mut socket = connect();
            let served = served.clone();
            tokio::spawn(Sliced::new(async move {
                let session = async {
                    served.fetch_add(1, Relaxed);
                    socket.read_u8().await.unwrap();
                    served.fetch_add(1, Relaxed);
                };
                in_turns(pin!(session)).await;
            }))
        }));
        let mut socket = connect();
        let seen = served.clone();
        let command = tokio::spawn(async move { socket.read_u8().await.map(|_| seen.load(Relaxed)) });
        while served.load(Relaxed) < CLIENTS {
            tokio::task::yield_now().await;
        }
        // The command arrives last.
        peers.iter_mut().for_each(|peer| peer.write_all(b"!").unwrap());
        assert!(command.await.unwrap().unwrap() <= CLIENTS + 2);
        futures_util::future::try_join_all(clients).await.unwrap();
    }
}

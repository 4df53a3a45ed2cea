use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use headwater_node::{Host, accept};
use headwater_security::{Guard, is_of_this_host};
use parking_lot::Mutex;
use pgwire::messages::startup::SecretKey;
use pgwire::tokio::TlsAcceptor;
use pgwire::tokio::server::negotiate_tls;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tracing::debug;
use uuid::Uuid;

use crate::connection;
use crate::node::{Cancel, Shared};
use crate::startup::{Arrival, welcome};
use crate::wire::Wire;

/// How long a client may take to say who he is; meanwhile he gets [`GREETING_BYTES_MAX`].
const GREETING_MAX: Duration = Duration::from_secs(5);
/// Bytes of a message from somebody who has not said it.
const GREETING_BYTES_MAX: usize = 10_000;
/// How long a client may take to hear why its connection ends.
pub(crate) const FAREWELL_MAX: Duration = Duration::from_secs(1);
/// Bytes of a statement beside an entry's data.
const STATEMENT_BYTES: usize = 1 << 20;

/// What all connections share.
pub(crate) struct Door {
    pub(crate) shared: Arc<Shared>,
    pub(crate) guard: Guard,
    /// Bytes that a message may have.
    pub(crate) message_bytes_max: usize,
    acceptor: Option<TlsAcceptor>,
    sessions: Arc<Sessions>,
}

/// Sessions by their number, each with the secret that lets somebody cancel its statement.
type Sessions = Mutex<HashMap<i32, (i32, Cancel)>>;

/// A session's place in the list, until this is dropped.
pub(crate) struct Cancellable {
    pub(crate) cancel: Cancel,
    id: i32,
    sessions: Arc<Sessions>,
}

/// Serves PostgreSQL's clients until the process is to stop, whatever role the node plays; then ends their sessions after what they are at.
/// `entry_bytes_max`: the largest entry that is taken.
pub fn serve(
    listener: TcpListener,
    host: &Host,
    entry_bytes_max: usize,
) -> impl Future<Output = ()> + Send + use<> {
    let (stop, places) = (host.stop.clone(), host.places.clone());
    let shared = Arc::new(Shared {
        current: host.current.clone(),
        stop: stop.clone(),
        identity: host.identity.clone(),
        deadline: host.common.deadline,
        rw: Mutex::default(),
    });
    let door = Arc::new(Door {
        shared,
        guard: host.guard.clone(),
        // As text each byte of an entry is two digits.
        message_bytes_max: 2 * entry_bytes_max + STATEMENT_BYTES,
        acceptor: host.guard.certificate.as_ref().map(|certificate| certificate.acceptor(&["postgresql"])),
        sessions: Arc::default(),
    });
    let session = move |stream, peer, place| {
        let door = door.clone();
        async move {
            if let Err(error) = converse(stream, peer, &door).await {
                debug!(%peer, %error, "a PostgreSQL client's connection is lost");
            }
            drop(place);
        }
    };
    async move { accept(listener, &places, None, 0, &stop, |_| {}, session).await }
}

async fn converse(stream: TcpStream, peer: SocketAddr, door: &Door) -> io::Result<()> {
    let is_of_this_host = is_of_this_host(&stream, peer);
    let greeting = async {
        // Its codec is not used beyond this; the type is that of statements that it would keep.
        let Some(framed) = negotiate_tls::<()>(stream, door.acceptor.clone()).await? else { return Ok(None) };
        let parts = framed.into_parts();
        let mut wire = Wire::new(parts.io, parts.read_buf, GREETING_BYTES_MAX, door.shared.stop.clone());
        let welcomed = welcome(&mut wire, is_of_this_host, door).await?;
        Ok::<_, io::Error>(Some((wire, welcomed)))
    };
    let greeted = tokio::select! {
        greeted = timeout(GREETING_MAX, greeting) => greeted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??,
        () = door.shared.stop.stopped() => return Ok(()),
    };
    match greeted {
        Some((wire, Ok(Arrival::Session(session, _cancellable)))) => connection::run(wire, *session).await,
        Some((wire, Err(why))) => wire.end(why, FAREWELL_MAX).await,
        Some((_, Ok(Arrival::Nobody))) | None => Ok(()),
    }
}

impl Door {
    /// A new session's number and secret, under which it can be cancelled.
    pub(crate) fn cancellable(&self) -> (i32, i32, Cancellable) {
        let cancel = Cancel::default();
        let mut sessions = self.sessions.lock();
        let (id, secret) = loop {
            let (number, secret) = Uuid::new_v4().as_u64_pair();
            // Both have random low halves; a process's number is positive.
            let (id, secret) = ((number >> 33) as i32, secret as i32);
            if id != 0 && !sessions.contains_key(&id) {
                break (id, secret);
            }
        };
        sessions.insert(id, (secret, cancel.clone()));
        (id, secret, Cancellable { cancel, id, sessions: self.sessions.clone() })
    }

    /// Ends what a session is at, if the secret is its own.
    pub(crate) fn cancel(&self, id: i32, secret: &SecretKey) {
        if let Some((expected, cancel)) = self.sessions.lock().get(&id)
            && secret.as_i32() == Some(*expected)
        {
            cancel.say();
        }
    }
}

impl Drop for Cancellable {
    fn drop(&mut self) {
        self.sessions.lock().remove(&self.id);
    }
}

//! The RO's side of the replication handshake (`headwater_protocol::replication`).

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use headwater_protocol::Epoch;
use headwater_protocol::frame::REPLICATION;
use headwater_protocol::replication::{Hello, STEP_MAX, ToRo, ToRw, Welcome, receive, send};
use headwater_resolver::resolve_blocking;
use headwater_security::{Identity, Wire, negotiate_blocking};
use headwater_timestamp::Layout;
use serde::Serialize;
use uuid::Uuid;

use crate::Peer;
use crate::error::AttachError;

/// How long the TCP connection, and then each read of the connection handshake, may take. A dead or frozen node must
/// not delay an RO that could try another.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A replication connection on which the RW's `Welcome` has been received and validated.
pub(crate) struct Handshake<S> {
    pub(crate) address: String,
    pub(crate) stream: S,
    pub(crate) welcome: Welcome,
}

impl<S: Read + Write> Handshake<S> {
    fn begin(
        address: &str,
        mut stream: S,
        hello: &Hello,
        at_least: Epoch,
    ) -> Result<Handshake<S>, AttachError> {
        match exchange(&mut stream, address, &ToRw::Hello(hello.clone()))? {
            ToRo::Welcome(welcome) => {
                let layout = layout(&welcome).validate().err().map(|error| error.to_string());
                let epoch = welcome.epoch().map(|epoch| epoch.epoch).unwrap_or_default();
                match welcome.why_invalid().or(layout) {
                    None if epoch < at_least => {
                        Err(AttachError::Deposed { address: address.to_owned(), epoch, at_least })
                    }
                    None => Ok(Handshake { address: address.to_owned(), stream, welcome: *welcome }),
                    Some(what) => Err(AttachError::Nonsense { address: address.to_owned(), what }),
                }
            }
            _ => Err(AttachError::Unexpected { address: address.to_owned() }),
        }
    }

    /// Closes the connection, so that it holds nothing on the RW.
    pub(crate) fn into_welcome(self) -> Welcome {
        self.welcome
    }

    pub(crate) fn exchange(&mut self, request: &impl Serialize) -> Result<ToRo, AttachError> {
        exchange(&mut self.stream, &self.address, request)
    }

    /// Requests a link. Returns its token, and whether the RO may keep its received but unapplied records.
    pub(crate) fn request_link(&mut self, request: impl Serialize) -> Result<(Uuid, bool), AttachError> {
        match self.exchange(&request)? {
            ToRo::Attached { token, keeps } => Ok((token, keeps)),
            _ => Err(AttachError::Unexpected { address: self.address.clone() }),
        }
    }
}

/// The layout of the RW's timestamp table.
pub fn layout(welcome: &Welcome) -> Layout {
    Layout {
        shard_slots: welcome.shard_slots,
        page_slots: welcome.page_slots,
        page_entries: welcome.page_entries,
    }
}

pub(crate) fn connect_tcp(peer: &Peer) -> Result<Handshake<Wire>, AttachError> {
    Handshake::begin(&peer.rw, dial(&peer.rw, &peer.identity)?, &peer.hello, peer.at_least)
}

pub(crate) fn connect_unix(socket: &str, peer: &Peer) -> Result<Handshake<UnixStream>, AttachError> {
    let io = AttachError::io(socket);
    let stream = UnixStream::connect(socket).map_err(&io)?;
    stream.set_read_timeout(Some(STEP_MAX)).map_err(&io)?;
    stream.set_write_timeout(Some(STEP_MAX)).map_err(&io)?;
    Handshake::begin(socket, stream, &peer.hello, peer.at_least)
}

/// The second connection of the tcp link that `token` names.
pub(crate) fn join(peer: &Peer, token: Uuid) -> Result<Wire, AttachError> {
    let mut stream = dial(&peer.rw, &peer.identity)?;
    send(&mut stream, &ToRw::Join { token }).map_err(AttachError::io(&peer.rw))?;
    Ok(stream)
}

/// Opens a replication connection, and authenticates.
///
/// Only the first lookup of a name can be slow, so none delays a link's second connection while the RW waits for it.
pub fn dial(address: &str, identity: &Identity) -> Result<Wire, AttachError> {
    let io = AttachError::io(address);
    let mut failure = io::Error::other("the host name resolves to no address");
    for resolved in resolve_blocking(address).map_err(&io)? {
        match TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT) {
            Ok(stream) => {
                stream.set_nodelay(true).map_err(&io)?;
                stream.set_read_timeout(Some(CONNECT_TIMEOUT)).map_err(&io)?;
                stream.set_write_timeout(Some(STEP_MAX)).map_err(&io)?;
                let wire = negotiate_blocking(stream, address, REPLICATION, identity)
                    .map_err(AttachError::handshake(address))?;
                wire.socket().set_read_timeout(Some(STEP_MAX)).map_err(&io)?;
                return Ok(wire);
            }
            Err(error) => failure = error,
        }
    }
    Err(io(failure))
}

fn exchange(
    stream: &mut (impl Read + Write),
    address: &str,
    message: &impl Serialize,
) -> Result<ToRo, AttachError> {
    let io = AttachError::io(address);
    send(stream, message).map_err(&io)?;
    match receive(stream).map_err(&io)? {
        ToRo::Refused { refusal, message, rw } => {
            Err(AttachError::Refused { address: address.to_owned(), refusal, message, rw })
        }
        response => Ok(response),
    }
}

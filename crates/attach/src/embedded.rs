//! The steps of the handshake that only an embedded replica takes (`headwater_protocol::embedded`).

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixStream};

use headwater_protocol::LastRecord;
use headwater_protocol::embedded::Selection;
use headwater_protocol::replication::{Welcome, receive, send};
use headwater_security::Wire;

use crate::availability::{Unavailable, shm_socket};
use crate::handshake::{Handshake, connect_tcp};
use crate::{AttachError, Peer};

/// Requests a copy of the RW's state. Returns the record after which replay starts, and the stream with the copy.
pub fn request_copy(peer: &Peer, selection: &Selection) -> Result<(Welcome, LastRecord, Wire), AttachError> {
    let Handshake { mut stream, welcome, .. } = connect_tcp(peer)?;
    let from = send(&mut stream, selection).and_then(|()| receive(&mut stream));
    Ok((welcome, from.map_err(AttachError::io(&peer.rw))?, stream))
}

impl Handshake<Wire> {
    /// Connects to the socket on which this handshake can continue over shared memory.
    pub(crate) fn connect_shm(&self) -> Result<UnixStream, Unavailable> {
        let address = SocketAddr::from_abstract_name(shm_socket(&self.welcome)?);
        let stream = address.and_then(|address| UnixStream::connect_addr(&address));
        Ok(stream.map_err(AttachError::io("the RW's shared memory socket"))?)
    }
}

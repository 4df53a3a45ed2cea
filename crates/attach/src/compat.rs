//! Superseded public items. The product does not call them.

use std::sync::Arc;

use headwater_protocol::formats::Formats;
use headwater_protocol::replication::{ReplicationPosition, Transport, Welcome};
use headwater_rdma::Link;

use crate::{AttachError, Attached, Choice, Partial, Peer, PreferredTransport, open_link, probe_with_tos};

#[deprecated(note = "use `open_link`")]
#[doc(hidden)]
pub fn attach(peer: &Peer, stand: ReplicationPosition, choice: Choice) -> Result<Attached, AttachError> {
    Ok(open_link(peer, stand, choice, None)?.value)
}

#[deprecated(note = "use `open_link`")]
#[doc(hidden)]
pub fn attach_with_formats(
    peer: &Peer,
    stand: ReplicationPosition,
    choice: Choice,
) -> Result<(Attached, Formats), AttachError> {
    open_link(peer, stand, choice, None).map(|attached| (attached.value, attached.formats))
}

#[deprecated(note = "use `open_link`")]
#[doc(hidden)]
pub fn attach_with_tos(
    peer: &Peer,
    position: ReplicationPosition,
    choice: Choice,
    tos: Option<u8>,
) -> Result<(Attached, Formats), AttachError> {
    open_link(peer, position, choice, tos).map(|attached| (attached.value, attached.formats))
}

#[deprecated(note = "use `probe_with_tos`")]
#[doc(hidden)]
pub fn probe(peer: &Peer, transport: Transport) -> Result<Arc<dyn Link>, AttachError> {
    probe_with_tos(peer, transport, None)
}

#[deprecated(note = "use `PreferredTransport`")]
#[doc(hidden)]
pub type Better = crate::PreferredTransport;

impl Partial<'_> {
    #[deprecated(note = "use `downloaded_bytes`")]
    #[doc(hidden)]
    pub fn have(&self) -> u64 {
        self.downloaded_bytes()
    }
}

impl PreferredTransport {
    #[deprecated(note = "use `is_available`")]
    #[doc(hidden)]
    pub fn is_there(self, peer: &Peer) -> bool {
        self.is_available(peer)
    }
}

#[deprecated(note = "use `describe_rw`")]
#[doc(hidden)]
pub fn look(peer: &Peer) -> Result<Welcome, AttachError> {
    crate::describe_rw(peer)
}

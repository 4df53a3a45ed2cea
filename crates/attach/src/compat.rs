//! Superseded public items. The product does not call them.

use std::sync::Arc;

use headwater_protocol::formats::Formats;
use headwater_protocol::replication::{Stand, Transport};
use headwater_rdma::Link;

use crate::{AttachError, Attached, Choice, Peer, attach_with_tos, probe_with_tos};

#[deprecated(note = "use `attach_with_tos`")]
#[doc(hidden)]
pub fn attach(peer: &Peer, stand: Stand, choice: Choice) -> Result<Attached, AttachError> {
    Ok(attach_with_tos(peer, stand, choice, None)?.0)
}

#[deprecated(note = "use `attach_with_tos`")]
#[doc(hidden)]
pub fn attach_with_formats(
    peer: &Peer,
    stand: Stand,
    choice: Choice,
) -> Result<(Attached, Formats), AttachError> {
    attach_with_tos(peer, stand, choice, None)
}

#[deprecated(note = "use `probe_with_tos`")]
#[doc(hidden)]
pub fn probe(peer: &Peer, transport: Transport) -> Result<Arc<dyn Link>, AttachError> {
    probe_with_tos(peer, transport, None)
}

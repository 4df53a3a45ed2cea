//! Superseded public items. The product does not call them.

#![allow(deprecated)]

use std::sync::Arc;

use headwater_protocol::formats::{Formats, WithFormats};
use headwater_protocol::internal::with_verbs_reason;
use headwater_protocol::replication::{ReplicationPosition, ToRw, Transport, Welcome};
use headwater_rdma::Link;

use crate::availability::{Unavailable, paths};
use crate::choose::{attach_to_rw, prove_preferred};
use crate::handshake::connect_tcp;
use crate::link::LinkRequest;
use crate::{AttachError, Attached, Choice, Partial, Peer, PreferredTransport};

/// Makes one attempt to attach to the RW. With `auto`, it returns only once it has tried verbs.
#[deprecated(note = "use an embedded replica; the nodes switch to verbs after they have attached")]
#[doc(hidden)]
pub fn open_link(
    peer: &Peer,
    position: impl Into<WithFormats<ReplicationPosition>>,
    choice: Choice,
    tos: Option<u8>,
) -> Result<WithFormats<Attached>, AttachError> {
    let position = position.into();
    let attached = attach_to_rw(peer, position.clone(), choice, tos, None)?;
    let verbs = attached.value.better.iter().find(|better| better.transport == Transport::Verbs);
    match verbs.map(|verbs| prove_preferred(peer, *verbs, &|| false)) {
        None | Some(Err(Unavailable::NotConfigured(..) | Unavailable::NoAddress(_))) => Ok(attached),
        // After a slow trial, the RW may have closed the first link for its silence.
        Some(trial) => {
            drop(attached);
            let reason = trial.as_ref().err().map(ToString::to_string);
            let mut attached = attach_to_rw(peer, position, choice, tos, trial.ok())?;
            if let Some(reason) = reason {
                attached.value.why = with_verbs_reason(&attached.value.why, &reason);
            }
            Ok(attached)
        }
    }
}

/// Opens a test link to the RW over exactly `transport`. It exposes only the read-only region
/// [`PROBE`](headwater_protocol::regions::region::PROBE), and the RW closes it after a few seconds.
#[deprecated(note = "use `headwater doctor`, which also proves the link")]
#[doc(hidden)]
pub fn probe_with_tos(
    peer: &Peer,
    transport: Transport,
    tos: Option<u8>,
) -> Result<Arc<dyn Link>, AttachError> {
    let first = connect_tcp(peer)?;
    let request = LinkRequest {
        message: WithFormats::new(ToRw::Probe { transport }.into(), Formats::default()),
        has_ring: false,
    };
    let opened = match transport {
        Transport::Shm => request.over_shm(peer, &first.into_welcome())?,
        Transport::Tcp => request.over_tcp(peer, first)?,
        Transport::Verbs => {
            let mut routes = paths(peer, &first)?.into_iter().map(|path| path.resolve(peer, tos));
            let best = routes.next().expect("there is a path");
            let route = best.or_else(|fault| routes.find_map(Result::ok).ok_or(fault));
            request.over_verbs(
                peer,
                first,
                route.map_err(|fault| Unavailable::Broken { rw: peer.rw.clone(), fault })?,
            )?
        }
    };
    Ok(opened.link)
}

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
    /// Whether a link over the transport works now. Allocates a ring buffer, and can take several seconds.
    #[deprecated(note = "use `headwater doctor`")]
    #[doc(hidden)]
    pub fn is_available(self, peer: &Peer) -> bool {
        prove_preferred(peer, self, &|| false).is_ok()
    }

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

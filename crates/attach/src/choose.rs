//! Transport selection: the best that both sides support, or the configured one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_protocol::formats::WithFormats;
use headwater_protocol::regions::{log, region};
use headwater_protocol::replication::{
    Attach, ReplicationPosition, SILENT_LEASES, STEP_MAX, ToRw, Transport, Welcome,
};
use headwater_rdma::verbs::{self, Side};
use headwater_rdma::{Access, Export, Link, Region, shm, tcp};
use serde::{Deserialize, Serialize};

use crate::Peer;
use crate::availability::{Unavailable, name, no_offer, route, shm_socket};
use crate::error::AttachError;
use crate::handshake::{Handshake, connect_tcp, connect_unix, join};
use crate::probe::probe_with_tos;

/// The transport that an RO is configured to use.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Choice {
    /// The best that both sides support: shm, then verbs, then tcp.
    Auto,
    /// Shared memory only.
    Shm,
    /// RDMA only.
    Verbs,
    /// TCP, even if a better transport is available.
    Tcp,
}

/// An established link to the RW.
pub struct Attached {
    /// The link.
    pub link: Arc<dyn Link>,
    /// The RO's log region. It is new for this link, so a previous RW cannot write to it (E3).
    pub log_region: Arc<Region>,
    /// The RW's description of itself.
    pub welcome: Welcome,
    /// Whether the RO keeps its received but unapplied records. If not, shipping resumes at its applied LSN.
    pub keeps: bool,
    /// Why no better transport is used; empty if there is none.
    pub why: String,
    /// Better transports that may become available, best first.
    pub better: Vec<PreferredTransport>,
}

/// A better transport that was unavailable, but may become available.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PreferredTransport {
    transport: Transport,
    tos: Option<u8>,
}

impl PreferredTransport {
    /// Probes the transport. Takes at most a few seconds.
    ///
    /// The device's state would not show a network failure, and switching without a probe would interrupt
    /// strong reads at every attempt.
    pub fn is_available(self, peer: &Peer) -> bool {
        // A node without a device need not contact the RW.
        if self.transport == Transport::Verbs && verbs::devices().is_err() {
            return false;
        }
        let Ok(link) = probe_with_tos(peer, self.transport, self.tos) else { return false };
        futures_executor::block_on(link.read(region::PROBE, headwater_rdma::BELL_WORDS)).is_ok()
    }
}

/// Makes one attempt to attach to the RW. The result has the extensions of the RW's welcome.
///
/// `tos` is the type of service for a verbs link and its probes.
pub fn open_link(
    peer: &Peer,
    position: impl Into<WithFormats<ReplicationPosition>>,
    choice: Choice,
    tos: Option<u8>,
) -> Result<WithFormats<Attached>, AttachError> {
    let position = &position.into();
    let first = connect_tcp(peer)?;
    let (mut why, mut better) = (Vec::new(), Vec::new());
    let wanted: &[Transport] = match choice {
        Choice::Auto => &[Transport::Shm, Transport::Verbs],
        Choice::Shm => &[Transport::Shm],
        Choice::Verbs => &[Transport::Verbs],
        Choice::Tcp => &[],
    };
    for transport in wanted {
        let tried = match transport {
            Transport::Shm => attach_shm(peer, &first.welcome, position),
            _ => attach_verbs(peer, &first.welcome, position, tos, &why.join("; ")),
        };
        match tried {
            Ok((link, log_region, welcome, extensions, keeps)) => {
                return Ok(extensions.with(Attached {
                    link,
                    log_region,
                    welcome,
                    keeps,
                    why: why.join("; "),
                    better,
                }));
            }
            // The RW rejected this node, for example for its history or cluster id. No transport changes that.
            Err(Unavailable::Failed(error @ AttachError::Refused { .. })) => return Err(error),
            Err(error) if choice != Choice::Auto => return Err(error.into()),
            Err(error) => {
                if !matches!(error, Unavailable::Unsupported(..)) {
                    better.push(PreferredTransport { transport: *transport, tos });
                }
                why.push(format!("no {}: {error}", name(*transport)));
            }
        }
    }
    if choice == Choice::Tcp {
        why.push("tcp was asked for".into());
    }
    let why = why.join("; ");
    // The RW may have timed the first connection out while the other transports were tried.
    let mut handshake = if better.is_empty() { first } else { connect_tcp(peer)? };
    let (log_region, exports) = create_log_region(peer, &handshake.welcome)?;
    let (token, keeps) = handshake.request_link(attach_request(Transport::Tcp, position, &why))?;
    let Handshake { address, stream, welcome, extensions } = handshake;
    let second = join(peer, token)?;
    let silence_max = welcome.lease() * SILENT_LEASES;
    let link =
        tcp::link_on_demand(second, stream, exports, silence_max).map_err(AttachError::io(&address))?;
    Ok(extensions.with(Attached { link, log_region, welcome, keeps, why, better }))
}

type Established = (Arc<dyn Link>, Arc<Region>, Welcome, WithFormats<()>, bool);

fn attach_shm(
    peer: &Peer,
    welcome: &Welcome,
    position: &WithFormats<ReplicationPosition>,
) -> Result<Established, Unavailable> {
    let socket = shm_socket(welcome)?;
    if peer.hello.is_embedded() {
        let mut handshake = connect_tcp(peer)?;
        let (log_region, exports) = create_log_region(peer, &handshake.welcome)?;
        let (stream, keeps) = handshake.request_shm(attach_request(Transport::Shm, position, ""))?;
        let link = shm::link(stream, exports, STEP_MAX).map_err(AttachError::link(&peer.rw))?;
        return Ok((link, log_region, handshake.welcome, handshake.extensions, keeps));
    }
    let mut handshake = connect_unix(socket, peer)?;
    let (log_region, exports) = create_log_region(peer, &handshake.welcome)?;
    let (_, keeps) = handshake.request_link(attach_request(Transport::Shm, position, ""))?;
    let link = shm::link(handshake.stream, exports, STEP_MAX).map_err(AttachError::link(socket))?;
    Ok((link, log_region, handshake.welcome, handshake.extensions, keeps))
}

fn attach_verbs(
    peer: &Peer,
    welcome: &Welcome,
    position: &WithFormats<ReplicationPosition>,
    tos: Option<u8>,
    why: &str,
) -> Result<Established, Unavailable> {
    let route = route(peer, welcome, tos)?;
    let mut handshake = connect_tcp(peer)?;
    if handshake.welcome.verbs.is_empty() {
        return Err(Unavailable::NotConfigured(Transport::Verbs, no_offer(&handshake.welcome)));
    }
    let (log_region, exports) = create_log_region(peer, &handshake.welcome)?;
    let (token, keeps) = handshake.request_link(attach_request(Transport::Verbs, position, why))?;
    let lease = handshake.welcome.lease();
    let side = Side::Connecting(route, token.into_bytes());
    let link = verbs::link_with_lease(side, handshake.stream, exports, lease * SILENT_LEASES, lease)
        .map_err(AttachError::link(&handshake.address))?;
    Ok((link, log_region, handshake.welcome, handshake.extensions, keeps))
}

fn attach_request(
    transport: Transport,
    position: &WithFormats<ReplicationPosition>,
    why: &str,
) -> WithFormats<ToRw> {
    position.with(ToRw::Attach(Attach { stand: position.value, transport, why: why.into() }))
}

fn create_log_region(peer: &Peer, welcome: &Welcome) -> Result<(Arc<Region>, Vec<Export>), AttachError> {
    let words = log::RING + (welcome.ring_bytes / 8) as usize;
    let log_region = Region::create_with("headwater-ring", words, !peer.hello.is_embedded())?;
    log_region.set_bulk_area(log::RING);
    log_region.words()[log::AWAITED].store(log::UNORDERED | log::READ_LEASES, Ordering::Release);
    let export = Export { id: region::LOG, region: log_region.clone(), access: Access::Write };
    Ok((log_region, vec![export]))
}

//! Opens a link over one transport, for any request.

use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headwater_protocol::regions::{following, log, region};
use headwater_protocol::replication::standby::PROOF_REGION;
use headwater_protocol::replication::{SILENT_LEASES, STEP_MAX, ToRw, Welcome};
use headwater_rdma::verbs::{self, Route, Side};
use headwater_rdma::{Access, Export, Link, Region, RegionId, proof_export, shm, tcp};
use headwater_security::Wire;
use uuid::Uuid;

use crate::Peer;
use crate::availability::{Unavailable, shm_socket};
use crate::error::AttachError;
use crate::handshake::{Handshake, connect_tcp, connect_unix, join};

/// The timeout for connecting the queue pairs. It is below the RW's, so that a closed connection means a rejection.
const CONNECT_MAX: Duration = STEP_MAX.saturating_sub(Duration::from_millis(500));

/// The handshake message that asks for a link, and what this side exports on it.
pub(crate) struct LinkRequest {
    pub(crate) message: ToRw,
    pub(crate) has_ring: bool,
}

/// An open link.
pub(crate) struct Opened {
    pub(crate) link: Arc<dyn Link>,
    /// This side's regions. They are new for this link, so a previous RW cannot write to them (E3).
    pub(crate) exports: Vec<Export>,
    pub(crate) welcome: Welcome,
    pub(crate) token: Uuid,
    /// Whether the RO keeps its received but unapplied records.
    pub(crate) keeps: bool,
}

impl Opened {
    /// The region that this side exports as `id`.
    pub(crate) fn region(&self, id: RegionId) -> Option<&Arc<Region>> {
        self.exports.iter().find(|export| export.id == id).map(|export| &export.region)
    }
}

impl LinkRequest {
    /// Opens a shared memory link to the RW that sent `welcome`.
    pub(crate) fn over_shm(&self, peer: &Peer, welcome: &Welcome) -> Result<Opened, Unavailable> {
        let socket = shm_socket(welcome)?;
        if peer.hello.is_embedded() {
            let handshake = connect_tcp(peer)?;
            let mut stream = handshake.connect_shm()?;
            return Ok(self.open(peer, handshake, |_, token, exports| {
                stream.write_all(token.as_bytes()).map_err(AttachError::io(&peer.rw))?;
                shm::link(stream, exports, STEP_MAX).map_err(AttachError::link(&peer.rw))
            })?);
        }
        Ok(self.open(peer, connect_unix(socket, peer)?, |stream, _, exports| {
            shm::link(stream, exports, STEP_MAX).map_err(AttachError::link(socket))
        })?)
    }

    pub(crate) fn over_verbs(
        &self,
        peer: &Peer,
        handshake: Handshake<Wire>,
        route: Route,
    ) -> Result<Opened, AttachError> {
        let lease = handshake.welcome.lease();
        self.open(peer, handshake, |stream, token, exports| {
            let side = Side::Connecting(route, token.into_bytes());
            verbs::link_with_lease(side, stream, exports, CONNECT_MAX, lease)
                .map_err(AttachError::link(&peer.rw))
        })
    }

    pub(crate) fn over_tcp(&self, peer: &Peer, handshake: Handshake<Wire>) -> Result<Opened, AttachError> {
        let is_attach = matches!(self.message, ToRw::Attach(_));
        let silence_max = handshake.welcome.lease() * SILENT_LEASES;
        self.open(peer, handshake, |stream, token, exports| {
            let second = join(peer, token)?;
            let link = if is_attach {
                tcp::link_on_demand(second, stream, exports, silence_max)
            } else {
                tcp::link(second, stream, exports, STEP_MAX)
            };
            link.map_err(AttachError::io(&peer.rw))
        })
    }

    fn open<S: Read + Write>(
        &self,
        peer: &Peer,
        mut handshake: Handshake<S>,
        connect: impl FnOnce(S, Uuid, Vec<Export>) -> Result<Arc<dyn Link>, AttachError>,
    ) -> Result<Opened, AttachError> {
        let mut exports = Vec::new();
        if self.has_ring {
            exports.push(ring_export(peer, &handshake.welcome)?);
        }
        if self.has_ring && peer.hello.keeps_log {
            let region = Region::create("headwater-following", following::WORDS)?;
            exports.push(Export { id: region::FOLLOWING, region, access: Access::Read });
        }
        if matches!(self.message, ToRw::Probe { .. }) {
            exports.push(proof_export(PROOF_REGION)?);
        }
        let (token, keeps) = handshake.request_link(&self.message)?;
        let link = connect(handshake.stream, token, exports.clone())?;
        Ok(Opened { link, exports, welcome: handshake.welcome, token, keeps })
    }
}

fn ring_export(peer: &Peer, welcome: &Welcome) -> Result<Export, AttachError> {
    let words = log::RING + (welcome.ring_bytes / 8) as usize;
    let log_region = Region::create_with("headwater-ring", words, !peer.hello.is_embedded())?;
    log_region.set_bulk_area(log::RING);
    log_region.words()[log::AWAITED].store(log::UNORDERED | log::READ_LEASES, Ordering::Release);
    Ok(Export { id: region::LOG, region: log_region, access: Access::Write })
}

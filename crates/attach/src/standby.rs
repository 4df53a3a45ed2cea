//! Standby links: real links that are opened and proven beside the current one, before a replica depends on them (S6).

use std::sync::Arc;

use headwater_protocol::rdma_fallback::RdmaFallback;
use headwater_protocol::regions::{BELL_WORDS, region};
use headwater_protocol::replication::standby::PROOF_REGION;
use headwater_protocol::replication::{STEP_MAX, ToRw, Transport};
use headwater_rdma::{Link, ProofError, Read, Stage, prove};
use headwater_security::Wire;

use crate::availability::{Path, Unavailable, check_own_device, paths};
use crate::fault::RdmaFault;
use crate::handshake::{Handshake, connect_tcp};
use crate::link::{LinkRequest, Opened};
use crate::{AttachError, Peer};

/// A proven link that carries no log yet. Dropping it closes it.
pub struct StandbyLink {
    pub(crate) opened: Opened,
    pub(crate) transport: Transport,
}

impl StandbyLink {
    /// The link's transport.
    pub fn transport(&self) -> Transport {
        self.transport
    }

    /// Whether the link has closed since its proof.
    pub fn is_closed(&self) -> bool {
        self.opened.link.closed()
    }

    /// Reads a word of the RW's memory, as a strong read does.
    pub fn fetch(&self) -> Read {
        self.opened.link.read(region::TIMESTAMPS, BELL_WORDS)
    }

    fn prove(opened: Opened, transport: Transport) -> Result<StandbyLink, ProofError> {
        let own = opened.region(PROOF_REGION).expect("a standby link exports the region of the proof");
        prove(&*opened.link, own, PROOF_REGION, STEP_MAX)?;
        let standby = StandbyLink { opened, transport };
        let fetched = futures_executor::block_on(standby.fetch());
        fetched.map(|_| standby).map_err(|source| ProofError { stage: Stage::Small, source })
    }
}

/// How to open a standby link.
#[derive(Clone, Copy)]
pub struct Trial<'a> {
    /// The RW, and this side.
    pub peer: &'a Peer,
    /// The type of service for a verbs link.
    pub tos: Option<u8>,
    /// Whether the link has a ring buffer. Only then can a replica attach with it.
    pub has_ring: bool,
    /// Ends the search for a working RDMA address once it returns true.
    pub is_cancelled: &'a dyn Fn() -> bool,
}

impl Trial<'_> {
    /// Opens and proves a link over `transport`. Over verbs, each address of the RW can take several seconds.
    pub fn prove(self, transport: Transport) -> Result<StandbyLink, Unavailable> {
        if transport == Transport::Verbs {
            check_own_device(self.peer)?;
        }
        self.prove_after(connect_tcp(self.peer)?, transport)
    }

    pub(crate) fn prove_after(
        self,
        first: Handshake<Wire>,
        transport: Transport,
    ) -> Result<StandbyLink, Unavailable> {
        let request = self.request(transport);
        let opened = match transport {
            Transport::Verbs => return self.over_verbs(first),
            Transport::Shm => request.over_shm(self.peer, &first.into_welcome())?,
            Transport::Tcp => request.over_tcp(self.peer, first)?,
        };
        StandbyLink::prove(opened, transport)
            .map_err(|error| AttachError::link(&self.peer.rw)(error.source).into())
    }

    /// Tries every address of the RW.
    fn over_verbs(self, first: Handshake<Wire>) -> Result<StandbyLink, Unavailable> {
        let paths = paths(self.peer, &first)?;
        let mut unused = Some(first);
        let mut furthest: Option<RdmaFault> = None;
        for path in paths {
            let mut fault = match self.over_path(path, &mut unused)? {
                Ok(standby) => return Ok(standby),
                Err(fault) => fault,
            };
            fault.detail = format!("{}: {}", path.to.ip(), fault.detail);
            // The limit is the same for every address.
            let is_final = fault.cause == RdmaFallback::LockedMemory;
            furthest = Some(furthest.into_iter().fold(fault, |new, old| old.furthest(new)));
            if is_final || (self.is_cancelled)() {
                break;
            }
        }
        Err(Unavailable::Broken { rw: self.peer.rw.clone(), fault: furthest.expect("there is a path") })
    }

    /// The outer error is one of the handshake, which no other address avoids.
    fn over_path(
        self,
        path: Path,
        unused: &mut Option<Handshake<Wire>>,
    ) -> Result<Result<StandbyLink, RdmaFault>, AttachError> {
        let route = match path.resolve(self.peer, self.tos) {
            Ok(route) => route,
            Err(fault) => return Ok(Err(fault)),
        };
        let handshake = unused.take().map_or_else(|| connect_tcp(self.peer), Ok)?;
        Ok(match self.request(Transport::Verbs).over_verbs(self.peer, handshake, route) {
            Ok(opened) => {
                StandbyLink::prove(opened, Transport::Verbs).map_err(|error| RdmaFault::of_proof(&error))
            }
            Err(AttachError::Link { source, .. }) => Err(RdmaFault::of_setup(&source)),
            Err(error) => return Err(error),
        })
    }

    fn request(self, transport: Transport) -> LinkRequest {
        LinkRequest { message: ToRw::Probe { transport, standby: true }, has_ring: self.has_ring }
    }
}

/// A link that a standby link replaces. It stays open until this is dropped, so that the RW keeps counting the replica
/// as attached, and delays commits instead of refusing them.
pub struct Superseded(pub Arc<dyn Link>);

impl Drop for Superseded {
    fn drop(&mut self) {
        self.0.close();
    }
}

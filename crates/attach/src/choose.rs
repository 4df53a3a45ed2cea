//! Transport selection: the best that both sides support, or the configured one.

use std::sync::Arc;

use headwater_protocol::formats::WithFormats;
use headwater_protocol::regions::region;
use headwater_protocol::replication::standby::WithStandby;
use headwater_protocol::replication::{Attach, ReplicationPosition, ToRw, Transport, Welcome};
use headwater_rdma::{Link, Region};
use headwater_security::Wire;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::Peer;
use crate::availability::{Unavailable, name, paths};
use crate::error::AttachError;
use crate::handshake::{Handshake, connect_tcp};
use crate::link::{LinkRequest, Opened};
use crate::standby::{StandbyLink, Trial};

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
    pub(crate) transport: Transport,
    pub(crate) tos: Option<u8>,
}

/// Opens and proves a standby link over a better transport.
pub fn prove_preferred(
    peer: &Peer,
    preferred: PreferredTransport,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<StandbyLink, Unavailable> {
    Trial { peer, tos: preferred.tos, has_ring: true, is_cancelled }.prove(preferred.transport)
}

/// The transport of `preferred`.
pub fn transport_of(preferred: PreferredTransport) -> Transport {
    preferred.transport
}

/// Makes one attempt to attach to the RW. The result has the extensions of the RW's welcome.
///
/// It uses `standby` if that still works. Otherwise `auto` takes shm or tcp, and never waits for RDMA (S6). `tos` is the
/// type of service for verbs links.
pub fn attach_to_rw(
    peer: &Peer,
    position: impl Into<WithFormats<ReplicationPosition>>,
    choice: Choice,
    tos: Option<u8>,
    standby: Option<StandbyLink>,
) -> Result<WithFormats<Attached>, AttachError> {
    let mut attempt =
        AttachAttempt { peer, position: position.into(), tos, why: Vec::new(), better: Vec::new() };
    let first = connect_tcp(peer)?;
    let opened = match choice {
        Choice::Auto => attempt.best(first, standby)?,
        Choice::Shm => attempt.request(Transport::Shm).over_shm(peer, &first.into_welcome())?,
        Choice::Verbs => {
            let trial = Trial { peer, tos, has_ring: true, is_cancelled: &|| false };
            let standby = trial.prove_after(first, Transport::Verbs)?;
            attempt.over_standby(connect_tcp(peer)?, standby)?
        }
        Choice::Tcp => {
            attempt.why.push("tcp was asked for".into());
            attempt.request(Transport::Tcp).over_tcp(peer, first)?
        }
    };
    let log_region = opened.region(region::LOG).expect("a link for an attach has a ring buffer").clone();
    let Opened { link, welcome, keeps, .. } = opened;
    let extensions = welcome.with(());
    let why = attempt.why.join("; ");
    Ok(extensions.with(Attached {
        link,
        log_region,
        welcome: welcome.value,
        keeps,
        why,
        better: attempt.better,
    }))
}

/// One attempt to attach, with the transports that it has passed over.
struct AttachAttempt<'a> {
    peer: &'a Peer,
    position: WithFormats<ReplicationPosition>,
    tos: Option<u8>,
    why: Vec<String>,
    better: Vec<PreferredTransport>,
}

impl AttachAttempt<'_> {
    fn best(&mut self, first: Handshake<Wire>, standby: Option<StandbyLink>) -> Result<Opened, AttachError> {
        let (over_shm, over_verbs) = match standby {
            Some(standby) if standby.transport == Transport::Shm => (Some(standby), None),
            standby => (None, standby),
        };
        let mut unused = None;
        let shm = match over_shm {
            Some(standby) => self.over_standby(first, standby),
            None => self.request(Transport::Shm).over_shm(self.peer, &unused.insert(first).welcome),
        };
        match shm {
            Ok(opened) => return Ok(opened),
            Err(error) => self.pass_over(Transport::Shm, error)?,
        }
        // The RW may have timed the first connection out while shm was tried.
        let mut handshake =
            unused.filter(|_| self.better.is_empty()).map_or_else(|| connect_tcp(self.peer), Ok)?;
        let error = match over_verbs {
            Some(standby) => match self.over_standby(handshake, standby) {
                Ok(opened) => return Ok(opened),
                Err(error) => {
                    warn!(%error, "cannot attach with the proven RDMA link");
                    handshake = connect_tcp(self.peer)?;
                    error
                }
            },
            None => paths(self.peer, &handshake).err().unwrap_or_else(|| {
                Unavailable::NotConfigured(Transport::Verbs, "no RDMA link has been proven yet".into())
            }),
        };
        self.pass_over(Transport::Verbs, error)?;
        self.request(Transport::Tcp).over_tcp(self.peer, handshake)
    }

    /// Records why `transport` is not used. Fails if no other transport can succeed.
    fn pass_over(&mut self, transport: Transport, error: Unavailable) -> Result<(), AttachError> {
        match error {
            // The RW rejected this node, for example for its history or cluster id.
            Unavailable::Failed(error @ AttachError::Refused { .. }) => return Err(error),
            Unavailable::Unsupported(..) => {}
            _ => self.better.push(PreferredTransport { transport, tos: self.tos }),
        }
        self.why.push(format!("no {}: {error}", name(transport)));
        Ok(())
    }

    fn over_standby(
        &self,
        mut handshake: Handshake<Wire>,
        standby: StandbyLink,
    ) -> Result<Opened, Unavailable> {
        let StandbyLink { opened, transport, path, can_attach } = standby;
        let mut request = self.request(transport);
        // Invariant: the ring buffer is exported only to the RW of this handshake, and only in its epoch (E3).
        let is_same_rw = opened.welcome.value.epoch() == handshake.welcome.epoch()
            && opened.welcome.value.node == handshake.welcome.node;
        if !is_same_rw {
            let source = std::io::Error::other("the RW has changed since the link was proven");
            return Err(AttachError::io(&self.peer.rw)(source).into());
        }
        if !can_attach {
            // Releases the locked memory first.
            drop(opened);
            let Some(path) = path else { return request.over_shm(self.peer, &handshake.into_welcome()) };
            let broken = |fault| Unavailable::Broken { rw: self.peer.rw.clone(), fault };
            let route = path.resolve(self.peer, self.tos).map_err(broken)?;
            return Ok(request.over_verbs(self.peer, handshake, route)?);
        }
        request.message.value.link = Some(opened.token);
        let (_, keeps) = handshake.request_link(&request.message)?;
        Ok(Opened { welcome: handshake.extensions.with(handshake.welcome), keeps, ..opened })
    }

    fn request(&self, transport: Transport) -> LinkRequest {
        let attach = Attach { stand: self.position.value, transport, why: self.why.join("; ") };
        LinkRequest { message: self.position.with(WithStandby::from(ToRw::Attach(attach))), has_ring: true }
    }
}

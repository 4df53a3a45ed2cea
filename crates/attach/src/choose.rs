//! Transport selection: the best that both sides support, or the configured one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use headwater_protocol::regions::{following, region};
use headwater_protocol::replication::{Attach, ReplicationPosition, ToRw, Transport, Welcome};
use headwater_protocol::status::LogPosition;
use headwater_rdma::{Link, Region};
use headwater_security::Wire;
use serde::{Deserialize, Serialize};
use tracing::warn;
use uuid::Uuid;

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
    /// `None` unless the RO is a voter.
    following: Option<Arc<Region>>,
}

impl Attached {
    /// Runs `stream`, and meanwhile confirms the RW whenever that asks (E7). The caller must report no promise until this returns.
    pub fn confirm_during<T>(&self, stream: impl FnOnce() -> T) -> T {
        let set = |value: u64| {
            if let Some(region) = &self.following {
                region.words()[following::IS_FOLLOWING].store(value, Ordering::SeqCst);
            }
        };
        set(1);
        let end = stream();
        set(0);
        end
    }
}

/// A better transport that was unavailable, but may become available.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PreferredTransport {
    /// The transport.
    pub transport: Transport,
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

/// Makes one attempt to attach to the RW. `last_write` is the last write that this replica has applied (F23).
///
/// It uses `standby` if that still works. Otherwise `auto` takes shm or tcp, and never waits for RDMA (S6). `tos` is the
/// type of service for verbs links.
pub fn attach_to_rw(
    peer: &Peer,
    position: ReplicationPosition,
    last_write: Option<LogPosition>,
    choice: Choice,
    tos: Option<u8>,
    standby: Option<StandbyLink>,
) -> Result<Attached, AttachError> {
    let mut attempt = AttachAttempt { peer, position, last_write, tos, why: Vec::new(), better: Vec::new() };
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
    let following = opened.region(region::FOLLOWING).cloned();
    let Opened { link, welcome, keeps, .. } = opened;
    let why = attempt.why.join("; ");
    Ok(Attached { link, log_region, welcome, keeps, why, better: attempt.better, following })
}

/// One attempt to attach, with the transports that it has passed over.
struct AttachAttempt<'a> {
    peer: &'a Peer,
    position: ReplicationPosition,
    last_write: Option<LogPosition>,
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
        let StandbyLink { opened, transport } = standby;
        // Invariant: the ring buffer is exported only to the RW of this handshake, and only in its epoch (E3).
        let is_same_rw = opened.welcome.epoch() == handshake.welcome.epoch()
            && opened.welcome.node == handshake.welcome.node;
        if !is_same_rw {
            let source = std::io::Error::other("the RW has changed since the link was proven");
            return Err(AttachError::io(&self.peer.rw)(source).into());
        }
        let (_, keeps) = handshake.request_link(self.message(transport, Some(opened.token)))?;
        Ok(Opened { welcome: handshake.welcome, keeps, ..opened })
    }

    fn request(&self, transport: Transport) -> LinkRequest {
        LinkRequest { message: self.message(transport, None), has_ring: true }
    }

    fn message(&self, transport: Transport, link: Option<Uuid>) -> ToRw {
        let why = self.why.join("; ");
        ToRw::Attach(Attach { stand: self.position, transport, why, last_write: self.last_write, link })
    }
}

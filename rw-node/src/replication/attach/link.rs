//! Opens the link that a handshake has requested, over any transport.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use dashmap::DashMap;
use headwater_protocol::replication::{STEP_MAX, ToRo, Transport, send};
use headwater_rdma::{Export, Link, PROOF_WORDS, multiplexed_link, shm, verbs};
use headwater_security::Wire;
use uuid::Uuid;

use super::{AttachError, Attacher, Stream, embedded};
use crate::replication::rdma_listener::check_tos;

/// Links that wait for their second connection, by their tokens.
#[derive(Clone)]
pub(crate) struct PendingLinks(Arc<DashMap<Uuid, SyncSender<SecondConnection>>>);

/// The second connection of a link: of a tcp link, or of an RDMA one.
pub(crate) enum SecondConnection {
    Tcp(Wire),
    Verbs(verbs::Request),
}

impl Default for PendingLinks {
    fn default() -> PendingLinks {
        // A fixed number of locks, so that simulations do not depend on the CPU count.
        PendingLinks(Arc::new(DashMap::with_shard_amount(4)))
    }
}

impl PendingLinks {
    fn expect(&self, token: Uuid) -> Receiver<SecondConnection> {
        let (sender, receiver) = sync_channel(1);
        self.0.insert(token, sender);
        receiver
    }

    fn cancel(&self, token: &Uuid) {
        self.0.remove(token);
    }

    /// Passes a second connection to its handshake, or closes it if there is none. A token is valid once.
    pub(crate) fn deliver(&self, token: Uuid, second: SecondConnection) -> Result<(), AttachError> {
        let Some((_, waiting)) = self.0.remove(&token) else { return Err(AttachError::JoinsNothing) };
        // This fails only if the handshake has timed out, which it reports itself.
        let _ = waiting.send(second);
        Ok(())
    }
}

/// The parameters of a new link.
pub(super) struct LinkRequest {
    pub(super) transport: Transport,
    /// For the response: whether the RO keeps its unapplied records.
    pub(super) keeps: bool,
    pub(super) exports: Vec<Export>,
    /// The limit for the setup of a verbs link, and for the silence of a tcp link.
    pub(super) timeout: Duration,
    /// The type of service that the peer should have chosen.
    pub(super) expected_tos: Option<u8>,
}

impl Attacher {
    /// Accepts the peer's request, and opens a link. Returns it with its token.
    pub(super) fn link(
        &self,
        stream: Stream,
        request: LinkRequest,
    ) -> Result<(Arc<dyn Link>, Uuid), AttachError> {
        let token = Uuid::new_v4();
        let second = self.pending_links.expect(token);
        let link = self.connect(stream, request, token, &second);
        self.pending_links.cancel(&token);
        Ok((link?, token))
    }

    fn connect(
        &self,
        mut stream: Stream,
        LinkRequest { transport, keeps, exports, timeout, expected_tos }: LinkRequest,
        token: Uuid,
        second: &Receiver<SecondConnection>,
    ) -> Result<Arc<dyn Link>, AttachError> {
        send(&mut stream, &ToRo::Attached { token, keeps })?;
        let second = || second.recv_timeout(STEP_MAX).map_err(|_| AttachError::NotJoined);
        Ok(match (transport, stream) {
            (Transport::Shm, Stream::Unix(stream)) => shm::link(stream, exports, STEP_MAX)?,
            (Transport::Shm, Stream::Embedded(_, Some(listener))) => {
                let words_max = self.log_region.words().len() + PROOF_WORDS;
                shm::link_untrusted(embedded::accept(&listener, token)?, exports, STEP_MAX, words_max)?
            }
            (Transport::Tcp, Stream::Tcp(out) | Stream::Embedded(out, _)) => {
                let SecondConnection::Tcp(agent) = second()? else { return Err(AttachError::OtherTransport) };
                multiplexed_link(&self.shippers.agents, out, agent, exports, timeout)?
            }
            (Transport::Verbs, Stream::Tcp(stream) | Stream::Embedded(stream, _)) => {
                let SecondConnection::Verbs(request) = second()? else {
                    return Err(AttachError::OtherTransport);
                };
                check_tos(&request, expected_tos);
                let side = verbs::Side::Accepting(request);
                verbs::link_with_lease(side, stream, exports, timeout, self.welcome.lease())?
            }
            _ => return Err(AttachError::OtherTransport),
        })
    }
}

/// Closes `link` when its user may no longer replicate, for as long as `access` is kept.
pub(super) fn close_on_revoke(access: Option<&Arc<headwater_security::Access>>, link: &Arc<dyn Link>) {
    let link = Arc::downgrade(link);
    if let Some(access) = access {
        access.on_revoke(move || link.upgrade().iter().for_each(|link| link.close()));
    }
}

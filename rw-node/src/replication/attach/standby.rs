//! Standby links: proven beside a replica's current link, and kept until it attaches with one (S6).

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use headwater_protocol::regions::{progress, region};
use headwater_protocol::replication::standby::{PROOF_REGION, STANDBY_MAX};
use headwater_protocol::replication::{Hello, STEP_MAX, Transport};
use headwater_rdma::{Access, Export, Link, Region, proof_export, prove};
use parking_lot::Mutex;
use uuid::Uuid;

use super::{AttachError, Attacher, LinkRequest, Stream};

/// What an embedded replica's link is charged beyond its handshake. It is released when it is dropped.
pub(super) type Charge = Box<dyn Any + Send>;

/// A link that carries no log yet.
pub(super) struct Standby {
    pub(super) link: Arc<dyn Link>,
    /// The progress region that the link exports.
    pub(super) progress: Arc<Region>,
    pub(super) token: Uuid,
    pub(super) charge: Option<Charge>,
    /// The only replica that may attach with it.
    node: Uuid,
    /// Its handshake's thread sleeps on this region's doorbell.
    proof: Arc<Region>,
}

/// The standby links of one epoch, by their tokens. The handshake that opened a link removes it, unless an attach has
/// taken it. The handshake permits thus bound their number.
#[derive(Default)]
pub(crate) struct StandbyLinks(Mutex<BTreeMap<Uuid, Standby>>);

impl StandbyLinks {
    /// Takes the link that `token` names, if any, for an attach of `hello`. A token is valid once.
    pub(super) fn take(&self, token: Option<Uuid>, hello: &Hello) -> Result<Option<Standby>, AttachError> {
        let Some(token) = token else { return Ok(None) };
        let standby = self.0.lock().remove(&token).ok_or(AttachError::NoStandby)?;
        standby.proof.ring();
        if standby.node != hello.node || standby.link.closed() {
            standby.link.close();
            return Err(AttachError::NoStandby);
        }
        Ok(Some(standby))
    }

    /// Ends the handshakes that wait with a link. Call it once the role has stopped.
    pub(crate) fn close_all(&self) {
        let links = Vec::from_iter(self.0.lock().values().map(|standby| standby.link.clone()));
        links.iter().for_each(|link| link.close());
    }
}

impl Attacher {
    /// The regions to export to a replica, and its new progress region among them.
    pub(super) fn exports(&self) -> Result<(Vec<Export>, Arc<Region>), AttachError> {
        let progress = Region::create("headwater-progress", progress::WORDS)?;
        let exports = vec![
            Export { id: region::TIMESTAMPS, region: self.table.clone(), access: Access::Read },
            Export { id: region::PROGRESS, region: progress.clone(), access: Access::Write },
        ];
        Ok((exports, progress))
    }

    /// Opens and proves a standby link. Keeps it until an attach takes it, it closes, or [`STANDBY_MAX`] has passed.
    pub(super) fn stand_by(
        &self,
        stream: Stream,
        hello: &Hello,
        transport: Transport,
        charge: Option<Charge>,
    ) -> Result<(), AttachError> {
        let (mut exports, progress) = self.exports()?;
        let proof = proof_export(PROOF_REGION)?;
        exports.push(proof.clone());
        let proof = proof.region;
        let access = stream.access();
        // Only `headwater doctor` has no address. It uses the system's default type of service.
        let expected_tos = self.rdma_tos.filter(|_| !hello.address.is_empty());
        let request = LinkRequest { transport, keeps: false, exports, timeout: STEP_MAX, expected_tos };
        let (link, token) = self.link(stream, request)?;
        super::close_on_revoke(access.as_ref(), &link);
        // Listed before the proof, because the peer may finish it first, and attach at once.
        let standby =
            Standby { link: link.clone(), progress, token, charge, node: hello.node, proof: proof.clone() };
        self.standby.0.lock().insert(token, standby);
        let proven = prove(&*link, &proof, PROOF_REGION, STEP_MAX);
        let until = Instant::now() + STANDBY_MAX;
        loop {
            let seen = proof.rings();
            let left = until.saturating_duration_since(Instant::now());
            let is_taken = !self.standby.0.lock().contains_key(&token);
            if is_taken || proven.is_err() || link.closed() || self.stop.is_stopped() || left.is_zero() {
                break;
            }
            proof.sleep(seen, left);
        }
        // Dropped after the lock is released, because that closes the link.
        let unused = self.standby.0.lock().remove(&token);
        drop(unused);
        Ok(proven?)
    }
}

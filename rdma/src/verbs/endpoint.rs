//! The NIC resources of a link, allocated before it connects.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::cm::Id;
use super::device::{device_attributes, is_iwarp};
use super::queue::{Parts, READ_BUFFER_WORDS, RECEIVES, Receives, SEND_DEPTH, STAGING_WORDS};
use super::queue_pair::{CompletionChannel, CompletionQueue, Domain, Limits, QueuePair, Registration, Usage};
use super::timeouts::Timeouts;
use super::{direct, memlock};
use crate::error::LinkError;
use crate::export::{Access, Export};
use crate::region::{Region, RegionError};

const SOFT_ROCE_VENDOR: u32 = 0xff_ffff;

/// One side of a link, before it connects. Its receives are already posted, so the peer's first doorbell finds one.
pub(super) struct Endpoint {
    pub(super) id: Arc<Id>,
    pub(super) channel: Arc<CompletionChannel>,
    /// One registration per export, in the same order.
    pub(super) registered: Vec<Registration>,
    pub(super) parts: Parts,
    pub(super) limits: Limits,
    pub(super) is_iwarp: bool,
}

impl Endpoint {
    /// Allocates the resources on the device of `id`, which must be bound but not yet connected.
    pub(super) fn new(id: Id, exports: &[Export], lease: Duration) -> Result<Endpoint, LinkError> {
        let failed = |doing| LinkError::io::<io::Error>(doing);
        let device = device_attributes(&id).map_err(failed("query the RDMA device"))?;
        let is_iwarp = is_iwarp(&id).map_err(failed("query the RDMA device"))?;
        memlock::raise();
        let timeouts =
            if device.vendor_id == SOFT_ROCE_VENDOR { Timeouts::for_soft_roce } else { Timeouts::new };
        let timeouts = timeouts(lease, device.local_ca_ack_delay);
        tracing::debug!(?timeouts, "RDMA timeouts chosen");
        id.set_ack_timeout(timeouts.ack_exponent).map_err(failed("set the RDMA acknowledgement timeout"))?;
        let id = Arc::new(id);
        let domain = Domain::new(id.clone()).map_err(failed("allocate a protection domain"))?;
        let domain = Arc::new(domain);
        let limits = domain.limits().map_err(failed("query the RDMA device's limits"))?;
        if limits.queue < SEND_DEPTH {
            return Err(failed("create a send queue of the required depth")(
                io::ErrorKind::Unsupported.into(),
            ));
        }
        let registered = exports
            .iter()
            .map(|export| {
                let usage = match export.access {
                    Access::Write => Usage::PeerWrites,
                    Access::Read => Usage::PeerReads,
                };
                register(&domain, export.region.clone(), usage)
            })
            .collect::<Result<_, _>>()?;
        let staging = register(&domain, private("rdma-staging", STAGING_WORDS)?, Usage::Source)?;
        let read_buffer = private("rdma-landing", READ_BUFFER_WORDS + direct::BUFFER_WORDS)?;
        // iWARP places the response to a READ like a write by the peer.
        let usage = if is_iwarp { Usage::PeerWrites } else { Usage::ReadBuffer };
        let read_buffer = Arc::new(register(&domain, read_buffer, usage)?);

        let channel = CompletionChannel::new(id.clone()).map_err(failed("create a completion channel"))?;
        let channel = Arc::new(channel);
        let queue =
            |depth| CompletionQueue::new(&channel, depth).map_err(failed("create a completion queue"));
        let (sends, receives) = (Arc::new(queue(SEND_DEPTH)?), Arc::new(queue(RECEIVES)?));
        let pair = QueuePair::new(&domain, &sends, &receives, SEND_DEPTH, RECEIVES)
            .map_err(failed("create a queue pair"))?;
        pair.post_receives(RECEIVES as usize).map_err(failed("post receives"))?;
        let receives = Arc::new(Receives::new(receives));
        let parts = Parts { pair, sends, receives, staging, read_buffer, overdue_after: timeouts.link / 2 };
        Ok(Endpoint { id, channel, registered, parts, limits, is_iwarp })
    }
}

/// Creates a region that is not exported.
fn private(name: &str, words: usize) -> Result<Arc<Region>, LinkError> {
    Region::create_private(name, words).map_err(|error| match error {
        RegionError::Os { source, .. } => LinkError::io(PRIVATE)(source),
        error => LinkError::io(PRIVATE)(io::Error::new(io::ErrorKind::OutOfMemory, error)),
    })
}

const PRIVATE: &str = "create the RDMA staging buffers";

fn register(domain: &Arc<Domain>, region: Arc<Region>, usage: Usage) -> Result<Registration, LinkError> {
    let bytes = size_of_val(region.words());
    Registration::new(domain, region, usage).map_err(|error| match error.kind() {
        io::ErrorKind::OutOfMemory | io::ErrorKind::PermissionDenied => {
            LinkError::Locked { bytes, limit: memlock::limit(), source: Arc::new(error) }
        }
        _ => LinkError::io("register memory with the RDMA device")(error),
    })
}

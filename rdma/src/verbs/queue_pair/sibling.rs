//! Further queue pairs on the path that rdma_cm has resolved for a link. They need no id or file descriptor.

use std::io;
use std::mem::MaybeUninit;
use std::ptr;
use std::sync::Arc;

use rdma_sys::*;

use super::{CompletionQueue, Domain, QueuePair};
use crate::verbs::cm::{check, non_null};
use crate::verbs::device::errno;

impl QueuePair {
    /// Creates a queue pair for one READ at a time.
    pub(in crate::verbs) fn sibling(
        domain: &Arc<Domain>,
        completions: &Arc<CompletionQueue>,
    ) -> io::Result<QueuePair> {
        let mut attributes = ibv_qp_init_attr {
            qp_context: ptr::null_mut(),
            send_cq: completions.cq.as_ptr(),
            recv_cq: completions.cq.as_ptr(),
            srq: ptr::null_mut(),
            // A device may report a completion before it frees the request's entry.
            cap: ibv_qp_cap {
                max_send_wr: 2,
                max_recv_wr: 1,
                max_send_sge: 1,
                max_recv_sge: 1,
                max_inline_data: 0,
            },
            qp_type: ibv_qp_type::IBV_QPT_RC,
            sq_sig_all: 0,
        };
        // SAFETY: the domain and the completion queue are valid, and the `QueuePair` keeps them alive.
        let qp = non_null(unsafe { ibv_create_qp(domain.pd.as_ptr(), &mut attributes) })?;
        let queues = [completions.clone(), completions.clone()];
        Ok(QueuePair { qp, inline_bytes: 0, id: None, _queues: queues, domain: domain.clone() })
    }

    pub(in crate::verbs) fn number(&self) -> u32 {
        // SAFETY: `self` owns the queue pair, and the field does not change.
        unsafe { (*self.qp.as_ptr()).qp_num }
    }

    /// Connects a sibling to the peer's, with the path, timeouts and first sequence numbers of the established link.
    ///
    /// Invariant: the peer cannot write through a sibling, so revoking the link's own queue pair fences it (E3).
    pub(in crate::verbs) fn connect(&self, peer_number: u32, peer_reads: bool) -> io::Result<()> {
        for state in [ibv_qp_state::IBV_QPS_INIT, ibv_qp_state::IBV_QPS_RTR, ibv_qp_state::IBV_QPS_RTS] {
            // SAFETY: the struct has only integer fields, for which zero is valid.
            let mut attributes = unsafe { MaybeUninit::<ibv_qp_attr>::zeroed().assume_init() };
            attributes.qp_state = state;
            let mut mask = 0;
            // SAFETY: the domain keeps its id alive, and both out-parameters are writable.
            check(unsafe { rdma_init_qp_attr(self.domain.id.as_ptr(), &mut attributes, &mut mask) })?;
            attributes.dest_qp_num = peer_number;
            attributes.qp_access_flags =
                if peer_reads { ibv_access_flags::IBV_ACCESS_REMOTE_READ.0 } else { 0 };
            // SAFETY: `self` owns the queue pair, and the attributes are initialized.
            errno(unsafe { ibv_modify_qp(self.qp.as_ptr(), &mut attributes, mask) })?;
        }
        Ok(())
    }
}

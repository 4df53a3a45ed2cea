//! Owned wrappers for verbs objects. Each wrapper's pointer is valid until its drop. Each keeps its parents alive, so
//! they are destroyed in the right order.
//!
//! A NIC accesses only currently registered memory ([`Registration`]). Any other request fails, so posting is
//! safe whatever the request contains.
#![allow(unsafe_code)]

mod inline;
mod sibling;

use std::io;
use std::mem::{self, MaybeUninit};
use std::os::fd::{AsFd, BorrowedFd};
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use rdma_sys::*;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::cm::{Id, ReadDepth, check, non_null};
use super::device::{device_attributes, errno};
use crate::error::CloseReason;
use crate::memory::WORD_BYTES;
use crate::region::Region;

/// The maximum number of requests per `ibv_post_send`.
pub(super) const CHAIN_MAX: usize = 16;

/// The maximum number of completions per `ibv_poll_cq`.
pub(super) const POLL_MAX: usize = 16;

/// The maximum number of reads posted to the NIC.
pub(super) const READS_POSTED_MAX: u8 = 16;

/// A device's limits.
pub(super) struct Limits {
    /// The maximum depth of a work queue.
    pub(super) queue: u32,
    /// The maximum reads in flight per queue pair, capped at [`READS_POSTED_MAX`].
    pub(super) reads: ReadDepth,
}

/// A protection domain. A queue pair can access only memory that is registered in its own domain.
pub(super) struct Domain {
    pd: NonNull<ibv_pd>,
    id: Arc<Id>,
}

// SAFETY: libibverbs does not tie a protection domain to a thread.
unsafe impl Send for Domain {}
// SAFETY: `&Domain` only passes the pointer to libibverbs, whose calls are thread-safe.
unsafe impl Sync for Domain {}

impl Domain {
    pub(super) fn new(id: Arc<Id>) -> io::Result<Domain> {
        // SAFETY: the context is open as long as the id lives, and the `Domain` keeps the id.
        let pd = non_null(unsafe { ibv_alloc_pd(id.context()?.as_ptr()) })?;
        Ok(Domain { pd, id })
    }

    pub(super) fn limits(&self) -> io::Result<Limits> {
        let attributes = device_attributes(&self.id)?;
        Ok(Limits {
            queue: attributes.max_qp_wr.max(0) as u32,
            reads: ReadDepth {
                theirs: attributes.max_qp_rd_atom.clamp(0, READS_POSTED_MAX.into()) as u8,
                ours: attributes.max_qp_init_rd_atom.clamp(0, READS_POSTED_MAX.into()) as u8,
            },
        })
    }
}

impl Drop for Domain {
    fn drop(&mut self) {
        // SAFETY: `self` owns the domain. Its registrations and queue pairs each hold an `Arc<Domain>`, so none is
        // left.
        log_release_error("protection domain", unsafe { ibv_dealloc_pd(self.pd.as_ptr()) });
    }
}

/// How registered memory is accessed.
#[derive(Clone, Copy)]
pub(super) enum Usage {
    /// This side's NIC reads it.
    Source,
    /// This side's NIC writes it.
    ReadBuffer,
    /// The peer writes it.
    PeerWrites,
    /// The peer reads it.
    PeerReads,
}

/// A region that is registered with the NIC, which pins its pages.
pub(super) struct Registration {
    mr: NonNull<ibv_mr>,
    region: Arc<Region>,
    domain: Arc<Domain>,
}

// SAFETY: libibverbs does not tie a memory region to a thread.
unsafe impl Send for Registration {}
// SAFETY: `&Registration` reads only the keys of the `ibv_mr`, which never change.
unsafe impl Sync for Registration {}

impl Registration {
    /// Errors: `ENOMEM`, usually because RLIMIT_MEMLOCK would be exceeded.
    pub(super) fn new(domain: &Arc<Domain>, region: Arc<Region>, usage: Usage) -> io::Result<Registration> {
        // IBV_ACCESS_RELAXED_ORDERING is never set, because it would let writes be placed out of order.
        let access = match usage {
            Usage::Source => ibv_access_flags(0),
            Usage::ReadBuffer => ibv_access_flags::IBV_ACCESS_LOCAL_WRITE,
            Usage::PeerWrites => {
                ibv_access_flags::IBV_ACCESS_LOCAL_WRITE | ibv_access_flags::IBV_ACCESS_REMOTE_WRITE
            }
            Usage::PeerReads => ibv_access_flags::IBV_ACCESS_REMOTE_READ,
        };
        let words = region.words();
        // SAFETY: the range is exactly the region's words. The `Registration` keeps the region and the domain until it
        // has deregistered. The words are atomics, so the NIC may write them while Rust code holds references.
        let mr = non_null(unsafe {
            ibv_reg_mr(
                domain.pd.as_ptr(),
                words.as_ptr().cast_mut().cast(),
                size_of_val(words),
                access.0 as i32,
            )
        })?;
        Ok(Registration { mr, region, domain: domain.clone() })
    }

    pub(super) fn region(&self) -> &Arc<Region> {
        &self.region
    }

    /// The address of `word`, with the local key.
    pub(super) fn local(&self, word: usize) -> KeyedAddress {
        // SAFETY: `mr` is valid until drop, and nothing modifies it after registration.
        let key = unsafe { self.mr.as_ref() }.lkey;
        KeyedAddress { address: self.address(word), key }
    }

    /// The address of `memory` with the local key, if it lies within the region.
    pub(super) fn locate(&self, memory: &[AtomicU64]) -> Option<KeyedAddress> {
        let (all, part) = (self.region.words().as_ptr_range(), memory.as_ptr_range());
        (all.start <= part.start && part.end <= all.end)
            .then(|| self.local((part.start.addr() - all.start.addr()) / WORD_BYTES))
    }

    pub(super) fn domain(&self) -> &Arc<Domain> {
        &self.domain
    }

    /// The address of the first word, with the remote key.
    pub(super) fn remote(&self) -> KeyedAddress {
        // SAFETY: `mr` is valid until drop, and nothing modifies it after registration.
        let key = unsafe { self.mr.as_ref() }.rkey;
        KeyedAddress { address: self.address(0), key }
    }

    fn address(&self, word: usize) -> u64 {
        (self.region.words().as_ptr().addr() + word * WORD_BYTES) as u64
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        // SAFETY: `self` owns `mr`, and releases the region only afterwards. The NIC fails any request that still uses
        // one of its keys.
        log_release_error("registration", unsafe { ibv_dereg_mr(self.mr.as_ptr()) });
    }
}

/// An address in registered memory, with the local or remote key that grants access to it.
#[derive(Clone, Copy)]
pub(super) struct KeyedAddress {
    pub(super) address: u64,
    pub(super) key: u32,
}

impl KeyedAddress {
    pub(super) fn plus(self, words: usize) -> KeyedAddress {
        KeyedAddress { address: self.address.wrapping_add((words * WORD_BYTES) as u64), ..self }
    }
}

/// Becomes readable when an armed completion queue has an event.
pub(super) struct CompletionChannel {
    channel: NonNull<ibv_comp_channel>,
    /// The interrupt vector of its completion queues. Links take turns, so that no one CPU gets all interrupts.
    vector: u32,
    id: Arc<Id>,
}

// SAFETY: libibverbs does not tie a completion channel to a thread.
unsafe impl Send for CompletionChannel {}
// SAFETY: libibverbs' calls are thread-safe, and Rust code reads only `fd`, which never changes.
unsafe impl Sync for CompletionChannel {}

impl CompletionChannel {
    pub(super) fn new(id: Arc<Id>) -> io::Result<CompletionChannel> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        // SAFETY: the context is open as long as the id lives, and the field does not change.
        let vectors = unsafe { (*id.context()?.as_ptr()).num_comp_vectors }.max(1) as u32;
        let vector = CREATED.fetch_add(1, Ordering::Relaxed).wrapping_add(std::process::id()) % vectors;
        // SAFETY: the context is open as long as the id lives, and the `CompletionChannel` keeps the id.
        let channel = non_null(unsafe { ibv_create_comp_channel(id.context()?.as_ptr()) })?;
        let channel = CompletionChannel { channel, vector, id };
        rustix::fs::fcntl_setfl(&channel, OFlags::NONBLOCK)?;
        Ok(channel)
    }

    /// Takes and acknowledges one event, if there is any. The channel stays readable while there are more.
    pub(super) fn take_event(&self) -> io::Result<()> {
        let (mut cq, mut context) = (ptr::null_mut(), ptr::null_mut());
        // SAFETY: `self` owns the channel, and both out-parameters are writable.
        match check(unsafe { ibv_get_cq_event(self.channel.as_ptr(), &mut cq, &mut context) }) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            other => other?,
        }
        // SAFETY: `cq` is still valid, because `ibv_destroy_cq` blocks until this event is acknowledged.
        unsafe { ibv_ack_cq_events(cq, 1) };
        Ok(())
    }
}

impl AsFd for CompletionChannel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the channel is alive and the field does not change.
        let fd = unsafe { (*self.channel.as_ptr()).fd };
        // SAFETY: only `drop` closes the descriptor, and the result borrows `self`.
        unsafe { BorrowedFd::borrow_raw(fd) }
    }
}

impl Drop for CompletionChannel {
    fn drop(&mut self) {
        // SAFETY: `self` owns the channel. Each of its completion queues holds an `Arc` of it, so none is left.
        log_release_error("completion channel", unsafe { ibv_destroy_comp_channel(self.channel.as_ptr()) });
    }
}

/// A work completion.
#[derive(Clone, Copy, Default)]
pub(super) struct Completion {
    /// The request's [`WorkRequest::number`].
    pub(super) number: u64,
    /// The `ibv_wc_status`.
    status: u32,
    /// The immediate value. Meaningful only for a successful receive.
    pub(super) immediate: u32,
}

impl Completion {
    pub(super) fn check(&self) -> Result<(), CloseReason> {
        use ibv_wc_status::*;
        match self.status {
            IBV_WC_SUCCESS => Ok(()),
            IBV_WC_RETRY_EXC_ERR => Err(CloseReason::NoAnswer),
            IBV_WC_REM_ACCESS_ERR => Err(CloseReason::AccessRefused),
            status => Err(CloseReason::QueuePair { status, meaning: meaning(status) }),
        }
    }
}

fn meaning(status: u32) -> String {
    // SAFETY: the function accepts any integer, including an unknown status.
    let text = unsafe { ibv_wc_status_str(status) };
    if text.is_null() {
        return "unknown".into();
    }
    // SAFETY: `text` is not null, and points to a static NUL-terminated string in the library.
    unsafe { std::ffi::CStr::from_ptr(text) }.to_string_lossy().into_owned()
}

pub(super) struct CompletionQueue {
    cq: NonNull<ibv_cq>,
    _channel: Arc<CompletionChannel>,
}

// SAFETY: libibverbs does not tie a completion queue to a thread.
unsafe impl Send for CompletionQueue {}
// SAFETY: `&CompletionQueue` only passes the pointer to libibverbs, whose calls are thread-safe.
unsafe impl Sync for CompletionQueue {}

impl CompletionQueue {
    pub(super) fn new(channel: &Arc<CompletionChannel>, depth: u32) -> io::Result<CompletionQueue> {
        // SAFETY: the `CompletionQueue` keeps the channel, whose id keeps the context open.
        let cq = non_null(unsafe {
            ibv_create_cq(
                channel.id.context()?.as_ptr(),
                depth as i32,
                ptr::null_mut(),
                channel.channel.as_ptr(),
                channel.vector as i32,
            )
        })?;
        Ok(CompletionQueue { cq, _channel: channel.clone() })
    }

    /// Moves completions into `into`, oldest first, and returns their number.
    pub(super) fn poll<const N: usize>(&self, into: &mut [Completion; N]) -> io::Result<usize> {
        // SAFETY: `ibv_wc` holds only integers, for which zero is valid.
        let mut polled: [ibv_wc; N] = unsafe { mem::zeroed() };
        // SAFETY: `self` owns the queue, and the array has the `N` entries that the call may write.
        let count = unsafe { ibv_poll_cq(self.cq.as_ptr(), N as i32, polled.as_mut_ptr()) };
        let count = usize::try_from(count).map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?;
        for (into, polled) in into.iter_mut().zip(&polled[..count]) {
            // SAFETY: both members of the union are `u32`, and the array was zeroed, so the value is initialized.
            let immediate = u32::from_be(unsafe { polled.imm_data_invalidated_rkey_union.imm_data });
            *into = Completion { number: polled.wr_id, status: polled.status, immediate };
        }
        Ok(count)
    }

    /// Requests one event for the next completion or, if `solicited`, for the next failed or solicited one. Completions
    /// that are already queued may raise no event, so poll after arming.
    pub(super) fn arm(&self, solicited: bool) -> io::Result<()> {
        // SAFETY: `self` owns the queue, which is valid until drop.
        errno(unsafe { ibv_req_notify_cq(self.cq.as_ptr(), solicited.into()) })
    }
}

impl Drop for CompletionQueue {
    fn drop(&mut self) {
        // SAFETY: `self` owns the queue. A queue pair holds an `Arc` of each of its queues, so none uses this one.
        // `take_event` acknowledges every event that it reads.
        log_release_error("completion queue", unsafe { ibv_destroy_cq(self.cq.as_ptr()) });
    }
}

#[derive(Clone, Copy)]
pub(super) struct WorkRequest<'a> {
    pub(super) number: u64,
    /// Whether success produces a completion. Failure always does.
    pub(super) signaled: bool,
    pub(super) work: Work<'a>,
}

impl WorkRequest<'_> {
    /// Fills the unused part of a chain.
    pub(super) const UNUSED: Self =
        WorkRequest { number: 0, signaled: false, work: Work::Ring { immediate: 0 } };
}

#[derive(Clone, Copy)]
pub(super) enum Work<'a> {
    /// Write from registered memory, which the NIC reads at any time until the request completes.
    Write { from: KeyedAddress, words: usize, to: KeyedAddress },
    /// Write words that are copied into the request.
    WriteInline { words: &'a [u64], to: KeyedAddress },
    /// The same for shared memory. The copy of a word that changes meanwhile is arbitrary.
    TransferInline { memory: &'a [AtomicU64], to: KeyedAddress },
    /// An empty WRITE WITH IMMEDIATE, which consumes one of the peer's receives and wakes its thread.
    Ring { immediate: u32 },
    /// Read one word into local registered memory.
    Read { from: KeyedAddress, to: KeyedAddress },
}

/// A reliable connected queue pair.
pub(super) struct QueuePair {
    qp: NonNull<ibv_qp>,
    /// The maximum size of an inline write.
    pub(super) inline_bytes: usize,
    /// The id that owns it. `None` for a [sibling](QueuePair::sibling).
    id: Option<Arc<Id>>,
    _queues: [Arc<CompletionQueue>; 2],
    domain: Arc<Domain>,
}

// SAFETY: libibverbs does not tie a queue pair to a thread.
unsafe impl Send for QueuePair {}
// SAFETY: `&QueuePair` only passes the pointer to libibverbs, whose calls are thread-safe.
unsafe impl Sync for QueuePair {}

impl QueuePair {
    /// Creates the only queue pair of the domain's id. Connecting the id connects it.
    pub(super) fn new(
        domain: &Arc<Domain>,
        sends: &Arc<CompletionQueue>,
        receives: &Arc<CompletionQueue>,
        send_depth: u32,
        receive_depth: u32,
    ) -> io::Result<QueuePair> {
        let id = domain.id.clone();
        let inline_bytes = inline::with_largest(|inline| {
            let mut attributes = ibv_qp_init_attr {
                qp_context: ptr::null_mut(),
                send_cq: sends.cq.as_ptr(),
                recv_cq: receives.cq.as_ptr(),
                srq: ptr::null_mut(),
                cap: ibv_qp_cap {
                    max_send_wr: send_depth,
                    max_recv_wr: receive_depth,
                    max_send_sge: 1,
                    max_recv_sge: 1,
                    max_inline_data: inline,
                },
                qp_type: ibv_qp_type::IBV_QPT_RC,
                sq_sig_all: 0,
            };
            // SAFETY: the id, the domain and both completion queues are valid, and the `QueuePair` keeps them alive.
            // The call fails if the id already has a queue pair, so no two wrappers own the same one.
            check(unsafe { rdma_create_qp(id.as_ptr(), domain.pd.as_ptr(), &mut attributes) })
                .map(|()| attributes.cap.max_inline_data.min(inline) as usize)
        })?;
        // SAFETY: the id is valid, and this thread has just set `qp` through `rdma_create_qp`.
        let qp = non_null(unsafe { (*id.as_ptr()).qp })?;
        let queues = [sends.clone(), receives.clone()];
        Ok(QueuePair { qp, inline_bytes, id: Some(id), _queues: queues, domain: domain.clone() })
    }

    /// The negotiated maximum of this side's reads in flight. Call it once connected.
    pub(super) fn read_depth(&self) -> io::Result<usize> {
        let mut attributes = MaybeUninit::<ibv_qp_attr>::zeroed();
        let mut init_attributes = MaybeUninit::<ibv_qp_init_attr>::zeroed();
        let what = ibv_qp_attr_mask::IBV_QP_MAX_QP_RD_ATOMIC.0 as i32;
        // SAFETY: `self` owns the queue pair, and both out-parameters are writable.
        errno(unsafe {
            ibv_query_qp(self.qp.as_ptr(), attributes.as_mut_ptr(), what, init_attributes.as_mut_ptr())
        })?;
        // SAFETY: the pointer is to a zeroed local, so this integer field is initialized.
        Ok(usize::from(unsafe { (*attributes.as_ptr()).max_rd_atomic }))
    }

    /// Posts `requests`, `N` at most, in this order. On an error some of them may have been posted.
    pub(super) fn post<const N: usize>(&self, requests: &[WorkRequest<'_>]) -> io::Result<()> {
        if requests.is_empty() {
            return Ok(());
        }
        // SAFETY: `ibv_send_wr` holds only integers and raw pointers, for which zero is valid.
        let mut chain: [ibv_send_wr; N] = unsafe { mem::zeroed() };
        let mut pieces = [ibv_sge { addr: 0, length: 0, lkey: 0 }; N];
        let mut next = ptr::null_mut();
        for ((entry, piece), request) in
            chain[..requests.len()].iter_mut().zip(&mut pieces).zip(requests).rev()
        {
            let mut flags = ibv_send_flags(0);
            if request.signaled {
                flags |= ibv_send_flags::IBV_SEND_SIGNALED;
            }
            // The provider casts an inline write's address back to a pointer, and reads the words through it.
            let mut inline = |address: usize, words: usize, to| {
                flags |= ibv_send_flags::IBV_SEND_INLINE;
                let from = KeyedAddress { address: address as u64, key: 0 };
                (ibv_wr_opcode::IBV_WR_RDMA_WRITE, to, Some((from, words * WORD_BYTES)))
            };
            let (opcode, remote, local) = match request.work {
                Work::Write { from, words, to } => {
                    (ibv_wr_opcode::IBV_WR_RDMA_WRITE, to, Some((from, words * WORD_BYTES)))
                }
                Work::WriteInline { words, to } => {
                    inline(words.as_ptr().expose_provenance(), words.len(), to)
                }
                Work::TransferInline { memory, to } => {
                    inline(memory.as_ptr().expose_provenance(), memory.len(), to)
                }
                Work::Ring { immediate } => {
                    flags |= ibv_send_flags::IBV_SEND_SOLICITED;
                    entry.imm_data_invalidated_rkey_union.imm_data = immediate.to_be();
                    (ibv_wr_opcode::IBV_WR_RDMA_WRITE_WITH_IMM, KeyedAddress { address: 0, key: 0 }, None)
                }
                Work::Read { from, to } => (ibv_wr_opcode::IBV_WR_RDMA_READ, from, Some((to, WORD_BYTES))),
            };
            entry.wr_id = request.number;
            entry.opcode = opcode;
            entry.send_flags = flags.0;
            entry.wr.rdma = rdma_t { remote_addr: remote.address, rkey: remote.key };
            if let Some((buffer, bytes)) = local {
                *piece = ibv_sge { addr: buffer.address, length: bytes as u32, lkey: buffer.key };
                entry.sg_list = piece;
                entry.num_sge = 1;
            }
            entry.next = next;
            next = entry;
        }
        let mut first_refused = ptr::null_mut();
        // SAFETY: `self` owns the queue pair. `next` heads a null-terminated list within `chain` that points into
        // `pieces`, and `requests` borrows the inline words. The call copies all three. The NIC accesses any other
        // address only if a live registration covers it.
        errno(unsafe { ibv_post_send(self.qp.as_ptr(), next, &mut first_refused) }).map_err(|error| {
            let refused = chain.iter().find(|entry| ptr::eq(*entry, first_refused));
            explain_refusal(refused.map(|entry| entry.opcode), error)
        })
    }

    /// Posts `count` empty receives. Each doorbell or credit message from the peer consumes one.
    pub(super) fn post_receives(&self, count: usize) -> io::Result<()> {
        for _ in 0..count {
            let mut receive =
                ibv_recv_wr { wr_id: 0, next: ptr::null_mut(), sg_list: ptr::null_mut(), num_sge: 0 };
            let mut refused = ptr::null_mut();
            // SAFETY: `self` owns the queue pair. The call copies `receive`, which refers to no buffer.
            errno(unsafe { ibv_post_recv(self.qp.as_ptr(), &mut receive, &mut refused) })?;
        }
        Ok(())
    }

    /// Accepts or refuses the peer's READs on a connected queue pair. A refused one moves it to the error state.
    pub(super) fn allow_reads(&self, is_allowed: bool) -> io::Result<()> {
        let reads = if is_allowed { ibv_access_flags::IBV_ACCESS_REMOTE_READ.0 } else { 0 };
        // The peer cannot write through a sibling.
        let writes = if self.id.is_some() { ibv_access_flags::IBV_ACCESS_REMOTE_WRITE.0 } else { 0 };
        // SAFETY: the struct has only integer fields, for which zero is valid.
        let mut attributes = unsafe { MaybeUninit::<ibv_qp_attr>::zeroed().assume_init() };
        attributes.qp_access_flags = reads | writes;
        let what = ibv_qp_attr_mask::IBV_QP_ACCESS_FLAGS.0 as i32;
        // SAFETY: `self` owns the queue pair, and the attributes are initialized.
        errno(unsafe { ibv_modify_qp(self.qp.as_ptr(), &mut attributes, what) })
    }

    /// Moves the queue pair to the error state: it accepts no more packets, and its posted requests fail.
    pub(super) fn revoke(&self) {
        let mut attributes = MaybeUninit::<ibv_qp_attr>::zeroed();
        // SAFETY: the pointer is to a live local, and the field is an integer, so the assignment drops nothing.
        unsafe { (*attributes.as_mut_ptr()).qp_state = ibv_qp_state::IBV_QPS_ERR };
        let what = ibv_qp_attr_mask::IBV_QP_STATE.0 as i32;
        // SAFETY: `self` owns the queue pair. The attributes are initialized, and the mask selects only `qp_state`.
        let revoked = errno(unsafe { ibv_modify_qp(self.qp.as_ptr(), attributes.as_mut_ptr(), what) });
        if let Err(error) = revoked {
            // The receives are then not flushed, so `Queue::close` destroys the queue pair, which also ends all access.
            tracing::warn!(%error, "cannot move a queue pair to the error state");
        }
    }
}

impl Drop for QueuePair {
    fn drop(&mut self) {
        // The completion queues and the domain are released only afterwards.
        match &self.id {
            // SAFETY: `self` keeps the id alive and is the only owner of its queue pair.
            Some(id) => unsafe { rdma_destroy_qp(id.as_ptr()) },
            // SAFETY: `self` is the only owner of the queue pair, and no id refers to it.
            None => log_release_error("queue pair", unsafe { ibv_destroy_qp(self.qp.as_ptr()) }),
        }
    }
}

/// The error for a request with `opcode` that the device did not take. No query shows which operations a device has, so
/// a doorbell that it calls invalid is reported as [`Unsupported`](io::ErrorKind::Unsupported).
#[cold]
fn explain_refusal(opcode: Option<ibv_wr_opcode::Type>, error: io::Error) -> io::Error {
    let is_invalid =
        matches!(Errno::from_io_error(&error), Some(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS));
    if is_invalid && opcode == Some(ibv_wr_opcode::IBV_WR_RDMA_WRITE_WITH_IMM) {
        let why = format!("the RDMA device does not support WRITE WITH IMMEDIATE: {error}");
        return io::Error::new(io::ErrorKind::Unsupported, why);
    }
    error
}

/// Logs a failed destructor call, which indicates a removed device or a bug.
fn log_release_error(what: &str, code: i32) {
    if let Err(error) = errno(code) {
        tracing::warn!(what, %error, "cannot release an RDMA resource");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_invalid_doorbell_shows_a_missing_operation() {
        use ibv_wr_opcode::{IBV_WR_RDMA_WRITE, IBV_WR_RDMA_WRITE_WITH_IMM};
        let kind = |opcode, code| explain_refusal(opcode, errno(code).expect_err("it is not zero")).kind();
        // siw negates the error number.
        for code in [libc::EINVAL, -libc::EINVAL, libc::EOPNOTSUPP] {
            assert_eq!(kind(Some(IBV_WR_RDMA_WRITE_WITH_IMM), code), io::ErrorKind::Unsupported);
        }
        assert_eq!(kind(Some(IBV_WR_RDMA_WRITE_WITH_IMM), libc::ENOMEM), io::ErrorKind::OutOfMemory);
        assert_eq!(kind(Some(IBV_WR_RDMA_WRITE), libc::EINVAL), io::ErrorKind::InvalidInput);
        assert_eq!(kind(None, libc::EINVAL), io::ErrorKind::InvalidInput);
    }
}

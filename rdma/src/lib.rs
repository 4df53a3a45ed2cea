//! One-sided reads and writes of 64-bit words in another process's memory, without involving the peer's own
//! code.
//!
//! An owner creates a [`Region`], sets the peer's access to it ([`Export`]), and connects over one of the
//! [transports](Transport). Each side then holds a [`Link`], which accesses the *other* side's regions. This
//! crate does not interpret the words. A failed link wakes its waiters and stays closed; the caller opens a
//! new one.
//!
//! # Order
//!
//! - Words are 64 bits, little-endian, aligned and atomic. Nothing larger is atomic: the words of one
//!   [`Link::write`] become visible in any order.
//! - The writes of one link become visible in the order posted. An owner that loads a word with
//!   [`Acquire`](std::sync::atomic::Ordering::Acquire) and sees one write also sees all earlier writes. So
//!   write the data first, and then, in a separate write, the word that announces it. Some NICs
//!   [break this order](verbs), so only speed may depend on it.
//! - A [`Link::ring`] follows all earlier writes: the owner that it wakes sees them.
//! - A [`Link::read`] returns the word's value at some instant between the call and the result.
//! - There is no order between links, or between threads that post on one link without synchronizing.
//!
//! Writes are asynchronous. `Ok` means that the write was posted; only the owner can confirm its arrival,
//! with a write of its own. Once a link has closed, it is unknown which of the last writes arrived.
//!
//! # Bulk data
//!
//! [`Link::transfer`] writes from shared memory or a file, in one batch with the writes that announce the data:
//!
//! | Transport | From memory | From a file |
//! | --- | --- | --- |
//! | shm | one copy, into the peer's region | one read, into the peer's region |
//! | tcp | one `sendmsg` | `sendfile` |
//! | tcp with TLS | through a buffer | through a buffer |
//! | verbs | one `ibv_post_send`; inline if small, in place if [registered](Link::register_source), else staged | buffered, staged |
//!
//! The words of a transfer are not atomic, and neither are those in a region's
//! [bulk area](Region::set_bulk_area). Trust them only once a later write has announced them.
//!
//! # What is not protected
//!
//! A peer with write access can write anything into a region at any time (except its doorbell, over tcp). A
//! reader must therefore load each word once, and trust only data that it has verified (S2). Over shm, a
//! mapping cannot be revoked, so a superseded writer that resumes can still write. An owner therefore
//! abandons its region when it changes peers, and creates a new one for each handshake (E3).
//!
//! # Wire format
//!
//! On every transport, each side first announces its regions in 18 words. Unused words are 0.
//!
//! | Word | Contents |
//! | --- | --- |
//! | 0 | the magic: the bytes `hwrdma`, 0, and the version, 1 |
//! | 1 | the number of regions, at most 8 |
//! | 2 + 2i | region i: its number in the low half, its access (1 write, 2 read) in the high half |
//! | 3 + 2i | region i: its size in words |
//!
//! ## shm
//!
//! One memfd per region accompanies the announcement, in order (`SCM_RIGHTS`). Each is sealed against
//! resizing, and a read-only one also against new writable mappings. Each side responds with the byte 1 once
//! it has mapped them.
//!
//! Word 0 of a region counts notifications, and its low half is a futex. Word 1 counts sleeping threads. To
//! ring the doorbell, increment word 0, issue a full fence, and wake the futex if word 1 is not 0.
//!
//! ## tcp
//!
//! A side sends its announcement on the connection that carries the peer's frames. A frame is a two-word
//! header and a payload:
//!
//! | Word | Bits | Field |
//! | --- | --- | --- |
//! | 0 | 0-7 | operation: 1 write, 2 doorbell, 3 read |
//! | 0 | 8-31 | payload length in words: up to 8,192 for a write, otherwise 0 |
//! | 0 | 32-63 | region |
//! | 1 | 0-63 | the first word to write, or the word to read; 0 for a doorbell |
//!
//! The response to a read is the bare word, in request order, on the same connection.
//!
//! ## verbs
//!
//! One side connects an RC queue pair through rdma_cm, in the TCP port space. The request's private data is
//! the magic, the 16-byte token, and zeros up to 56 bytes. The announcement uses the TCP connection. It is
//! followed by 16 words: the address and the remote key of each region, in order.
//!
//! With fewer than 8 regions, the connecting side sets the last word but one to 1, because it announces them only once
//! its queue pair is connected. The other side then does not wait for rdma_cm's confirmation, which may be lost.
//!
//! A side with fewer than 8 regions can set the last word to 2^32, for direct reads. If both do, the connecting side
//! sends 32 words: the numbers of further queue pairs, and then zeros. The other side connects one of its own to each,
//! or to the first few, and responds in the same format. They have the first queue pair's attributes, but allow only
//! READs by the connecting side.
//!
//! A doorbell is an empty, solicited WRITE WITH IMMEDIATE. The immediate value, in network byte order, is the
//! region's index in its owner's announcement. Each side posts 66 receives and starts with 64 credits, and a
//! doorbell takes one credit. After reposting 32 or more of those receives, the owner returns their credits
//! in the same kind of message: the value is their number, with the highest bit set.

#![cfg_attr(headwater_loom, allow(dead_code, reason = "the network transports are not built for loom"))]

#[cfg(not(all(target_endian = "little", target_pointer_width = "64", target_os = "linux")))]
compile_error!("this crate needs 64-bit little-endian Linux: regions use memfd and futex");

#[cfg_attr(headwater_loom, path = "modelled.rs")]
mod memory;
mod place;
mod bell;
mod region;
mod export;
mod error;
mod closing;
mod announce;
mod poller;
mod proof;
mod read_deadline;
mod read_many;
mod collect;
mod read_polling;
mod transfer;
pub mod shm;
#[cfg(not(headwater_loom))]
pub mod tcp;
#[cfg(not(headwater_loom))]
#[cfg_attr(not(feature = "verbs"), path = "verbs/absent.rs")]
pub mod verbs;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::oneshot;

pub use bell::BELL_WORDS;
pub use collect::collect_requests;
pub use error::{CloseReason, LinkError, Violation};
pub use export::{Access, EXPORTS_MAX, Export, RegionId};
#[cfg(headwater_loom)]
pub use place::place;
pub use poller::{BUSY_POLL_MAX, Poller};
pub use proof::{PROOF_WORDS, ProofError, Stage, proof_export, prove};
pub use read_many::ReadMany;
pub use read_polling::{READ_POLL_MAX, ReadPolling};
pub use region::{Region, RegionError};
#[cfg(not(headwater_loom))]
pub use tcp::multiplexed::multiplexed_link;
pub use transfer::{LinkStats, Source, Transfer, TransferId};

/// A step of [`Link::post`].
#[derive(Clone, Copy, Debug)]
pub enum Post<'a> {
    /// [`Link::write`]. An empty write does nothing.
    Write {
        /// The peer's region.
        region: RegionId,
        /// Where the first word goes.
        at_word: usize,
        /// The words.
        words: &'a [u64],
    },
    /// [`Link::ring`].
    Ring {
        /// The peer's region.
        region: RegionId,
    },
}

/// One-sided access to one peer's regions. The crate overview gives the ordering guarantees.
///
/// - Closing is permanent: once [`closed`](Link::closed) is true, it stays true.
/// - When a link closes for any reason, the doorbell of each local region exported on it rings once, after
///   `closed` has become true. An owner that sleeps on such a region wakes and sees the link closed.
/// - Dropping the last handle closes the link and joins its threads.
pub trait Link: Send + Sync {
    /// The link's transport.
    fn transport(&self) -> Transport;

    /// Posts a write of `words` into the peer's region, starting at `at_word`.
    ///
    /// May block while the peer accepts no data, until [`close`](Link::close) or the link's timeout. The
    /// doorbell at the start of the region ([`BELL_WORDS`]) cannot be written.
    ///
    /// Errors: [`LinkError::NoSuchRegion`], [`LinkError::NotAllowed`] and [`LinkError::OutOfBounds`] write
    /// nothing and leave the link usable. After [`LinkError::Closed`], it is unknown whether the last writes
    /// arrived.
    fn write(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<(), LinkError>;

    /// Rings the doorbell of the peer's region, after all earlier writes. The region must be writable.
    ///
    /// Errors as [`write`](Link::write).
    fn ring(&self, region: RegionId) -> Result<(), LinkError>;

    /// Posts these operations in order, as one batch if that is cheaper.
    ///
    /// Errors as [`write`](Link::write), for the first operation that fails. Earlier ones may have been
    /// posted.
    fn post(&self, posts: &[Post<'_>]) -> Result<(), LinkError> {
        posts.iter().try_for_each(|post| match *post {
            Post::Write { region, at_word, words } => self.write(region, at_word, words),
            Post::Ring { region } => self.ring(region),
        })
    }

    /// Posts `transfer` and then the operations `then`, as one batch and without a staging copy where the
    /// transport allows it. Otherwise the source passes through `buffer`, whose content is arbitrary before and
    /// after the call.
    ///
    /// Errors as [`post`](Link::post), and [`LinkError::Io`] if a source file fails or is too short. The link may
    /// then be closed and part of the source written, but nothing of `then` is posted.
    fn transfer(
        &self,
        transfer: Transfer<'_>,
        then: &[Post<'_>],
        buffer: &mut Vec<u64>,
    ) -> Result<TransferId, LinkError> {
        self.post(&[transfer.buffered(buffer)?])?;
        self.post(then).map(|()| TransferId::default())
    }

    /// Sends what earlier calls could not send without blocking, and returns whether nothing is left. If something is,
    /// the doorbells ring when another call can make progress. Only a multiplexed tcp link keeps anything back.
    ///
    /// Errors: [`LinkError::Closed`], also once the peer has accepted nothing for the link's timeout.
    fn flush(&self) -> Result<bool, LinkError> {
        Ok(true)
    }

    /// Lets a tcp link's socket hold only about this many bytes that it has not yet sent. Later posts wait behind them.
    fn limit_unsent_bytes(&self, _bytes: u32) {}

    /// Whether the link has finished reading the source of this transfer and of all earlier ones. Only verbs
    /// reads a source after [`transfer`](Link::transfer) has returned. Does not wait.
    ///
    /// Errors: [`LinkError::Closed`].
    fn is_complete(&self, _transfer: TransferId) -> Result<bool, LinkError> {
        Ok(true)
    }

    /// Lets the NIC read later transfers from `region` in place, and keeps the region until the link is dropped.
    /// The peer gains no access to it. Only verbs needs this.
    ///
    /// Errors: [`LinkError::Locked`] if RLIMIT_MEMLOCK is finite and applies to this process, [`LinkError::Io`]
    /// and [`LinkError::Closed`]. After the first two, transfers work through a staging copy.
    fn register_source(&self, _region: &Arc<Region>) -> Result<(), LinkError> {
        Ok(())
    }

    /// What this side has posted so far.
    fn stats(&self) -> LinkStats {
        LinkStats::default()
    }

    /// Posts a write and rings the doorbell, if both are possible without blocking. Otherwise does nothing
    /// and returns false; a thread that may block must then [`write`](Link::write) and [`ring`](Link::ring).
    /// Always false over tcp.
    ///
    /// Errors as [`write`](Link::write).
    fn write_now(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<bool, LinkError>;

    /// Reads one word of the peer's region. The read is in flight when this returns, whether or not the
    /// future is polled. The future may be dropped.
    fn read(&self, region: RegionId, word: usize) -> Read;

    /// Over shm, reads one word without a future. `None` where [`read`](Link::read) would fail, and over a network.
    fn load(&self, _region: RegionId, _word: usize) -> Option<u64> {
        None
    }

    /// How many threads can be in [`read_directly`](Link::read_directly) at once. Only verbs links have any.
    fn direct_readers(&self) -> usize {
        0
    }

    /// Reads one word in one round trip, on this thread alone and without waiting for a lock. Polls for the response
    /// for up to 100 µs. `None` if that fails for any reason; use [`read`](Link::read) then.
    fn read_directly(&self, _region: RegionId, _word: usize) -> Option<u64> {
        None
    }

    /// Lets reads over verbs poll for their responses for this long, up to 10 ms. A [`Poller`] calls it.
    fn set_busy_poll(&self, _limit: Duration) {}

    /// Rings the local doorbells that the peer has rung. From now until [`stop_polling`](Link::stop_polling), verbs
    /// may deliver them only in this call. A [`Poller`] calls both.
    fn poll_doorbells(&self) {}

    /// Lets the peer's doorbells wake sleeping threads again.
    fn stop_polling(&self) {}

    /// Reads several words without waiting between them; over tcp, in one request. Each word is sampled
    /// separately, as by [`read`](Link::read).
    fn read_many(&self, region: RegionId, words: &[usize]) -> ReadMany {
        ReadMany::separate(words.iter().map(|word| self.read(region, *word)).collect())
    }

    /// Lets the caller's Tokio task receive the results of reads, which saves a thread hand-off for each. Reads then
    /// complete only while the future is polled, and it ends with the link.
    ///
    /// Only a link from [`tcp::link_on_demand`] or [`multiplexed_link`] returns one: once, and before its first read.
    fn take_receiver(&self) -> Option<Pin<Box<dyn Future<Output = LinkError> + Send + '_>>> {
        None
    }

    /// Serves the peer's reads only until `deadline_us` on the [lease clock](headwater_timestamp::lease_clock_us), which counts a suspend.
    /// Later calls can only extend it, and without any call there is no limit. Writes are unaffected.
    ///
    /// | Link | A read after the deadline |
    /// | --- | --- |
    /// | [Multiplexed](multiplexed_link) tcp | waits until the deadline is extended |
    /// | verbs | fails, and its queue pair with it. If the NIC cannot refuse reads, the link closes at the deadline |
    /// | shm | is served, because a mapping cannot be revoked |
    ///
    /// Do not call it on other links. Over tcp, that panics.
    fn allow_reads_until(&self, deadline_us: u64);

    /// Whether the link is closed.
    fn closed(&self) -> bool;

    /// Closes the link: unblocks a waiting write, fails the reads in flight, and notifies the peer. Later
    /// operations fail with [`LinkError::Closed`]. Idempotent.
    fn close(&self);
}

/// A link's transport.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Transport {
    /// Both processes are on one host and have mapped each other's regions.
    Shm,
    /// Reads and writes are frames on TCP connections, executed by a thread in the owner's process.
    Tcp,
    /// The NICs execute reads and writes: InfiniBand, RoCE or soft-RoCE.
    Verbs,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Transport::Shm => "shm",
            Transport::Tcp => "tcp",
            Transport::Verbs => "verbs",
        })
    }
}

/// A read in flight: a future of the word's value.
///
/// Errors: those of [`Link::write`], and [`LinkError::TooManyReads`].
#[must_use = "the value is the future's"]
pub struct Read(Progress);

enum Progress {
    Ready(std::future::Ready<Result<u64, LinkError>>),
    Waiting(oneshot::Receiver<Result<u64, LinkError>>),
    #[cfg(feature = "verbs")]
    Verbs(verbs::ReadInFlight),
}

impl Read {
    /// A read that has already completed.
    pub fn ready(result: Result<u64, LinkError>) -> Read {
        Read(Progress::Ready(std::future::ready(result)))
    }

    fn waiting(result: oneshot::Receiver<Result<u64, LinkError>>) -> Read {
        Read(Progress::Waiting(result))
    }
}

impl Future for Read {
    type Output = Result<u64, LinkError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Progress::Ready(result) => Pin::new(result).poll(cx),
            Progress::Waiting(result) => poll_result(result, cx),
            #[cfg(feature = "verbs")]
            Progress::Verbs(read) => read.poll(cx),
        }
    }
}

fn poll_result<T>(
    result: &mut oneshot::Receiver<Result<T, LinkError>>,
    cx: &mut Context<'_>,
) -> Poll<Result<T, LinkError>> {
    // A sender is dropped without a result only when its link is dropped.
    Pin::new(result)
        .poll(cx)
        .map(|received| received.unwrap_or(Err(LinkError::Closed { why: CloseReason::Here })))
}

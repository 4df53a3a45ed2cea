//! The shared-memory transport. Nodes on one host map each other's regions, so a write is a store and a read
//! is a load. Only the doorbell wakes the peer.
//!
//! The regions' memfds are passed over a UNIX stream, which then stays open only to detect that the peer is
//! gone. A stopped peer is not detected here; the caller must monitor what it writes.
//!
//! A mapping cannot be revoked; see the crate overview.

mod handover;

use std::io::{self, Read as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::closing::{Closing, Threads};
use crate::error::{CloseReason, LinkError, Violation};
use crate::export::{Export, RegionId};
use crate::place::{place, place_shared};
use crate::transfer::unreadable;
use crate::{Link, Post, Read, Source, Transfer, TransferId, Transport, bell, memory};
use handover::PeerRegion;

/// After writing this many words to an untrusted peer, the link drops the region's pages from its resident set.
const RESIDENT_WORDS_MAX: usize = 64 << 10;

/// Opens a link to a peer on this host. Exchanges `exports` for the peer's over a connected UNIX stream,
/// which must be past any handshake and have no unread data. Keeps the stream to detect that the peer is
/// gone.
///
/// Both sides call this. Both succeed or both fail, unless the peer dies at the last moment. Takes at most
/// `timeout`.
///
/// Errors: [`LinkError::Io`], [`LinkError::Refused`] (the peer's regions are not safe to map),
/// [`LinkError::Closed`] (the peer disconnected or rejected ours). Panics if `exports` has more than
/// [`EXPORTS_MAX`](crate::EXPORTS_MAX) regions or a duplicate id.
pub fn link(stream: UnixStream, exports: Vec<Export>, timeout: Duration) -> Result<Arc<dyn Link>, LinkError> {
    open(stream, exports, timeout, None)
}

/// Like [`link`], for a peer whose memory must not become this process's.
///
/// Its regions must be allocated, without huge pages, and have at most `words_max` words in total. Few of their pages
/// stay mapped here, because the OOM killer counts those against this process.
pub fn link_untrusted(
    stream: UnixStream,
    exports: Vec<Export>,
    timeout: Duration,
    words_max: usize,
) -> Result<Arc<dyn Link>, LinkError> {
    open(stream, exports, timeout, Some(words_max))
}

fn open(
    stream: UnixStream,
    exports: Vec<Export>,
    timeout: Duration,
    words_max: Option<usize>,
) -> Result<Arc<dyn Link>, LinkError> {
    stream.set_nonblocking(false).map_err(LinkError::io("configure the socket"))?;
    let peer = handover::exchange(&stream, &exports, Instant::now() + timeout, words_max)?;
    stream
        .set_read_timeout(None)
        .and_then(|()| stream.set_write_timeout(None))
        .map_err(LinkError::io("configure the socket"))?;

    let shared = Arc::new(Shared { stream, closing: Closing::new(Transport::Shm, exports) });
    let mut link = ShmLink {
        peer,
        written: words_max.map(|_| AtomicUsize::new(0)),
        shared,
        threads: Threads::default(),
    };
    let shared = link.shared.clone();
    link.threads
        .spawn("rdma-watch", move || {
            shared.close(watch(&shared.stream));
        })
        .map_err(LinkError::io("start a thread"))?;
    Ok(Arc::new(link))
}

/// This host's boot id. Two nodes with the same boot id can use shm.
///
/// Errors: those of reading `/proc/sys/kernel/random/boot_id`.
pub fn boot_id() -> io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// The peer's regions stay mapped until this is dropped.
struct ShmLink {
    peer: Vec<PeerRegion>,
    /// For an untrusted peer: the words written since its pages were last unmapped.
    written: Option<AtomicUsize>,
    shared: Arc<Shared>,
    threads: Threads,
}

/// State shared by the link and its `rdma-watch` thread.
struct Shared {
    stream: UnixStream,
    closing: Closing,
}

impl Shared {
    fn close(&self, why: CloseReason) {
        self.closing.close(why);
        // Unblocks `watch` on both sides. An error means that the peer has already disconnected.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

/// Waits until the peer is gone, or this side shuts the stream down.
fn watch(mut stream: &UnixStream) -> CloseReason {
    loop {
        match stream.read(&mut [0]) {
            Ok(0) => return CloseReason::PeerGone,
            Ok(_) => return Violation::Unasked.into(),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return CloseReason::of_io(e, CloseReason::PeerGone),
        }
    }
}

impl ShmLink {
    /// The peer's region `id`. Fails if the link is closed.
    fn region(&self, id: RegionId) -> Result<&PeerRegion, LinkError> {
        self.shared.closing.check()?;
        self.peer.iter().find(|mapped| mapped.extent.id == id).ok_or(LinkError::NoSuchRegion { region: id })
    }

    fn limit_resident(&self, mapped: &PeerRegion, words: usize) {
        if let Some(written) = &self.written
            && written.fetch_add(words, Ordering::Relaxed) + words >= RESIDENT_WORDS_MAX
        {
            written.store(0, Ordering::Relaxed);
            mapped.mapping.unmap_pages();
        }
    }

    #[inline(always)]
    fn try_load(&self, region: RegionId, word: usize) -> Result<u64, LinkError> {
        let mapped = self.region(region)?;
        mapped.extent.allows_read(word)?;
        Ok(mapped.mapping.load(word))
    }
}

impl Link for ShmLink {
    fn transport(&self) -> Transport {
        Transport::Shm
    }

    fn write(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<(), LinkError> {
        let mapped = self.region(region)?;
        mapped.extent.allows_write(at_word, words.len())?;
        place(&mapped.mapping.words()[at_word..at_word + words.len()], words);
        self.limit_resident(mapped, words.len());
        Ok(())
    }

    fn ring(&self, region: RegionId) -> Result<(), LinkError> {
        let mapped = self.region(region)?;
        mapped.extent.allows_ring()?;
        bell::ring(mapped.mapping.words());
        Ok(())
    }

    fn transfer(
        &self,
        transfer: Transfer<'_>,
        then: &[Post<'_>],
        _: &mut Vec<u64>,
    ) -> Result<TransferId, LinkError> {
        let Transfer { source, region, at_word } = transfer;
        let mapped = self.region(region)?;
        mapped.extent.allows_write(at_word, source.words())?;
        let to = &mapped.mapping.words()[at_word..at_word + source.words()];
        match source {
            Source::Memory(memory) => place_shared(to, memory),
            Source::File { file, offset, .. } => {
                memory::read_exact_at(file, to, offset).map_err(unreadable)?
            }
        }
        self.limit_resident(mapped, to.len());
        self.post(then).map(|()| TransferId::default())
    }

    fn write_now(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<bool, LinkError> {
        self.write(region, at_word, words)?;
        self.ring(region)?;
        Ok(true)
    }

    fn read(&self, region: RegionId, word: usize) -> Read {
        Read::ready(self.try_load(region, word))
    }

    fn load(&self, region: RegionId, word: usize) -> Option<u64> {
        self.try_load(region, word).ok()
    }

    /// A mapping cannot be revoked. A peer on this host shares its clock, so its own lease ends in time.
    fn allow_reads_until(&self, _: u64) {}

    fn closed(&self) -> bool {
        self.shared.closing.closed()
    }

    fn close(&self) {
        self.shared.close(CloseReason::Here);
    }
}

impl Drop for ShmLink {
    fn drop(&mut self) {
        // Unblocks the thread, which dropping `threads` then joins.
        self.close();
    }
}

#[cfg(test)]
mod tests;

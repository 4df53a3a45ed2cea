//! Memory that other processes read and write concurrently.
//!
//! - It is accessed only as atomics, never as `&[u8]` or `&mut`. To the compiler, another process is like
//!   another thread, and atomics have no data races. System calls get raw pointers to it. There is no
//!   cross-process lock, because a dead peer would never release it.
//! - Its size cannot change while it is mapped: the file's seals are checked first, so no access raises
//!   SIGBUS.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::marker::PhantomData;
use std::net::TcpStream;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering, fence};
use std::time::Duration;

use rustix::mm::{Advice, MapFlags, ProtFlags};
use rustix::thread::{Timespec, futex};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Bytes of a word.
pub(crate) const WORD_BYTES: usize = size_of::<u64>();

/// A file's words, mapped shared; unmapped when dropped. Forked children do not inherit it: they could not tell
/// what they write from what their parent writes.
///
/// - `start` is page-aligned and `words` words long, mapped for as long as this lives, up to the end of its last page: `bytes` in all.
/// - Its words are handed out for writing only if it was mapped writable.
pub(crate) struct Mapping {
    start: NonNull<AtomicU64>,
    words: usize,
    bytes: usize,
    writable: bool,
}

// SAFETY: a mapping belongs to the process, not to a thread.
unsafe impl Send for Mapping {}
// SAFETY: all that a shared reference gives are atomics.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps the first `words` words of `file`, which must have that many and be sealed against losing them.
    pub(crate) fn new(
        file: BorrowedFd<'_>,
        words: usize,
        writable: bool,
        populated: bool,
    ) -> io::Result<Mapping> {
        // A file of huge pages can only be mapped, and unmapped, in whole ones.
        let page = usize::try_from(rustix::fs::fstat(file)?.st_blksize).unwrap_or(1).max(1);
        let bytes = words.checked_mul(WORD_BYTES).and_then(|bytes| bytes.checked_next_multiple_of(page));
        let bytes = bytes.ok_or(rustix::io::Errno::OVERFLOW)?;
        let access = if writable { ProtFlags::READ | ProtFlags::WRITE } else { ProtFlags::READ };
        // Populated: else every page costs a fault when it is first used, by whoever is in a hurry then.
        let flags = if populated { MapFlags::SHARED | MapFlags::POPULATE } else { MapFlags::SHARED };
        // SAFETY: a fresh place of the kernel's choice: no memory that anybody uses changes.
        let start = unsafe { rustix::mm::mmap(std::ptr::null_mut(), bytes, access, flags, file, 0) }?;
        let start = NonNull::new(start.cast()).expect("mmap does not return address 0 without MAP_FIXED");
        let mapping = Mapping { start, words, bytes, writable };
        // SAFETY: the range is the one just mapped, and the advice changes nothing in this process.
        unsafe { rustix::mm::madvise(mapping.start.as_ptr().cast(), bytes, Advice::LinuxDontFork) }?;
        Ok(mapping)
    }

    /// The words, to read and write.
    ///
    /// Panics if the mapping is read-only: a store there would be the end of the process anyway.
    pub(crate) fn words(&self) -> &[AtomicU64] {
        assert!(self.writable, "cannot write to a read-only mapping");
        self.all()
    }

    /// Removes the pages from this process's resident set. The next access maps them again.
    pub(crate) fn unmap_pages(&self) {
        // SAFETY: the range is this mapping. It is shared and backed by a file, so the advice changes no contents.
        let _ = unsafe { rustix::mm::madvise(self.start.as_ptr().cast(), self.bytes, Advice::LinuxDontNeed) };
    }

    /// Reads one word, after everything that this thread has seen so far.
    pub(crate) fn load(&self, word: usize) -> u64 {
        // Fences around a relaxed load, because that is the only load that Rust promises to work on read-only memory. The
        // first keeps the load from being done ahead of what made us want the value (R1).
        fence(Ordering::SeqCst);
        let value = self.all()[word].load(Ordering::Relaxed);
        fence(Ordering::Acquire);
        value
    }

    fn all(&self) -> &[AtomicU64] {
        // SAFETY: by the type's invariants the words are mapped for as long as `self` is borrowed, aligned (a page is),
        // initialised (a file's bytes are), and every bit pattern is a word. Whoever else writes them does so atomically,
        // or is another process, which the hardware makes the same as far as single words go.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.words) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the range was mapped by `new` and nothing borrows from it any longer.
        let unmapped = unsafe { rustix::mm::munmap(self.start.as_ptr().cast(), self.bytes) };
        debug_assert_eq!(unmapped, Ok(()), "munmap of a mapped range failed");
    }
}

/// Bytes for the kernel to read: an `IoSlice` that may also point to shared memory.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(crate) struct Span<'a>(libc::iovec, PhantomData<&'a [AtomicU64]>);

impl<'a> Span<'a> {
    pub(crate) fn private(words: &'a [u64]) -> Span<'a> {
        Span(iovec(words, 0), PhantomData)
    }

    pub(crate) fn shared(words: &'a [AtomicU64]) -> Span<'a> {
        Span(iovec(words, 0), PhantomData)
    }

    /// Removes the first `bytes` of `spans`, and any empty spans that then lead.
    pub(crate) fn advance(spans: &mut &mut [Span<'a>], mut bytes: usize) {
        while let Some(Span(first, _)) = spans.first_mut() {
            if bytes < first.iov_len {
                first.iov_base = first.iov_base.wrapping_byte_add(bytes);
                first.iov_len -= bytes;
                return;
            }
            bytes -= first.iov_len;
            *spans = &mut std::mem::take(spans)[1..];
        }
    }
}

/// Sends a prefix of `spans` in one call, and returns its length in bytes.
pub(crate) fn send(socket: &TcpStream, spans: &[Span<'_>]) -> io::Result<usize> {
    // SAFETY: a message header consists of integers and pointers, for which zero is valid.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    (message.msg_iov, message.msg_iovlen) = (spans.as_ptr().cast_mut().cast(), spans.len() as _);
    // SAFETY: a span is an iovec within memory that it borrows, and the kernel only reads both.
    byte_count(unsafe { libc::sendmsg(socket.as_raw_fd(), &message, libc::MSG_NOSIGNAL) })
}

/// Receives in one call into `words` after their first `skip` bytes, and then into `overflow`. Returns the number of
/// bytes. The stores are ordered like those of [`place`](crate::place::place), but are not atomic.
pub(crate) fn receive(
    socket: &TcpStream,
    words: &[AtomicU64],
    skip: usize,
    overflow: &mut [u64],
) -> io::Result<usize> {
    let overflow = libc::iovec { iov_base: overflow.as_mut_ptr().cast(), iov_len: size_of_val(overflow) };
    let parts = [iovec(words, skip), overflow];
    fence(Ordering::Release);
    // SAFETY: the first part lies within atomics, which may be written through a shared reference and for which every
    // bit pattern is valid. The second is borrowed exclusively.
    byte_count(unsafe { libc::readv(socket.as_raw_fd(), parts.as_ptr(), 2) })
}

/// Registers a duplicate of a blocking socket with the current Tokio runtime.
pub(crate) fn watch_readable(socket: &TcpStream) -> io::Result<AsyncFd<TcpStream>> {
    let duplicate = socket.try_clone()?;
    // SAFETY: the `AsyncFd` owns the duplicate, so the descriptor stays open and unchanged until it is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(duplicate, Interest::READABLE) }?)
}

/// Fills `words` from `file`, starting at byte `offset`. The stores are as those of [`receive`].
pub(crate) fn read_exact_at(file: &File, words: &[AtomicU64], offset: u64) -> io::Result<()> {
    fence(Ordering::Release);
    let mut filled = 0;
    while filled < size_of_val(words) {
        let rest = iovec(words, filled);
        let at = offset.saturating_add(filled as u64).try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
        // SAFETY: as for the first part in `receive`.
        match byte_count(unsafe { libc::pread(file.as_raw_fd(), rest.iov_base, rest.iov_len, at) }) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(bytes) => filled += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The bytes of `words` after the first `skip`. Panics if there are fewer.
fn iovec<T>(words: &[T], skip: usize) -> libc::iovec {
    let iov_len = size_of_val(words).checked_sub(skip).expect("the skipped bytes lie within the words");
    libc::iovec { iov_base: words.as_ptr().cast_mut().wrapping_byte_add(skip).cast(), iov_len }
}

fn byte_count(result: isize) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// Sleeps until [`wake`] is called for the word, at most `timeout`, unless the word's low half is not `seen` any more. Now and then it
/// returns without any of these.
pub(crate) fn wait(word: &AtomicU64, seen: u32, timeout: Duration) {
    // A timeout of more seconds than the kernel can count is none.
    let timeout = Timespec::try_from(timeout).ok();
    // The kernel's answer (woken, out of date, timed out, interrupted) does not matter: the caller looks for news anyway.
    let _ = futex::wait(low_half(word), futex::Flags::empty(), seen, timeout.as_ref());
}

/// Wakes whoever waits for the word.
pub(crate) fn wake(word: &AtomicU64) {
    // Waking cannot fail on memory that is mapped.
    let _ = futex::wake(low_half(word), futex::Flags::empty(), i32::MAX as u32);
}

/// The half of `word` that a futex can wait on: its low 32 bits. Only to be handed to the kernel.
fn low_half(word: &AtomicU64) -> &AtomicU32 {
    // SAFETY: on a little-endian machine (the crate builds on no other) the low half is the first four bytes, aligned
    // as the whole is. Rust code does not access it by this reference, so that accesses of two sizes do not meet.
    unsafe { AtomicU32::from_ptr(word.as_ptr().cast()) }
}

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
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering, fence};
use std::time::Duration;

use rustix::mm::{Advice, MapFlags, ProtFlags};
use rustix::thread::{Timespec, futex};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(crate) const WORD_BYTES: usize = size_of::<u64>();

/// A shared mapping of a file, unmapped on drop. Forked children do not inherit it, so they cannot write to their
/// parent's regions.
///
/// - `start` is page-aligned and mapped until drop for `bytes` bytes, which is `words` rounded up to whole pages.
/// - References to the words leave this type only if the mapping is writable.
pub(crate) struct Mapping {
    start: NonNull<AtomicU64>,
    words: usize,
    bytes: usize,
    writable: bool,
}

// SAFETY: a mapping is valid in every thread of the process, and any thread may unmap it.
unsafe impl Send for Mapping {}
// SAFETY: the fields never change, and `&Mapping` gives access to the memory only as atomics.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps the first `words` words of `file`, which must be at least that long and sealed against shrinking.
    pub(crate) fn new(
        file: BorrowedFd<'_>,
        words: usize,
        writable: bool,
        populated: bool,
    ) -> io::Result<Mapping> {
        // A hugetlbfs file can be mapped and unmapped only in whole huge pages.
        let page = usize::try_from(rustix::fs::fstat(file)?.st_blksize).unwrap_or(1).max(1);
        let bytes = words.checked_mul(WORD_BYTES).and_then(|bytes| bytes.checked_next_multiple_of(page));
        let bytes = bytes.ok_or(rustix::io::Errno::OVERFLOW)?;
        let access = if writable { ProtFlags::READ | ProtFlags::WRITE } else { ProtFlags::READ };
        // Populating keeps page faults off the read and write paths.
        let flags = if populated { MapFlags::SHARED | MapFlags::POPULATE } else { MapFlags::SHARED };
        // SAFETY: without MAP_FIXED the kernel picks an unused address range, so no existing mapping is replaced.
        let start = unsafe { rustix::mm::mmap(std::ptr::null_mut(), bytes, access, flags, file, 0) }?;
        let start = NonNull::new(start.cast()).expect("mmap does not return address 0 without MAP_FIXED");
        let mapping = Mapping { start, words, bytes, writable };
        // SAFETY: the range is the one just mapped, and the advice changes nothing in this process. A forked child
        // lacks the range, so it must neither use nor drop its copy of the `Mapping`.
        unsafe { rustix::mm::madvise(mapping.start.as_ptr().cast(), bytes, Advice::LinuxDontFork) }?;
        Ok(mapping)
    }

    /// Panics if the mapping is read-only, because a store to it would raise SIGSEGV.
    pub(crate) fn words(&self) -> &[AtomicU64] {
        assert!(self.writable, "cannot write to a read-only mapping");
        self.all()
    }

    /// Removes the pages from this process's resident set. The next access maps them again.
    pub(crate) fn unmap_pages(&self) {
        // SAFETY: the range is this mapping. It is shared and backed by a file, so the advice changes no contents.
        let _ = unsafe { rustix::mm::madvise(self.start.as_ptr().cast(), self.bytes, Advice::LinuxDontNeed) };
    }

    /// Loads one word, ordered after all earlier memory accesses of this thread. Works on a read-only mapping.
    pub(crate) fn load(&self, word: usize) -> u64 {
        // Rust guarantees only relaxed loads on read-only memory, so fences supply the ordering. The first keeps a
        // timestamp from being loaded before the request that needs it has arrived (R1). The second makes the load an
        // acquire.
        fence(Ordering::SeqCst);
        let value = self.all()[word].load(Ordering::Relaxed);
        fence(Ordering::Acquire);
        value
    }

    fn all(&self) -> &[AtomicU64] {
        // SAFETY: `start` is page-aligned, and `words` words stay mapped while `self` is borrowed. Both `Region` and
        // `announce::decode` limit them to `isize::MAX` bytes. File pages are initialized, and every bit pattern is a
        // valid `AtomicU64`. Atomics may change behind a shared reference, and Rust code accesses them in no other way.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), self.words) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: `new` mapped exactly this range. Every reference into it borrows `self`, so none is left.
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
    // SAFETY: `Span` has the layout of `iovec`, and borrows the memory that it points to. The kernel only reads the
    // array and that memory, and keeps neither after the call.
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

/// Registers a socket with the current Tokio runtime, without a further descriptor.
pub(crate) fn watch(socket: &TcpStream, interest: Interest) -> io::Result<AsyncFd<BorrowedFd<'_>>> {
    // SAFETY: the `AsyncFd` borrows the socket, so the descriptor stays open and unchanged until it is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(socket.as_fd(), interest) }?)
}

/// Fills `words` from `file`, starting at byte `offset`. The stores are as those of [`receive`].
pub(crate) fn read_exact_at(file: &File, words: &[AtomicU64], offset: u64) -> io::Result<()> {
    fence(Ordering::Release);
    let mut filled = 0;
    while filled < size_of_val(words) {
        let rest = iovec(words, filled);
        let at = offset.saturating_add(filled as u64).try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
        // SAFETY: `rest` lies within `words`, which are atomics: they may be written through a shared reference, and
        // every bit pattern is valid.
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

/// If the low half of `word` equals `seen`, sleeps until [`wake`] or the timeout. May return spuriously.
pub(crate) fn wait(word: &AtomicU64, seen: u32, timeout: Duration) {
    // A timeout that overflows `Timespec` is infinite.
    let timeout = Timespec::try_from(timeout).ok();
    // The caller rechecks its condition after any outcome: a wake-up, a changed value, a timeout or a signal.
    let _ = futex::wait(low_half(word), futex::Flags::empty(), seen, timeout.as_ref());
}

/// Wakes all threads that wait on `word`, in any process.
pub(crate) fn wake(word: &AtomicU64) {
    // Waking cannot fail on memory that is mapped.
    let _ = futex::wake(low_half(word), futex::Flags::empty(), i32::MAX as u32);
}

/// The low 32 bits of `word`, as a futex. Pass the reference only to the kernel.
fn low_half(word: &AtomicU64) -> &AtomicU32 {
    // SAFETY: the pointer is 8-byte aligned and valid while `word` is borrowed. The crate builds only on little-endian
    // targets, where the first four bytes are the low half. Rust code never loads or stores through the result, so
    // there are no mixed-size atomic accesses.
    unsafe { AtomicU32::from_ptr(word.as_ptr().cast()) }
}

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;
use std::{fmt, io};

use headwater_sync::atomic::AtomicU64;
use rustix::fs::{FallocateFlags, MemfdFlags, SealFlags};
use thiserror::Error;

use crate::bell::{self, BELL_WORDS};
use crate::memory::{Mapping, WORD_BYTES};

/// Rust limits an object to `isize::MAX` bytes.
pub(crate) const REGION_WORDS_MAX: usize = isize::MAX as usize / WORD_BYTES;

const HUGE_PAGE_BYTES: u64 = 2 << 20;

/// Every region has these seals, so a process that maps it can rely on its size.
pub(crate) const SIZE_SEALS: SealFlags = SealFlags::SHRINK.union(SealFlags::GROW);

/// An array of words that this process owns and lets peers read or write.
///
/// - It is page-aligned and backed by a memfd that is sealed against resizing, so it can be shared with a
///   local process and registered with a NIC.
/// - It uses 2 MiB huge pages if it is at least that large and enough are free, which saves the NIC address
///   lookups. The memfd is then rounded up to whole pages.
/// - Its pages are allocated up front, so no later store fails for lack of memory.
/// - All words are initially 0. The first [`BELL_WORDS`] are the doorbell, and belong to the transport.
pub struct Region {
    /// `None` only for a [private](Region::create_private) region.
    file: Option<OwnedFd>,
    mapping: Mapping,
    /// The first word of the bulk area.
    bulk_from: AtomicUsize,
    /// See [`wake_on_ring`].
    waker: OnceLock<Waker>,
}

/// Why a region could not be created.
#[derive(Debug, Error)]
pub enum RegionError {
    /// The size is out of range.
    #[error("a region must have {BELL_WORDS} to {REGION_WORDS_MAX} words, not {words}")]
    Size {
        /// The requested number of words.
        words: usize,
    },
    /// The host lacks the memory. Request less, or free some.
    #[error("not enough memory for a region of {words} words: {bytes} bytes required, {available} available")]
    Memory {
        /// The requested number of words.
        words: usize,
        /// Their size in bytes.
        bytes: u64,
        /// The available bytes, according to the kernel.
        available: u64,
    },
    /// A system call failed, usually for lack of file descriptors (`EMFILE`).
    #[error("cannot {doing} a region of {words} words: {source}")]
    Os {
        /// The operation that failed.
        doing: &'static str,
        /// The requested number of words.
        words: usize,
        /// The operating system's error.
        source: io::Error,
    },
}

impl Region {
    /// Creates a region of `words` words, including the doorbell. `name` appears in `/proc/<pid>/maps`.
    ///
    /// Errors: [`RegionError`].
    pub fn create(name: &str, words: usize) -> Result<Arc<Region>, RegionError> {
        Region::create_with(name, words, true)
    }

    /// Like [`Region::create`], but uses huge pages only if `huge_pages` is set.
    pub fn create_with(name: &str, words: usize, huge_pages: bool) -> Result<Arc<Region>, RegionError> {
        if !(BELL_WORDS..=REGION_WORDS_MAX).contains(&words) {
            return Err(RegionError::Size { words });
        }
        let failed = |doing| move |source: io::Error| RegionError::Os { doing, words, source };
        let bytes = (words * WORD_BYTES) as u64;
        let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
        let huge = || {
            let rounded = bytes.next_multiple_of(HUGE_PAGE_BYTES);
            if meminfo("HugePages_Free:").ok()? < rounded / HUGE_PAGE_BYTES {
                return None;
            }
            let file =
                rustix::fs::memfd_create(name, flags | MemfdFlags::HUGETLB | MemfdFlags::HUGE_2MB).ok()?;
            rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, rounded).ok()?;
            Some(file)
        };
        let file = match (huge_pages && bytes >= HUGE_PAGE_BYTES).then(huge).flatten() {
            Some(file) => file,
            None => {
                // Check first: when memory is short, `fallocate` triggers the OOM killer instead of failing. Huge pages
                // skip this check, because `MemAvailable` excludes their pool.
                let available = meminfo("MemAvailable:").map_err(failed("read /proc/meminfo for"))? << 10;
                if bytes > available {
                    return Err(RegionError::Memory { words, bytes, available });
                }
                let file = rustix::fs::memfd_create(name, flags).map_err(|e| failed("create")(e.into()))?;
                rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)
                    .map_err(|e| failed("allocate")(e.into()))?;
                file
            }
        };
        rustix::fs::fcntl_add_seals(&file, SIZE_SEALS).map_err(|e| failed("seal")(e.into()))?;
        let mapping = Mapping::new(file.as_fd(), words, true, true).map_err(failed("map"))?;
        let bulk_from = AtomicUsize::new(words);
        Ok(Arc::new(Region { file: Some(file), mapping, bulk_from, waker: OnceLock::new() }))
    }

    /// A region that is never exported, and therefore keeps no file descriptor.
    #[cfg(feature = "verbs")]
    pub(crate) fn create_private(name: &str, words: usize) -> Result<Arc<Region>, RegionError> {
        let mut region = Region::create(name, words)?;
        Arc::get_mut(&mut region).expect("the region is new").file = None;
        Ok(region)
    }

    /// The words, including the doorbell. Peers may write them at any time, so load each once and trust only
    /// verified data.
    pub fn words(&self) -> &[AtomicU64] {
        self.mapping.words()
    }

    /// Declares that the words from `first_word` on need not be written atomically, because the owner trusts them
    /// only once a later write has announced them. The tcp transport then receives large writes straight into
    /// them, and a link that fails may leave part of a write there.
    pub fn set_bulk_area(&self, first_word: usize) {
        self.bulk_from.store(first_word, Ordering::Relaxed);
    }

    /// Whether `word` and all later words are in the bulk area.
    pub(crate) fn is_bulk(&self, word: usize) -> bool {
        word >= self.bulk_from.load(Ordering::Relaxed)
    }

    /// The doorbell's count. Read it **before** checking for new data, then pass it to
    /// [`sleep`](Region::sleep).
    pub fn rings(&self) -> u32 {
        bell::rings(self.words())
    }

    /// Sleeps until the doorbell's count differs from `seen`, for at most `timeout`. May return spuriously:
    /// check for new data and call again.
    ///
    /// The timeout also bounds the delay that a peer can cause by corrupting the doorbell.
    pub fn sleep(&self, seen: u32, timeout: Duration) {
        bell::sleep(self.words(), seen, timeout);
    }

    /// Wakes all threads that sleep on this region, in any process. Makes no system call if there are none.
    pub fn ring(&self) {
        bell::ring(self.words());
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }

    /// The backing memfd.
    pub(crate) fn file(&self) -> BorrowedFd<'_> {
        self.file.as_ref().expect("a private region is not exported").as_fd()
    }

    /// Lets one thread wait for many regions: from now on, [`Region::ring`] also wakes `waker`. A peer on shm rings
    /// without that call, and wakes only the threads in [`Region::sleep`]. Panics if the region already has a waker.
    pub fn wake_on_ring(&self, waker: Waker) {
        assert!(self.waker.set(waker).is_ok(), "a self has at most one waker");
    }
}

impl AsRef<[AtomicU64]> for Region {
    fn as_ref(&self) -> &[AtomicU64] {
        self.words()
    }
}

impl fmt::Debug for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Region").field("words", &self.words().len()).finish_non_exhaustive()
    }
}

/// The field `name` of `/proc/meminfo`, in that file's unit.
fn meminfo(name: &str) -> io::Result<u64> {
    let text = std::fs::read_to_string("/proc/meminfo")?;
    let found = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    found.and_then(|found| found.parse().ok()).ok_or(io::ErrorKind::InvalidData.into())
}

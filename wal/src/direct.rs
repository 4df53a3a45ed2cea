//! Direct I/O (`O_DIRECT`): writes that go from an aligned buffer to the disk, past the page cache.
//!
//! The log is flushed as soon as it is written and is seldom read, so caching it costs a copy and a fresh page for
//! every 4 KiB. Direct writes still need `fdatasync`. Readers use the page cache, which the kernel keeps coherent.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::OFlags;

use crate::durable::flushing_is_off;
use crate::record::WORD_BYTES;

/// The alignment of a direct write's buffer, offset and length. It suits disks with sectors of up to 4 KiB.
pub(crate) const ALIGN_BYTES: usize = 4096;

static OFF: AtomicBool = AtomicBool::new(false);

/// Makes this process write its log through the page cache. Writes take more CPU time, but recovery, the archive and
/// lagging ROs find recent log in memory.
pub fn turn_direct_io_off() {
    OFF.store(true, Ordering::Relaxed);
}

/// A file that is written directly for as long as its file system accepts that.
pub(crate) struct DirectFile {
    file: File,
    is_direct: bool,
}

impl DirectFile {
    pub(crate) fn new(file: File) -> DirectFile {
        // Without flushes, a direct write would be the only call that waits for the disk.
        let is_wanted = !OFF.load(Ordering::Relaxed) && !flushing_is_off();
        let is_direct = is_wanted && rustix::fs::fcntl_setfl(&file, OFlags::DIRECT).is_ok();
        DirectFile { file, is_direct }
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Writes once, and returns the number of bytes written.
    pub(crate) fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        match self.file.write_at(bytes, offset) {
            // The disk needs a larger alignment. The call was rejected before any I/O, so this is no retry of a failed
            // write (W5).
            Err(error) if self.is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                rustix::fs::fcntl_setfl(&self.file, OFlags::empty())?;
                self.is_direct = false;
                self.file.write_at(bytes, offset)
            }
            written => written,
        }
    }
}

/// A reusable buffer that starts at a multiple of [`ALIGN_BYTES`].
#[derive(Default)]
pub(crate) struct AlignedBuffer(Vec<u64>);

impl AlignedBuffer {
    /// Space for `count` words, with arbitrary contents.
    pub(crate) fn words(&mut self, count: usize) -> &mut [u64] {
        let needed = count + ALIGN_BYTES / WORD_BYTES;
        if self.0.len() < needed {
            self.0 = vec![0; count.next_power_of_two() + ALIGN_BYTES / WORD_BYTES];
        }
        let address = self.0.as_ptr().addr();
        let skipped = (address.next_multiple_of(ALIGN_BYTES) - address) / WORD_BYTES;
        &mut self.0[skipped..][..count]
    }
}

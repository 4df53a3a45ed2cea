//! Reserves disk space ahead of the log, so that no accepted write meets a full disk (W5).

use std::io::{self, ErrorKind};
use std::time::Instant;

use headwater_protocol::Lsn;
use headwater_sync::atomic::Ordering;

use super::Wal;
use crate::error::FileError;
use crate::segment::SegmentHeader;

impl Wal {
    /// The end of the disk space that is reserved.
    pub(crate) fn space_end(&self) -> Lsn {
        Lsn::new(self.space_end.load(Ordering::Acquire))
    }

    pub(crate) fn granted_end(&self) -> Lsn {
        Lsn::new(self.granted_end.load(Ordering::Acquire))
    }

    /// The LSN up to which any record may be appended. On a full disk, it leaves some preallocated space to removals.
    #[inline]
    pub(crate) fn usable_end(&self) -> Lsn {
        if !self.disk_full() {
            return self.granted_end();
        }
        let left = self.layout.segment_bytes.min(self.ring.bytes()) / 4;
        Lsn::new(self.usable_part(self.granted_end()).get().saturating_sub(left))
    }

    /// The LSN up to which removals may be appended.
    pub(crate) fn removals_end(&self) -> Lsn {
        self.usable_part(self.space_end())
    }

    /// On a full disk this excludes the last reserved segment, whose space
    /// a restart needs for its new epoch. A promoted RW may still use its only segment, so that writes resume.
    fn usable_part(&self, end: Lsn) -> Lsn {
        let segment_bytes = self.layout.segment_bytes;
        let is_first = self.start.epoch.begins_term() && end == self.start.start.advance(segment_bytes);
        if self.disk_full() && !is_first { Lsn::new(end.get() - segment_bytes) } else { end }
    }

    /// The bytes that can be appended within the reserved disk space. More is reserved in advance.
    pub fn space_left(&self) -> u64 {
        self.usable_end().since(self.appended())
    }

    /// Whether the disk was found full, and the required space has not been reserved since (W5).
    pub fn disk_full(&self) -> bool {
        self.disk_full.load(Ordering::Relaxed)
    }

    /// Grants another segment. Returns false if space or descriptors are exhausted. Only the flusher thread calls it.
    pub(crate) fn reserve_segment(&self) -> Result<bool, FileError> {
        match self.grant_segment() {
            Err(error) if error.is_out_of_resources() => {
                self.set_disk_full(Some(&error));
                Ok(false)
            }
            granted => granted.map(|()| true),
        }
    }

    fn grant_segment(&self) -> Result<(), FileError> {
        if !self.dir.may_grow() {
            // W12: removals keep half a segment, beside the one that stays empty.
            if self.space_end().since(self.appended()) < self.layout.segment_bytes / 2 * 3 {
                self.create_segment()?;
            }
            let error = io::Error::new(
                ErrorKind::StorageFull,
                "the remaining space is kept for removals (disk_headroom)",
            );
            return Err(FileError::of("reserve a segment in", &self.layout.dir)(error));
        }
        if self.granted_end() == self.space_end() {
            self.create_segment()?;
        }
        self.granted_end.store(self.space_end().get(), Ordering::Release);
        Ok(())
    }

    fn create_segment(&self) -> Result<(), FileError> {
        let first = self.space_end();
        let header = SegmentHeader {
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id,
            first,
            segment_bytes: self.layout.segment_bytes,
            ring_bytes: self.ring.bytes(),
            epoch: self.start.epoch,
        };
        self.dir.health().begin_write(Instant::now());
        let created = self.layout.create(&header, &[]);
        self.dir.health().end_write();
        created
            .map(|()| self.space_end.store(first.advance(self.layout.segment_bytes).get(), Ordering::Release))
    }

    /// Sets [`Wal::disk_full`] if there is an error, or clears it. Logs a change.
    pub(crate) fn set_disk_full(&self, why: Option<&FileError>) {
        let was_full = self.disk_full.swap(why.is_some(), Ordering::Relaxed);
        match why {
            Some(error) if !was_full => {
                tracing::warn!(%error, space_left = self.space_left(), "disk full; rejecting writes");
            }
            None if was_full => tracing::info!("disk space available; accepting writes"),
            _ => {}
        }
    }
}

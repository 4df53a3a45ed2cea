//! Copying one log object or checkpoint from this node to the archive.

use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path as FilePath;
use std::time::Instant;

use headwater_protocol::Lsn;
use headwater_wal::{FileError, ReadError, checkpoint};
use object_store::path::Path;
use object_store::{ObjectStoreExt, WriteMultipart};
use tracing::{info, warn};

use super::health::Task;
use super::{Archiver, OBJECT_BYTES};
use crate::names::{EpochDir, ObjectName};
use crate::{ArchiveError, blocking};

/// S3 accepts up to 10,000 parts per object.
const PARTS_MAX: u64 = 9000;
const CONCURRENT_PARTS: usize = 2;

impl Archiver {
    /// Uploads one object from the start of `range`, or skips log that this node has deleted. Returns where to continue.
    pub(super) async fn upload_log(&self, range: Range<Lsn>) -> Result<Lsn, ArchiveError> {
        let (from, epoch) = self.place(range.start);
        if from < self.wal.oldest() {
            return Ok(self.skip(from, self.wal.oldest().min(range.end)));
        }
        let end = self.wal.history().end_of_epoch_at(from).map_or(range.end, |end| end.min(range.end));
        let (bytes, wal) = (end.since(from).min(OBJECT_BYTES), self.wal.clone());
        let read = blocking(move || {
            let mut words = vec![0; bytes as usize / size_of::<u64>()];
            wal.read(from, &mut words).map(|()| bytemuck::cast_slice(&words).to_vec())
        });
        let payload = match read.await {
            Ok(payload) => payload,
            // The segment was deleted during the read.
            Err(_) if from < self.wal.oldest() => return Ok(range.start),
            Err(ReadError::Io(error)) => return Err(error.into()),
            Err(error) => return Err(ArchiveError::Log { lsn: from, what: error.to_string() }),
        };
        self.put(&self.archive.path(EpochDir::of(epoch), ObjectName::Log { from, bytes }), payload).await?;
        Ok(from.advance(bytes))
    }

    /// Records that the log in this range can no longer be archived, and returns its end.
    pub(super) fn skip(&self, from: Lsn, to: Lsn) -> Lsn {
        let mut health = self.health.lock();
        // An archive that was added to an existing cluster starts late. That is no reason to warn.
        if to > health.gap_end && (from > Lsn::ZERO || health.is_failing(Task::Log)) {
            warn!(%from, %to, "the archive has a gap: this node no longer has the missing log");
        }
        health.gap_end = health.gap_end.max(to);
        to
    }

    pub(super) async fn put(&self, path: &Path, payload: Vec<u8>) -> Result<(), ArchiveError> {
        self.archive.check_directory().await?;
        self.archive
            .store
            .put(path, payload.into())
            .await
            .map(drop)
            .map_err(ArchiveError::store("write", path))
    }

    pub(super) async fn upload_checkpoint(&self, file: &FilePath) -> Result<(), ArchiveError> {
        let began = Instant::now();
        let (about, info) = checkpoint::inspect(file)?;
        // The open file stays readable if the node deletes it.
        let opened = File::open(file).map_err(FileError::of("open", file))?;
        // The checkpoint is complete, so none of its records is later than the log's newest.
        let time_ms = if info.whole == info.from.lsn { info.from.time_ms } else { self.wal.time_ms() };
        let name = ObjectName::Checkpoint { from: info.from.lsn, whole: info.whole, time_ms };
        let Some(epoch) = about.history.current() else { return Ok(()) };
        let path = self.archive.path(EpochDir::of(epoch), name);
        let failed = ArchiveError::store("write", &path);
        self.archive.check_directory().await?;
        let upload = self.archive.store.put_multipart(&path).await.map_err(&failed)?;
        let part_bytes = (info.bytes / PARTS_MAX).max(OBJECT_BYTES);
        let mut upload = WriteMultipart::new_with_chunk_size(upload, part_bytes as usize);
        if let Err(error) = put_parts(&mut upload, opened, info.bytes, file, &failed).await {
            // A bucket keeps and bills the parts of an unfinished upload.
            let _ = upload.abort().await;
            return Err(error);
        }
        upload.finish().await.map_err(&failed)?;
        self.health.lock().consistent_at = info.whole;
        info!(from = %info.from.lsn, bytes = info.bytes, took = ?began.elapsed(), "checkpoint archived");
        Ok(())
    }
}

async fn put_parts(
    upload: &mut WriteMultipart,
    mut opened: File,
    mut left: u64,
    file: &FilePath,
    failed: impl Fn(object_store::Error) -> ArchiveError,
) -> Result<(), ArchiveError> {
    while left > 0 {
        let part = left.min(OBJECT_BYTES) as usize;
        let read = blocking(move || {
            let mut bytes = vec![0; part];
            opened.read_exact(&mut bytes).map(|()| (opened, bytes))
        });
        let bytes;
        (opened, bytes) = read.await.map_err(FileError::of("read", file))?;
        upload.wait_for_capacity(CONCURRENT_PARTS).await.map_err(&failed)?;
        upload.put(bytes.into());
        left -= part as u64;
    }
    Ok(())
}

//! Copying one log object or checkpoint from this node to the archive.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use headwater_protocol::Lsn;
use headwater_protocol::text::rounded;
use headwater_wal::{FileError, ReadError, checkpoint};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload, WriteMultipart};
use tracing::{error, info, warn};

use super::Archiver;
use super::health::Task;
use super::layers::{Clearance, Inventory};
use crate::names::{EpochDir, OBJECT_BYTES, ObjectName};
use crate::{ArchiveError, blocking};

/// S3 accepts up to 10,000 parts per object.
const PARTS_MAX: u64 = 9000;
const CONCURRENT_PARTS: usize = 2;

impl Archiver {
    /// Uploads one object from the start of `range`, or skips log that is deleted or corrupt. Returns where to continue.
    pub(super) async fn upload_log(&self, range: Range<Lsn>) -> Result<Lsn, ArchiveError> {
        let (from, epoch) = self.place(range.start);
        if from < self.wal.oldest() {
            return Ok(self.skip(from, self.wal.oldest().min(range.end)));
        }
        let end = self.wal.history().end_of_epoch_at(from).map_or(range.end, |end| end.min(range.end));
        // X4: a prune deletes only whole objects.
        let end = if from < self.erasure() { end.min(self.erasure()) } else { end };
        let (bytes, wal) = (end.since(from).min(OBJECT_BYTES), self.wal.clone());
        let (mut verifier, oldest) = (*self.verifier.lock(), self.wal.oldest());
        let read = blocking(move || {
            let mut words = vec![0; bytes as usize / size_of::<u64>()];
            wal.read(from, &mut words)?;
            let corrupt = verifier.verify(&wal, from, &words)?;
            Ok((Bytes::copy_from_slice(bytemuck::cast_slice(&words)), corrupt, verifier))
        });
        let (mut payload, corrupt, verifier) = match read.await {
            Ok(read) => read,
            // A segment was deleted during the read.
            Err(_) if from.min(oldest) < self.wal.oldest() => return Ok(range.start),
            Err(ReadError::Io(error)) => return Err(error.into()),
            Err(error) => return Err(ArchiveError::Log { lsn: from, what: error.to_string() }),
        };
        *self.verifier.lock() = verifier;
        if let Some(error) = corrupt {
            payload.truncate(error.at.since(from) as usize);
            if payload.is_empty() {
                error!(%error, "the log on this node's disk is corrupt; the archive resumes with a new checkpoint");
                self.wal.dir().request_checkpoint(from.advance(bytes));
                self.health.lock().corrupt_end = self.place(from.advance(bytes)).0;
                return Ok(self.skip(from, from.advance(bytes)));
            }
        }
        let bytes = payload.len() as u64;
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

    pub(super) async fn put(&self, path: &Path, payload: Bytes) -> Result<(), ArchiveError> {
        let payload = &PutPayload::from(payload);
        let put = |store: Arc<dyn ObjectStore>| async move {
            store.put(path, payload.clone()).await.map(drop).map_err(ArchiveError::store("write", path))
        };
        self.archive.write(put).await
    }

    /// Whether a local checkpoint is intact. A corrupt one is reported, and replaced after the next write.
    pub(super) async fn is_intact(&self, from: Lsn, file: &FilePath) -> Result<bool, ArchiveError> {
        if let Some((_, is_intact)) = self.health.lock().verified.filter(|(lsn, _)| *lsn == from) {
            return Ok(is_intact);
        }
        let file = file.to_owned();
        let corruption = match blocking(move || checkpoint::verify(&file)).await.map_err(ArchiveError::from) {
            Err(error) if !error.is_corruption() => return Err(error),
            verified => verified.err(),
        };
        if corruption.is_some() {
            self.wal.dir().request_checkpoint(from.advance(8));
        }
        self.report(Task::Verification, corruption.as_ref());
        self.health.lock().verified = Some((from, corruption.is_none()));
        Ok(corruption.is_none())
    }

    /// Uploads a checkpoint after its layers (H8). False if those cannot be archived.
    pub(super) async fn upload_checkpoint(
        &self,
        file: &FilePath,
        inventory: &mut Inventory,
    ) -> Result<bool, ArchiveError> {
        let began = Instant::now();
        let (about, info) = checkpoint::inspect(file)?;
        let layers_end = checkpoint::layers_end(file)?;
        // The open file stays readable if the node deletes it.
        let opened = Arc::new(File::open(file).map_err(FileError::of("open", file))?);
        // The checkpoint is complete, so none of its records is later than the log's newest, unless the clock jumped.
        let time_ms = if info.whole == info.from.lsn { info.from.time_ms } else { self.wal.time_ms() };
        let name = ObjectName::Checkpoint { from: info.from.lsn, whole: info.whole, time_ms, layers_end };
        let Some(epoch) = about.history.current() else { return Ok(true) };
        let clearance = self.archive_layers_to(inventory, layers_end, &info).await?;
        if clearance == Clearance::Denied {
            return Ok(false);
        }
        let path = self.archive.path(EpochDir::of(epoch), name);
        self.archive.write(|store| put_file(store, &path, &opened, file, info.bytes)).await?;
        let mut health = self.health.lock();
        (health.consistent_at, health.verified) = (info.whole, None);
        info!(from = %info.from.lsn, bytes = info.bytes, took = ?rounded(began.elapsed()), "checkpoint archived");
        Ok(clearance == Clearance::Complete)
    }
}

pub(crate) async fn put_file(
    store: Arc<dyn ObjectStore>,
    path: &Path,
    opened: &Arc<File>,
    file: &FilePath,
    size: u64,
) -> Result<(), ArchiveError> {
    let failed = ArchiveError::store("write", path);
    let upload = store.put_multipart(path).await.map_err(&failed)?;
    let part_bytes = (size / PARTS_MAX).max(OBJECT_BYTES);
    let mut upload = WriteMultipart::new_with_chunk_size(upload, part_bytes as usize);
    let parts = async {
        for at in (0..size).step_by(OBJECT_BYTES as usize) {
            let (opened, length) = (opened.clone(), (size - at).min(OBJECT_BYTES));
            let read = blocking(move || {
                let mut bytes = vec![0; length as usize];
                opened.read_exact_at(&mut bytes, at).map(|()| bytes)
            });
            let bytes = read.await.map_err(FileError::of("read", file))?;
            upload.wait_for_capacity(CONCURRENT_PARTS).await.map_err(&failed)?;
            upload.put(bytes.into());
        }
        Ok(())
    };
    if let Err(error) = parts.await {
        // A bucket keeps and bills the parts of an unfinished upload.
        let _ = upload.abort().await;
        return Err(error);
    }
    upload.finish().await.map(drop).map_err(&failed)
}

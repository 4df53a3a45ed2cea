//! Downloading an archive's objects.

use std::io::Write;
use std::ops::{ControlFlow, Range};
use std::os::fd::AsRawFd;

use bytes::Bytes;
use futures_util::stream::{self, FuturesOrdered, StreamExt};
use headwater_protocol::{History, LastRecord};
use headwater_wal::checkpoint::{Info, Metadata, layers_end};
use headwater_wal::{FileError, LogReader, OpenError, Record, RecordInfo};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::contents::{Checkpoint, Extent};
use crate::{Archive, ArchiveError, Log, joined};

/// Bytes of a checkpoint per request.
const PIECE_BYTES: u64 = 4 << 20;
const CONCURRENT_PIECES: usize = 6;
/// Log objects that are downloaded concurrently. A quiet cluster writes many small ones.
const READ_AHEAD: usize = 16;

impl Archive {
    pub(crate) async fn get(&self, path: &Path) -> Result<Bytes, ArchiveError> {
        let failed = ArchiveError::store("read", path);
        self.store.get(path).await.map_err(&failed)?.bytes().await.map_err(&failed)
    }

    pub(crate) async fn get_range(&self, path: &Path, range: Range<u64>) -> Result<Bytes, ArchiveError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        self.store.get_range(path, range).await.map_err(ArchiveError::store("read", path))
    }

    /// Writes a checkpoint's bytes from offset `at` on to `file`.
    pub async fn copy_checkpoint(
        &self,
        checkpoint: &Checkpoint,
        at: u64,
        file: &mut (impl Write + Send),
    ) -> Result<(), ArchiveError> {
        let downloads = (at..checkpoint.bytes).step_by(PIECE_BYTES as usize).map(|at| {
            let (archive, path, end) =
                (self.clone(), checkpoint.path.clone(), checkpoint.bytes.min(at + PIECE_BYTES));
            in_background(async move { archive.get_range(&path, at..end).await })
        });
        let mut pieces = stream::iter(downloads).buffered(CONCURRENT_PIECES);
        while let Some(piece) = pieces.next().await {
            file.write_all(&piece?)
                .map_err(|source| ArchiveError::Write { object: checkpoint.path.to_string(), source })?;
        }
        Ok(())
    }

    /// Downloads a checkpoint to a temporary file in `scratch`, and calls `read` on that file. Returns the record
    /// after which replay starts.
    pub(crate) async fn read_checkpoint(
        &self,
        log: &Log,
        checkpoint: &Checkpoint,
        scratch: &std::path::Path,
        read: impl FnOnce(&std::path::Path) -> Result<(Metadata, Info), OpenError>,
    ) -> Result<LastRecord, ArchiveError> {
        // The file has no name, so an interrupted command leaves nothing behind.
        let mut copy = tempfile::tempfile_in(scratch).map_err(FileError::of("create a file in", scratch))?;
        self.copy_checkpoint(checkpoint, 0, &mut copy).await?;
        let path = format!("/proc/self/fd/{}", copy.as_raw_fd());
        let mut read = read(path.as_ref());
        if let Err(OpenError::Checkpoint { file, .. } | OpenError::Version { file, .. }) = &mut read {
            *file = self.name(&checkpoint.path).into();
        }
        let Metadata { cluster_id, from, .. } = read?.0;
        let found = (cluster_id, from.lsn, layers_end(path.as_ref())?);
        if found != (log.cluster_id, checkpoint.from, checkpoint.layers_end) || log.history.excludes(&from) {
            let what = format!("{} belongs to another log or position", self.name(&checkpoint.path));
            return Err(ArchiveError::Replay { lsn: checkpoint.from, what });
        }
        Ok(from)
    }

    /// Verifies the records in `extents`, which continue `last`, and passes them to `visit` until it breaks.
    ///
    /// `last` follows the records that `visit` accepted, also if an error comes later.
    pub(crate) async fn read_log(
        &self,
        history: &History,
        extents: &[Extent<'_>],
        last: &mut LastRecord,
        mut progress: impl FnMut(u64),
        mut visit: impl FnMut(&RecordInfo, Record) -> Result<ControlFlow<()>, ArchiveError>,
    ) -> Result<ControlFlow<()>, ArchiveError> {
        let mut reader = LogReader::new(history.clone(), *last);
        let (mut ahead, mut downloads) = (extents.iter(), FuturesOrdered::new());
        for extent in extents {
            for Extent { object, from, to } in ahead.by_ref().take(READ_AHEAD - downloads.len()) {
                downloads
                    .push_back(self.get_range(&object.path, from.since(object.from)..to.since(object.from)));
            }
            reader.push(&downloads.next().await.expect("every extent has a download")?);
            let corrupt =
                |lsn, what| ArchiveError::Damaged { object: self.name(&extent.object.path), lsn, what };
            while let Some((info, record)) =
                reader.next_with_receipt().map_err(|what| corrupt(last.lsn, what))?
            {
                if visit(&info, record)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                let RecordInfo { start, end: lsn, epoch, chain, time_ms, .. } = info;
                *last = LastRecord { lsn, start, chain, epoch, time_ms };
            }
            progress(extent.to.since(extent.from));
        }
        Ok(ControlFlow::Continue(()))
    }
}

/// Runs `work` as a task if there is a runtime, so that it continues while the caller writes. Dropping this cancels it.
async fn in_background<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    if Handle::try_current().is_err() {
        return work.await;
    }
    let mut task = JoinSet::from_iter([work]);
    joined(task.join_next().await.expect("a task was spawned")).await
}

//! The RW's part: putting into the archive what is visible and not there yet.

use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::{EpochStart, History, Lsn};
use headwater_wal::{FileError, LogIdentity, ReadError, Wal, checkpoint};
use object_store::path::Path;
use object_store::{ObjectStoreExt, WriteMultipart};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::contents::Contents;
use crate::{Archive, ArchiveError, Log, joined};

/// Bytes of the log in an object, at most.
const OBJECT_BYTES: u64 = 8 << 20;
/// Parts of a checkpoint: S3 takes 10,000 at most.
const PARTS_MAX: u64 = 9000;
/// Of these so many are on their way at the same time.
const PARTS: usize = 2;
/// Of what is missing between two LSNs nothing can be restored.
const GAP: &str = "the archive has a gap: the log was recycled before it could be archived";
/// How often it is looked whether there is something to put.
const LOOK: Duration = Duration::from_secs(1);
/// How long nothing is tried after the store failed.
const RETRY: Duration = Duration::from_secs(5);

/// An object that grows.
struct Growing {
    path: Path,
    bytes: Vec<u8>,
}

/// Keeps the archive of the log that an RW writes.
pub struct Keeper {
    archive: Archive,
    wal: Arc<Wal>,
    every: Duration,
    /// How far the log is there; zero until that is known.
    archived: watch::Sender<Lsn>,
    /// What is visible is to be there at once.
    hurry: watch::Sender<bool>,
}

impl Keeper {
    /// The log is to be there within `every` of when it became visible, and every checkpoint that `wal`'s node writes.
    pub fn new(archive: Archive, wal: Arc<Wal>, every: Duration) -> Keeper {
        Keeper {
            archive,
            wal,
            every,
            archived: watch::Sender::new(Lsn::ZERO),
            hurry: watch::Sender::new(false),
        }
    }

    /// How far the log is there: the node need not keep that for the archive any more. Zero until that is known.
    pub fn archived(&self) -> Lsn {
        *self.archived.borrow()
    }

    /// Waits until everything is there that is visible now, which is put there at once.
    pub async fn finish(&self) {
        let end = self.wal.published();
        self.hurry.send_replace(true);
        // An error says that nobody sends any more: it is this one who could.
        let _ = self.archived.subscribe().wait_for(|archived| *archived >= end).await;
    }

    /// Keeps it for as long as this is polled.
    ///
    /// Where the store fails it says so and tries again. The log on disk may be recycled meanwhile; the gap that this leaves in the
    /// archive ends with the next checkpoint.
    pub async fn run(&self) -> Infallible {
        let log = trying_on("the log does not get into the archive; trying on", || self.keep_log());
        let checkpoints =
            trying_on("no checkpoint gets into the archive; trying on", || self.keep_checkpoints());
        tokio::select! {
            never = log => never,
            never = checkpoints => never,
        }
    }

    /// What the archive holds, which must be of this cluster.
    async fn contents(&self) -> Result<Contents, ArchiveError> {
        self.archive.prepare().await?;
        let contents = Contents::list(&self.archive).await?;
        let ours = (self.wal.cluster(), self.wal.cluster_id());
        match contents.newest_log(&self.archive).await? {
            Some(log) if log.cluster_id != ours.1 => {
                let named = |cluster: &str, id| format!("{cluster} ({id})");
                let (found, expected) = (named(&log.cluster, log.cluster_id), named(ours.0, ours.1));
                Err(ArchiveError::OtherCluster { found, expected })
            }
            _ => Ok(contents),
        }
    }

    /// Says whose epoch it is that begins.
    async fn begin_epoch(&self) -> Result<(), ArchiveError> {
        let LogIdentity { cluster, cluster_id, segment_bytes, history, .. } = self.wal.identity();
        let Some(epoch) = history.current().copied() else { return Ok(()) };
        let path = self.archive.history_path(&epoch);
        let json = serde_json::to_vec_pretty(&Log { cluster, cluster_id, segment_bytes, history })
            .map_err(|source| ArchiveError::History { object: path.to_string(), source })?;
        self.archive.store.put(&path, json.into()).await.map_err(ArchiveError::store("write", &path))?;
        Ok(())
    }

    /// Goes on where the archived log ends, as far as it reaches back to what this node has.
    async fn keep_log(&self) -> Result<Infallible, ArchiveError> {
        let (archive, wal) = (&self.archive, &self.wal);
        let contents = self.contents().await?;
        self.begin_epoch().await?;
        let (oldest, _) = place(wal.history(), wal.oldest());
        let (_, mut at) = contents.log_from(wal.history(), oldest);
        let there = contents.log_end(wal.history());
        if Lsn::ZERO < there && there < oldest {
            warn!(from = %there, to = %oldest, "{GAP}");
        }
        drop(contents);
        info!(log = %at, "the archive is kept");
        self.archived.send_replace(at);
        let mut hurry = self.hurry.subscribe();
        let mut growing: Option<Growing> = None;
        let mut put = Instant::now();
        loop {
            let oldest = wal.oldest();
            if at < oldest {
                warn!(from = %at, to = %oldest, "{GAP}");
                (at, growing) = (oldest, None);
            }
            let (next, epoch) = place(wal.history(), at);
            // Also of what was recovered only as much as readers may see.
            let (published, last) = (wal.published(), wal.history().end_of_epoch_at(epoch.start));
            let is_over = last.is_some_and(|last| last <= published);
            let available =
                last.map_or(published, |last| last.min(published)).get().saturating_sub(next.get());
            let have = growing.as_ref().map_or(0, |growing| growing.bytes.len() as u64);
            let is_full = is_over || have + available >= OBJECT_BYTES;
            let is_due = is_full || put.elapsed() >= self.every || *hurry.borrow_and_update();
            if available == 0 || !is_due {
                // An error would say that nobody can be in a hurry any more.
                let _ = timeout(LOOK.min(self.every), hurry.changed()).await;
                continue;
            }
            let bytes = match read(wal, next, available.min(OBJECT_BYTES - have)).await {
                Ok(bytes) => bytes,
                // It was recycled just now.
                Err(_) if next < wal.oldest() => continue,
                Err(error) => return Err(error),
            };
            let object = growing.get_or_insert_with(|| Growing {
                path: archive.log_path(&epoch, next, wal.epoch()),
                bytes: Vec::new(),
            });
            object.bytes.extend_from_slice(&bytes);
            let payload = Bytes::copy_from_slice(&object.bytes).into();
            archive
                .store
                .put(&object.path, payload)
                .await
                .map_err(ArchiveError::store("write", &object.path))?;
            put = Instant::now();
            at = next.advance(bytes.len() as u64);
            self.archived.send_replace(at);
            if is_full {
                growing = None;
            }
        }
    }

    /// Puts each new checkpoint there.
    async fn keep_checkpoints(&self) -> Result<Infallible, ArchiveError> {
        let contents = self.contents().await?;
        let newest = contents.checkpoints_of(self.wal.history()).next();
        let mut newest = newest.map(|newest| newest.from).unwrap_or_default();
        drop(contents);
        loop {
            let path = checkpoint::list(self.wal.dir().path())?.into_iter().next();
            if let Some((from, path)) = path.filter(|(from, _)| *from > newest) {
                self.put_checkpoint(&path).await?;
                newest = from;
            }
            sleep(LOOK).await;
        }
    }

    async fn put_checkpoint(&self, file: &FilePath) -> Result<(), ArchiveError> {
        let began = Instant::now();
        let (about, info) = checkpoint::inspect(file)?;
        // Open, it can be read also when the node removes it.
        let opened = File::open(file).map_err(FileError::of("open", file))?;
        // It was done before: no record in it is of a later time.
        let time_ms = self.wal.time_ms();
        let Some(epoch) = about.history.current() else { return Ok(()) };
        let path = self.archive.checkpoint_path(epoch, info.from.lsn, info.whole, time_ms);
        let stored = ArchiveError::store("write", &path);
        let upload = self.archive.store.put_multipart(&path).await.map_err(&stored)?;
        let part_bytes = (info.bytes / PARTS_MAX).max(OBJECT_BYTES);
        let mut upload = WriteMultipart::new_with_chunk_size(upload, part_bytes as usize);
        if let Err(error) = put_parts(&mut upload, opened, info.bytes, file, &stored).await {
            // Parts of what is never finished would be kept, and paid for, where nobody sees them.
            let _ = upload.abort().await;
            return Err(error);
        }
        upload.finish().await.map_err(&stored)?;
        info!(from = %info.from.lsn, bytes = info.bytes, took = ?began.elapsed(), "checkpoint archived");
        Ok(())
    }
}

async fn put_parts(
    upload: &mut WriteMultipart,
    mut opened: File,
    mut left: u64,
    file: &FilePath,
    stored: impl Fn(object_store::Error) -> ArchiveError,
) -> Result<(), ArchiveError> {
    while left > 0 {
        let part = left.min(OBJECT_BYTES) as usize;
        let read = spawn_blocking(move || {
            let mut bytes = vec![0; part];
            opened.read_exact(&mut bytes).map(|()| (opened, bytes))
        });
        let bytes;
        (opened, bytes) = joined(read.await).map_err(FileError::of("read", file))?;
        upload.wait_for_capacity(PARTS).await.map_err(&stored)?;
        upload.put(bytes.into());
        left -= part as u64;
    }
    Ok(())
}

/// Where the log goes on at or after `at`, and in which epoch.
fn place(history: &History, at: Lsn) -> (Lsn, EpochStart) {
    let (at, epoch) = history.place(at).expect("an open log has an epoch that is not over");
    (at, *epoch)
}

/// Does it again whenever it has failed, and says so, with `what` that means, once for each new reason.
async fn trying_on<F: Future<Output = Result<Infallible, ArchiveError>>>(
    what: &str,
    keep: impl Fn() -> F,
) -> Infallible {
    let mut said = String::new();
    loop {
        let Err(error) = keep().await;
        let error = error.to_string();
        if error != said {
            warn!(error, "{what}");
            said = error;
        }
        sleep(RETRY).await;
    }
}

async fn read(wal: &Arc<Wal>, from: Lsn, bytes: u64) -> Result<Vec<u8>, ArchiveError> {
    let wal = wal.clone();
    let read = spawn_blocking(move || {
        let mut words = vec![0; bytes as usize / size_of::<u64>()];
        wal.read(from, &mut words).map(|()| bytemuck::cast_slice(&words).to_vec())
    });
    joined(read.await).map_err(|error| match error {
        ReadError::Io(error) => error.into(),
        error => ArchiveError::Log { lsn: from, what: error.to_string() },
    })
}

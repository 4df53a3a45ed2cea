use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tracing::{error, info};

use crate::SecurityError;

/// The minimum time between checks for changed files. A check happens only on access.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

type Read<T> = dyn Fn() -> Result<T, SecurityError> + Send + Sync;

/// A value that is reloaded when its files change. If a reload fails, the previous value stays in use.
pub(crate) struct Watched<T> {
    files: Vec<PathBuf>,
    read: Arc<Read<T>>,
    seen: Mutex<Seen<T>>,
}

struct Seen<T> {
    value: Arc<T>,
    /// The files' stamps when `value` was read.
    stamps: Vec<Option<Stamp>>,
    /// Why the latest reload failed.
    error: Option<SecurityError>,
    /// The number of successful reloads.
    generation: u64,
    polled: Instant,
}

/// Modification time, inode and length. The inode detects a file that was replaced by a rename.
type Stamp = (i64, i64, u64, u64);

impl<T> Watched<T> {
    pub(crate) fn open(
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, SecurityError> + Send + Sync + 'static,
    ) -> Result<Watched<T>, SecurityError> {
        // Stamp before reading, so that a concurrent change causes a reload.
        let stamps = stamps(&files);
        let seen =
            Seen { value: Arc::new(read()?), stamps, error: None, generation: 0, polled: Instant::now() };
        Ok(Watched { files, read: Arc::new(read), seen: Mutex::new(seen) })
    }

    /// A copy with its own lock.
    pub(crate) fn unshared(&self) -> Watched<T> {
        let seen = self.seen.lock();
        let seen = Seen { value: seen.value.clone(), stamps: seen.stamps.clone(), error: None, ..*seen };
        Watched { files: self.files.clone(), read: self.read.clone(), seen: seen.into() }
    }

    pub(crate) fn get(&self) -> Arc<T> {
        self.current().value.clone()
    }

    #[cfg(feature = "server")]
    pub(crate) fn generation(&self) -> u64 {
        self.current().generation
    }

    #[cfg(feature = "server")]
    pub(crate) fn reload_error(&self) -> Option<SecurityError> {
        self.current().error.clone()
    }

    fn current(&self) -> MutexGuard<'_, Seen<T>> {
        let mut seen = self.seen.lock();
        if seen.polled.elapsed() >= POLL_INTERVAL {
            self.poll(&mut seen);
        }
        seen
    }

    fn poll(&self, seen: &mut Seen<T>) {
        seen.polled = Instant::now();
        let stamps = stamps(&self.files);
        if stamps == seen.stamps {
            seen.error = None;
            return;
        }
        match (self.read)() {
            Ok(value) => {
                let files = Vec::from_iter(self.files.iter().map(|file| file.to_string_lossy())).join(", ");
                info!(%files, "credentials reloaded");
                seen.generation += 1;
                (seen.value, seen.stamps) = (Arc::new(value), stamps);
                seen.error = None;
            }
            // The next poll retries, because the error may be transient.
            Err(error) => {
                if seen.error.as_ref() != Some(&error) {
                    error!(%error, "cannot reload credentials; keeping the previous ones");
                    seen.error = Some(error);
                }
            }
        }
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Option<Stamp>> {
    let stamp = |file: Metadata| (file.mtime(), file.mtime_nsec(), file.ino(), file.len());
    files.iter().map(|file| file.metadata().ok().map(stamp)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_changed_file_is_reloaded_unless_it_is_invalid() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("number");
        let write = |text: &str| std::fs::write(&file, text).unwrap();
        write("1");
        let (path, is_away) = (file.clone(), Arc::new(AtomicBool::new(false)));
        let away = is_away.clone();
        let read = move || {
            if away.swap(false, Ordering::Relaxed) {
                return Err(SecurityError::new(&path, "too many open files"));
            }
            let text = std::fs::read_to_string(&path).map_err(|e| SecurityError::new(&path, e))?;
            text.parse::<u32>().map_err(|e| SecurityError::new(&path, e))
        };
        let watched = Watched::open(vec![file.clone()], read).unwrap();
        let now = || {
            watched.seen.lock().polled -= POLL_INTERVAL;
            *watched.get()
        };
        assert_eq!(now(), 1);
        write("22");
        assert_eq!(now(), 22);
        write("none");
        assert_eq!(now(), 22, "the previous value stays");
        write("4444");
        assert_eq!(now(), 4444);
        write("55555");
        is_away.store(true, Ordering::Relaxed);
        assert_eq!(now(), 4444);
        assert_eq!(now(), 55555, "it is read again although it has not changed since");
    }
}

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use thiserror::Error;
use tracing::{error, info};

/// How often it is looked whether files have changed, at most: only when what they hold is asked for.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A file that cannot be used. The text names it, and says nothing of what is secret in it.
#[derive(Debug, Error)]
#[error("{path}: {why}", path = .path.display())]
pub struct SecurityError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong.
    pub why: String,
}

impl SecurityError {
    pub(crate) fn new(path: &Path, why: impl ToString) -> SecurityError {
        SecurityError { path: path.into(), why: why.to_string() }
    }
}

type Read<T> = dyn Fn() -> Result<T, SecurityError> + Send + Sync;

/// What some files hold, read again once one of them has changed. If what is there then cannot be used, what was stays in use.
pub(crate) struct Watched<T> {
    files: Vec<PathBuf>,
    read: Box<Read<T>>,
    seen: Mutex<Seen<T>>,
}

struct Seen<T> {
    value: Arc<T>,
    /// Of the files when `value` was read.
    stamps: Vec<Option<Stamp>>,
    /// Why they could not be read since; empty if they could.
    wrong: String,
    looked: Instant,
}

/// When a file was last changed, and which it is: a new one may have been moved to its place.
type Stamp = (i64, i64, u64, u64);

impl<T> Watched<T> {
    pub(crate) fn open(
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, SecurityError> + Send + Sync + 'static,
    ) -> Result<Watched<T>, SecurityError> {
        // Before they are read: a change in between is then seen as one.
        let stamps = stamps(&files);
        let seen = Seen { value: Arc::new(read()?), stamps, wrong: String::new(), looked: Instant::now() };
        Ok(Watched { files, read: Box::new(read), seen: Mutex::new(seen) })
    }

    pub(crate) fn get(&self) -> Arc<T> {
        let mut seen = self.seen.lock();
        if seen.looked.elapsed() >= LOOK_EVERY {
            self.look(&mut seen);
        }
        seen.value.clone()
    }

    fn look(&self, seen: &mut Seen<T>) {
        seen.looked = Instant::now();
        let stamps = stamps(&self.files);
        if stamps == seen.stamps {
            seen.wrong.clear();
            return;
        }
        match (self.read)() {
            Ok(value) => {
                info!(files = ?self.files, "read again");
                (seen.value, seen.stamps) = (Arc::new(value), stamps);
                seen.wrong.clear();
            }
            // It is tried again at the next look: what is wrong may not be what the file holds.
            Err(error) => {
                let wrong = error.to_string();
                if wrong != seen.wrong {
                    error!(%error, "what has changed cannot be used: what was there before still holds");
                    seen.wrong = wrong;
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
    fn a_changed_file_is_read_again_and_a_bad_one_is_not_believed() {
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
            watched.seen.lock().looked -= LOOK_EVERY;
            *watched.get()
        };
        assert_eq!(now(), 1);
        write("22");
        assert_eq!(now(), 22);
        write("none");
        assert_eq!(now(), 22, "what was there before still holds");
        write("4444");
        assert_eq!(now(), 4444);
        write("55555");
        is_away.store(true, Ordering::Relaxed);
        assert_eq!(now(), 4444);
        assert_eq!(now(), 55555, "it is read again although it has not changed since");
    }
}

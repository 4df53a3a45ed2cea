//! Stores a prefix watch's cursor in a file.

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use headwater_client::PrefixCursor;
use headwater_protocol::text::Name;
use headwater_settings::file::skip_bom;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep_until};

use crate::failure::Failure;

/// The minimum time between saves, each of which writes the whole cursor.
const SAVE_INTERVAL: Duration = Duration::from_millis(200);

/// Without a path, it stores nothing.
pub(super) struct CursorFile {
    path: Option<PathBuf>,
    has_moved: bool,
    next_save: Instant,
}

impl CursorFile {
    /// Returns the stored cursor, or `initial` if no watch has started from this file.
    pub(super) fn open(
        path: Option<PathBuf>,
        initial: PrefixCursor,
    ) -> Result<(CursorFile, PrefixCursor), Failure> {
        let mut cursor = initial;
        if let Some(path) = &path {
            cursor = load(path, cursor.prefix())?.filter(PrefixCursor::has_started).unwrap_or(cursor);
            // Fails before any output if the file cannot be replaced.
            store(path, &cursor).map_err(Failure::file("write", path))?;
        }
        Ok((CursorFile { path, has_moved: false, next_save: Instant::now() }, cursor))
    }

    pub(super) fn moved(&mut self) {
        self.has_moved = self.path.is_some();
    }

    pub(super) fn is_due(&self) -> bool {
        self.has_moved && Instant::now() >= self.next_save
    }

    /// Waits until a save is due.
    pub(super) async fn due(&self) {
        if self.has_moved { sleep_until(self.next_save).await } else { std::future::pending().await }
    }

    pub(super) fn save(&mut self, cursor: &PrefixCursor) -> Result<(), Failure> {
        if let Some(path) = self.path.as_ref().filter(|_| self.has_moved) {
            store(path, cursor).map_err(Failure::file("write", path))?;
            (self.has_moved, self.next_save) = (false, Instant::now() + SAVE_INTERVAL);
        }
        Ok(())
    }
}

fn load(path: &Path, prefix: &str) -> Result<Option<PrefixCursor>, Failure> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(Failure::file("read", path))?,
    };
    let invalid = |why: String| Failure::Usage(format!("--cursor {}: {why}", Name(&path.to_string_lossy())));
    let json = skip_bom(BufReader::new(file)).map_err(|error| invalid(error.to_string()))?;
    let cursor: PrefixCursor = serde_json::from_reader(json)
        .map_err(|error| invalid(format!("not a valid cursor: {error}; pass a new file to start again")))?;
    if cursor.prefix() != prefix {
        return Err(invalid(format!(
            "it belongs to the prefix `{}`; use one file per prefix",
            Name(cursor.prefix())
        )));
    }
    Ok(Some(cursor))
}

/// Replaces the file atomically, so that a crash leaves this cursor or an earlier one.
fn store(path: &Path, cursor: &PrefixCursor) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(&serde_json::to_vec(cursor)?)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(dir)?.sync_all()
}

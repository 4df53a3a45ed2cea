//! Inspects data directories, and compares decoding the history files with reading them.

use std::fs::{self, File};
use std::hint::black_box;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Instant;

use headwater_layer::Cursor;
use headwater_wal::layers;
use rustix::fs::{Advice, fadvise};
use serde_json::{Value, json};

use crate::Result;
use crate::engine::{Run, case};

fn children(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The files at or below `path`. Their server can delete them at any time.
pub(super) fn under(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() { children(path).flat_map(|child| under(&child)).collect() } else { vec![path.into()] }
}

/// Drops the clean pages of the files at or below `path` from the page cache.
pub(super) fn uncache(path: &Path) -> Result {
    Ok(under(path)
        .iter()
        .flat_map(File::open)
        .try_for_each(|file| fadvise(file, 0, None, Advice::DontNeed))?)
}

/// Whether a node is writing a history file, and whether a checkpoint.
pub(super) fn is_writing(data_dir: &Path) -> [bool; 2] {
    let has = |dir: &Path, suffix| children(dir).any(|path| path.to_string_lossy().ends_with(suffix));
    [has(&data_dir.join(layers::DIRECTORY), ".creating"), has(data_dir, ".checkpoint.creating")]
}

/// Each round takes another part of the files.
pub(super) async fn measure(run: &mut Run, data_dir: &Path, rounds: usize) -> Result {
    let (dir, mut buffer) = (data_dir.join(layers::DIRECTORY), vec![0; 1 << 20]);
    let cases = [case("files", "read", rounds, false), case("files", "decode", rounds, true)];
    run.rounds(&cases, async |&decodes, round| {
        uncache(&dir)?;
        let (names, began, mut bytes) = (layers::list(&dir)?, Instant::now(), 0);
        for name in names.iter().skip(round).step_by(rounds) {
            let mut file = File::open(dir.join(name.to_string()))?;
            bytes += file.metadata()?.len();
            if decodes {
                let mut cursor = Cursor::open(file, &name.range())?;
                while cursor.advance()? {
                    black_box(cursor.entries()?);
                }
            } else {
                while file.read(&mut buffer)? > 0 {}
            }
        }
        let rate = bytes as f64 / began.elapsed().as_secs_f64();
        Ok(if bytes == 0 { Value::Null } else { json!({ "bytes_per_s": rate }) })
    })
    .await
}

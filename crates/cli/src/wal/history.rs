//! The part of `headwater wal check` that verifies history files.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use headwater_protocol::Lsn;
use headwater_protocol::text::Name;
use headwater_wal::layers::{self, Layer, LayerName};
use headwater_wal::{FileError, checkpoint};
use serde_json::json;

use crate::exit::Exit;
use crate::output::Output;

/// The number and size of the valid files, and what is wrong with the rest.
#[derive(Default)]
pub(super) struct Checked {
    pub(super) files: u64,
    pub(super) bytes: u64,
    /// The files that only the archive has. They are not verified.
    pub(super) offloaded: u64,
    pub(super) damage: Vec<Damage>,
}

/// A corrupt file, or a range that is missing from the directory.
pub(super) struct Damage {
    file: PathBuf,
    from: Lsn,
    what: String,
}

/// Verifies the files that a start would use. The node may be running.
pub(super) fn check(data_dir: &Path) -> Result<Checked, FileError> {
    let (dir, checkpoints) = (data_dir.join(layers::DIRECTORY), checkpoint::list(data_dir)?);
    let needed = checkpoints.iter().find_map(|(_, path)| checkpoint::layers_end(path).ok());
    let (names, mut verified) = (layers::list(&dir)?, BTreeMap::new());
    let end = names.iter().map(|name| name.to).chain(needed).max().unwrap_or_default();
    let (mut chosen, mut gaps) = layers::cover(names, Lsn::ZERO..end);
    loop {
        let mut checked = Checked::default();
        for name in &chosen {
            let result = verified.remove(name).map_or_else(|| verify(&dir, *name), Ok)?;
            match verified.entry(*name).or_insert(result).clone() {
                Ok(None) => checked.offloaded += 1,
                Ok(Some(bytes)) => {
                    (checked.files, checked.bytes) = (checked.files + 1, checked.bytes + bytes)
                }
                Err(what) => {
                    checked.damage.push(Damage { file: dir.join(name.to_string()), from: name.from, what })
                }
            }
        }
        for gap in &gaps {
            let what = format!("the history files from LSN {} to {} are missing", gap.start, gap.end);
            checked.damage.push(Damage { file: dir.clone(), from: gap.start, what });
        }
        // A compaction can hide a range from one listing, and delete listed files.
        let again = layers::cover(layers::list(&dir)?, Lsn::ZERO..end);
        if checked.damage.is_empty() || again.0 == chosen {
            return Ok(checked);
        }
        (chosen, gaps) = again;
    }
}

/// The file's size unless it is offloaded, or what is wrong with it.
fn verify(dir: &Path, name: LayerName) -> Result<Result<Option<u64>, String>, FileError> {
    let read = |layer: &Layer| {
        layer.verify().map(|()| Some(layer.bytes)).map_err(FileError::of("read", &layer.path))
    };
    match Layer::at(dir, name).and_then(|layer| if layer.is_offloaded() { Ok(None) } else { read(&layer) }) {
        Err(FileError { source, .. })
            if matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::NotFound) =>
        {
            Ok(Err(source.to_string()))
        }
        verified => verified.map(Ok),
    }
}

pub(super) fn report_damage(out: Output, damage: &[Damage]) -> Exit {
    let all = Vec::from_iter(damage.iter().map(|Damage { file, from, what }| {
        json!({ "file": file.display().to_string(), "offset": 0, "lsn": from, "what": what })
    }));
    out.outcome(Exit::Damaged, &json!({ "ok": false, "damage": all.first(), "history_damage": all }), || {
        let lines = damage
            .iter()
            .map(|Damage { file, what, .. }| format!("{}: {what}\n", Name(&file.to_string_lossy())));
        let advice = "The log is valid, so the node can start. Reads of these entries fail until it has \
                      replaced them from another node or the archive.";
        lines.chain([advice.into()]).collect()
    })
}

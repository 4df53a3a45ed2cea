//! The objects that record each epoch's default commit mode (F21).
//!
//! The mode is in the name, and pinning it adds a second object. So these objects are immutable like all others, a
//! listing is enough to read them, and a corrupt `history.json` does not affect them.

use headwater_protocol::{CommitMode, Epoch, History};
use headwater_wal::{OpenError, StoredMode};
use object_store::path::Path;

use crate::contents::Contents;
use crate::names::EpochDir;
use crate::{Archive, ArchiveError};

const EXTENSION: &str = ".commit";
const PINNED: &str = ".pinned";

/// An empty object such as `flushed-1.pinned.commit`.
pub(crate) struct ModeObject {
    pub(crate) path: Path,
    /// `None` if the name is invalid.
    pub(crate) commit: Option<StoredMode>,
}

impl ModeObject {
    pub(crate) fn at(path: &Path) -> Option<ModeObject> {
        // Hidden files are the work of other programs, such as those that copy an archive.
        let stem = path.filename().filter(|name| !name.starts_with('.'))?.strip_suffix(EXTENSION)?;
        let mode = stem.strip_suffix(PINNED).unwrap_or(stem).replace('-', " ").parse().ok();
        let commit = mode.map(|mode| StoredMode::new(mode, stem.ends_with(PINNED)));
        Some(ModeObject { path: path.clone(), commit })
    }
}

impl Archive {
    /// The name starts with a letter, so a listing that skips earlier LSNs still has it.
    pub(crate) fn mode_path(&self, dir: EpochDir, commit: StoredMode) -> Path {
        let mode = commit.mode.to_string().replace(' ', "-");
        let pinned = if commit.pinned { PINNED } else { "" };
        self.root.clone().join(dir.to_string()).join(format!("{mode}{pinned}{EXTENSION}"))
    }

    /// The mode that `dir` records. Fails if its objects are invalid, or contradict each other.
    pub(crate) fn mode_in(
        &self,
        contents: &Contents,
        dir: EpochDir,
    ) -> Result<Option<StoredMode>, ArchiveError> {
        let mut found = None;
        for object in contents.modes.get(&dir).into_iter().flatten() {
            let corrupt = |what| OpenError::SmallFile { file: self.name(&object.path).into(), what };
            let commit = object.commit.ok_or_else(|| corrupt("its name is not a commit mode"))?;
            let first = found.get_or_insert(commit);
            if first.mode != commit.mode {
                return Err(corrupt("another object gives its epoch a different commit mode").into());
            }
            first.pinned |= commit.pinned;
        }
        Ok(found)
    }

    /// The mode for a restore that ends in `epoch`.
    ///
    /// An epoch has none if only a later RW has archived its log. Of the nearest modes before and after it, the safer
    /// one then applies, with a warning. Such a guess never overrides the settings.
    pub(crate) fn mode_at(
        &self,
        contents: &Contents,
        history: &History,
        epoch: Epoch,
        warnings: &mut Vec<String>,
    ) -> Result<Option<StoredMode>, ArchiveError> {
        let recorded = || history.0.iter().map(EpochDir::of).filter(|dir| contents.modes.contains_key(dir));
        if let Some(dir) = recorded().find(|dir| dir.epoch == epoch) {
            return self.mode_in(contents, dir);
        }
        let nearest = [recorded().rfind(|dir| dir.epoch < epoch), recorded().find(|dir| dir.epoch > epoch)];
        let mut modes = Vec::new();
        for dir in nearest.into_iter().flatten() {
            modes.extend(self.mode_in(contents, dir)?.map(|commit| (dir.epoch, commit)));
        }
        let safety = |mode: CommitMode| (mode.replicas(), matches!(mode, CommitMode::Flushed(_)));
        let Some((other, commit)) = modes.into_iter().max_by_key(|(_, commit)| safety(commit.mode)) else {
            return Ok(None);
        };
        warnings.push(format!(
            "the archive does not record the commit mode of epoch {epoch}; using that of epoch {other}"
        ));
        Ok(Some(StoredMode::new(commit.mode, false)))
    }
}

//! Finds out which cluster wrote a directory, so that nothing trusts or deletes another cluster's objects (A7).

use uuid::Uuid;

use crate::contents::Contents;
use crate::names::EpochDir;
use crate::{Archive, ArchiveError, Log, branches};

impl Archive {
    /// The cluster id in a directory's `history.json`, checkpoints or first record, if any is left and valid.
    pub(crate) async fn owner(
        &self,
        contents: &Contents,
        dir: EpochDir,
    ) -> Result<Option<Uuid>, ArchiveError> {
        let Some(objects) = contents.dirs.get(&dir) else { return Ok(None) };
        let stored = match self.stored_log(dir, objects).await {
            Err(ArchiveError::History { .. }) => self.checkpointed_log(objects).await?,
            stored => stored?,
        };
        match stored {
            Some(log) => Ok(Some(log.cluster_id)),
            None => Ok(self.first_record(dir).await?.map(|(_, cluster_id)| cluster_id)),
        }
    }

    /// Fails if the archive has a directory of another cluster, or of a rival branch. Returns the directories that are
    /// not known to belong to this cluster.
    pub(crate) async fn check_unmixed(
        &self,
        contents: &Contents,
        log: &Log,
    ) -> Result<Vec<EpochDir>, ArchiveError> {
        let (dirs, mut foreign, mut unknown) = (contents.all_dirs(), Vec::new(), Vec::new());
        // A restored cluster has the original's earlier epochs in its history, but cannot be mixed with the original
        // without at least one directory that is not.
        for &dir in dirs.iter().filter(|dir| !dir.is_in(&log.history)) {
            match self.owner(contents, dir).await? {
                Some(owner) if owner != log.cluster_id => foreign.push(dir),
                None if log.history.0.iter().all(|epoch| epoch.node != dir.node) => unknown.push(dir),
                _ => {}
            }
        }
        if !foreign.is_empty() {
            let why = format!(
                "a restore would follow the cluster {} ({}), but these directories belong to another: {}; give each \
                 cluster its own directory or prefix",
                log.cluster,
                log.cluster_id,
                list(&foreign)
            );
            return Err(ArchiveError::Place { place: self.name(&self.root), why });
        }
        match &*branches::rivals(&dirs, &log.history) {
            [] => Ok(unknown),
            rivals => Err(self.rivals_found(rivals, "the log that a restore would follow")),
        }
    }

    pub(crate) fn rivals_found(&self, rivals: &[EpochDir], of: &str) -> ArchiveError {
        let why = format!(
            "it has diverged: these directories are of another branch than {of}: {}; move the directories of the \
             abandoned branch out of the archive",
            list(rivals)
        );
        ArchiveError::Place { place: self.name(&self.root), why }
    }
}

fn list(dirs: &[EpochDir]) -> String {
    Vec::from_iter(dirs.iter().map(ToString::to_string)).join(", ")
}

//! Finds a node's id among its small files, or generates one.

use std::path::Path;

use uuid::Uuid;

use super::files_of_log;
use super::small_files::SmallFiles;
use super::state::Texts;
use crate::error::OpenError;
use crate::node_file::{NODE, NodeFile};

impl NodeFile {
    /// Creates the file only in a directory without a log: under a new id, a node would not know that it was the RW.
    pub(super) fn read_or_create(dir: &Path, files: &SmallFiles) -> Result<NodeFile, OpenError> {
        if let Some(node) = files.node()? {
            return Ok(node);
        }
        let file = dir.join(NODE);
        if !files_of_log(dir)?.is_empty() {
            return Err(OpenError::SmallFile { file, what: "it is missing, but the directory has a log" });
        }
        let node = NodeFile::new(Uuid::new_v4());
        files.write(NODE, node.encode())?;
        Ok(node)
    }

    /// Like [`NodeFile::read`], for the small files that were read from `dir`.
    pub(super) fn of(dir: &Path, texts: &Texts) -> Result<Option<NodeFile>, OpenError> {
        texts.get(NODE).map(|text| NodeFile::check(dir.join(NODE), text)).transpose()
    }
}

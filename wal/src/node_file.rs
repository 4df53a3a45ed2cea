//! The file `node`: a line with the node id, and a line such as `log format 4`. Format 1 has only the id.
//!
//! Every release reads this file before the log, and exits if it does not know the format. It would otherwise cut a record
//! of an unknown kind as a torn tail.

use std::path::{Path, PathBuf};
use std::{fs, io};

use headwater_protocol::formats::{FIRST, NEWEST};
use uuid::Uuid;

use crate::error::{FileError, OpenError};

pub(crate) const NODE: &str = "node";
const FORMAT_PREFIX: &str = "\nlog format ";

#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeFile {
    pub(crate) id: Uuid,
    /// No record in the directory's segments has a later format.
    pub(crate) format: u32,
}

impl NodeFile {
    pub(crate) fn new(id: Uuid) -> NodeFile {
        NodeFile { id, format: NEWEST }
    }

    pub(crate) fn read(dir: &Path) -> Result<Option<NodeFile>, OpenError> {
        let file = dir.join(NODE);
        match fs::read(&file) {
            Ok(bytes) => NodeFile::check(file, &String::from_utf8_lossy(&bytes)).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(FileError::of("read", &file)(error).into()),
        }
    }

    pub(crate) fn check(file: PathBuf, text: &str) -> Result<NodeFile, OpenError> {
        match NodeFile::parse(text) {
            Some(node) if node.format <= NEWEST => Ok(node),
            Some(node) => Err(OpenError::Version { file, found: node.format, known: NEWEST }),
            None => Err(OpenError::SmallFile { file, what: "it does not contain a node id" }),
        }
    }

    pub(crate) fn parse(text: &str) -> Option<NodeFile> {
        let text = text.trim_ascii();
        match text.split_once(FORMAT_PREFIX) {
            Some((id, format)) => Some(NodeFile { id: id.parse().ok()?, format: format.parse().ok()? }),
            None => text.parse().ok().map(|id| NodeFile { id, format: FIRST }),
        }
    }

    pub(crate) fn encode(self) -> String {
        format!("{}{FORMAT_PREFIX}{}\n", self.id, self.format)
    }
}

/// The node id in a data directory, if it has one.
pub(crate) fn read_node_id(dir: &Path) -> Result<Option<Uuid>, OpenError> {
    Ok(NodeFile::read(dir)?.map(|node| node.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DataDir;

    #[test]
    fn a_later_format_is_refused() {
        let files = tempfile::tempdir().unwrap();
        fs::write(files.path().join(NODE), NodeFile { id: Uuid::nil(), format: NEWEST + 1 }.encode())
            .unwrap();
        let error = DataDir::open(files.path()).unwrap_err();
        assert!(matches!(error, OpenError::Version { known: NEWEST, .. }), "{error}");
    }
}

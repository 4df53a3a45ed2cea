//! The file `node`: a line with the node id and, after format 1, a line such as `log format 2`.
//!
//! Version 0.1.0 would cut a record of an unknown kind as a torn tail. It reads this file before any other, and
//! exits if it holds more than an id.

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
        NodeFile { id, format: FIRST }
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
            None => text.parse().ok().map(NodeFile::new),
        }
    }

    pub(crate) fn encode(self) -> String {
        match self {
            NodeFile { id, format: FIRST } => format!("{id}\n"),
            NodeFile { id, format } => format!("{id}{FORMAT_PREFIX}{format}\n"),
        }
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
    fn the_format_survives_a_new_id_and_moves_with_a_quarantined_log() {
        let files = tempfile::tempdir().unwrap();
        let dir = DataDir::open(files.path()).unwrap();
        dir.raise_format(NEWEST).unwrap();
        let id = dir.renew_node_id().unwrap();
        drop(dir);
        let dir = DataDir::open(files.path()).unwrap();
        assert_eq!((dir.node(), dir.format()), (id, NEWEST));

        fs::write(files.path().join("0.wal"), "").unwrap();
        let quarantine = dir.quarantine("diverged").unwrap().unwrap();
        assert_eq!((NodeFile::read(&quarantine).unwrap().unwrap().format, dir.format()), (NEWEST, FIRST));
    }

    #[test]
    fn a_later_format_is_refused() {
        let files = tempfile::tempdir().unwrap();
        fs::write(files.path().join(NODE), NodeFile { id: Uuid::nil(), format: NEWEST + 1 }.encode())
            .unwrap();
        let error = DataDir::open(files.path()).unwrap_err();
        assert!(matches!(error, OpenError::Version { known: NEWEST, .. }), "{error}");
    }
}

//! Reads an atomic commit from a JSON file. See `help/commit.txt`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use headwater_client::{ClientError, Commit};
use headwater_json::CommitJson;
use headwater_protocol::limits::ENTRY_BYTES_MAX;
use headwater_protocol::text::Name;
use headwater_settings::file::skip_bom;

use crate::failure::Failure;
use crate::units;

/// Room for the largest commit in base64.
const DOCUMENT_BYTES_MAX: u64 = 2 * ENTRY_BYTES_MAX as u64;

/// Reads a document from a file, or from standard input if `path` is `-`.
pub(super) fn read(path: &Path) -> Result<Commit, Failure> {
    let (input, path): (Box<dyn Read>, _) = if path.as_os_str() == "-" {
        (Box::new(io::stdin().lock()), Path::new("standard input"))
    } else {
        (Box::new(File::open(path).map_err(Failure::file("read", path))?), path)
    };
    let mut json = Vec::new();
    input.take(DOCUMENT_BYTES_MAX + 1).read_to_end(&mut json).map_err(Failure::file("read", path))?;
    parse(&json).map_err(|why| Failure::of(Name(&path.to_string_lossy()))(ClientError::InvalidArgument(why)))
}

fn parse(json: &[u8]) -> Result<Commit, String> {
    if json.len() as u64 > DOCUMENT_BYTES_MAX {
        return Err(format!("the document exceeds {}; split the commit", units::bytes(DOCUMENT_BYTES_MAX)));
    }
    let json = skip_bom(json).map_err(|error| error.to_string())?;
    serde_json::from_slice::<CommitJson>(json).map_err(|error| error.to_string())?.try_into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_in_the_help_parses() {
        let help = include_str!("../help/commit.txt");
        let commit = parse(&help.as_bytes()[help.find('{').unwrap()..=help.rfind('}').unwrap()]).unwrap();
        assert_eq!((commit.conditions.len(), commit.operations.len()), (3, 5));
        assert_eq!(commit.operations[1].data(), b"\xff\0");
    }

    #[test]
    fn invalid_documents_name_the_cause() {
        for (json, cause) in [
            ("{}", "neither conditions nor operations"),
            (r#"{"condition": []}"#, "unknown field `condition`"),
            (r#"{"operations": []} {}"#, "trailing characters"),
            (r#"{"conditions": [{"if": "head", "shard": "a"}]}"#, "missing field `head`"),
            (r#"{"conditions": [{"if": "head", "shard": "", "head": null}]}"#, "condition 0: a shard name"),
            (r#"{"operations": [{"op": "delete", "shard": "a", "head": 1}]}"#, "unknown field `head`"),
            (r#"{"operations": [{"op": "append", "shard": "a"}]}"#, "operation 0: exactly one"),
            (
                r#"{"operations": [{"op": "append", "shard": "a", "data": "", "data_base64": ""}]}"#,
                "exactly one",
            ),
            (
                r#"{"operations": [{"op": "append", "shard": "a", "data_base64": "*"}]}"#,
                "invalid `data_base64`",
            ),
            (r#"{"operations": [{"op": "truncate", "shard": "a", "cut": 9223372036854775808}]}"#, "at most"),
        ] {
            let error = parse(json.as_bytes()).unwrap_err();
            assert!(error.contains(cause), "{json}: {error}");
        }
    }
}

//! The JSON form of an atomic commit. See `help/commit.txt`.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use headwater_client::{ClientError, Commit, Condition, Operation};
use headwater_protocol::limits::ENTRY_BYTES_MAX;
use headwater_protocol::text::Name;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_settings::file::skip_bom;
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::cluster::shard_name;
use crate::failure::Failure;
use crate::units;

/// Room for the largest commit in base64.
const DOCUMENT_BYTES_MAX: u64 = 2 * ENTRY_BYTES_MAX as u64;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default, deserialize_with = "conditions")]
    conditions: Vec<Condition>,
    #[serde(default, deserialize_with = "operations")]
    operations: Vec<Operation>,
}

#[derive(Deserialize)]
#[serde(tag = "if", rename_all = "kebab-case", deny_unknown_fields)]
enum ConditionJson {
    Head {
        shard: String,
        /// Required, so that an omission does not mean null.
        #[serde(deserialize_with = "Option::deserialize")]
        head: Option<u64>,
    },
    Version {
        shard: String,
        lsn: Lsn,
    },
    PrefixUnchanged {
        prefix: String,
        since: Lsn,
    },
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "kebab-case", deny_unknown_fields)]
enum OperationJson {
    Append { shard: String, data: Option<String>, data_base64: Option<String> },
    Begin { shard: String, seqno: u64, data: Option<String>, data_base64: Option<String> },
    Truncate { shard: String, cut: u64 },
    Delete { shard: String },
    Recreate { shard: String, seqno: u64, data: Option<String>, data_base64: Option<String> },
}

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
    let document: Document = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    if document.conditions.is_empty() && document.operations.is_empty() {
        return Err("the document has neither conditions nor operations".into());
    }
    let mut commit = Commit::new();
    (commit.conditions, commit.operations) = (document.conditions, document.operations);
    Ok(commit)
}

fn conditions<'de, D: Deserializer<'de>>(json: D) -> Result<Vec<Condition>, D::Error> {
    json.deserialize_seq(Numbered { what: "condition", convert: condition })
}

fn operations<'de, D: Deserializer<'de>>(json: D) -> Result<Vec<Operation>, D::Error> {
    json.deserialize_seq(Numbered { what: "operation", convert: operation })
}

/// Reads a list, and adds the index of an invalid item to its error.
struct Numbered<J, T> {
    what: &'static str,
    convert: fn(J) -> Result<T, String>,
}

impl<'de, J: Deserialize<'de>, T> Visitor<'de> for Numbered<J, T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of {}s", self.what)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
        let items =
            std::iter::from_fn(|| list.next_element().transpose()).enumerate().map(|(index, json)| {
                let item = json.map_err(|error| error.to_string()).and_then(self.convert);
                item.map_err(|why| de::Error::custom(format_args!("{} {index}: {why}", self.what)))
            });
        items.collect()
    }
}

fn condition(json: ConditionJson) -> Result<Condition, String> {
    Ok(match json {
        ConditionJson::Head { shard, head } => {
            Condition::Head { shard: shard_name(&shard)?, expected: head.map(to_seqno).transpose()? }
        }
        ConditionJson::Version { shard, lsn } => Condition::Version { shard: shard_name(&shard)?, lsn },
        ConditionJson::PrefixUnchanged { prefix, since } => Condition::PrefixUnchanged { prefix, since },
    })
}

fn operation(json: OperationJson) -> Result<Operation, String> {
    let name = |shard: String| -> Result<ShardName, String> { shard_name(&shard) };
    Ok(match json {
        OperationJson::Append { shard, data, data_base64 } => {
            Operation::Append { shard: name(shard)?, data: to_bytes(data, data_base64)? }
        }
        OperationJson::Begin { shard, seqno, data, data_base64 } => Operation::Begin {
            shard: name(shard)?,
            seqno: to_seqno(seqno)?,
            data: to_bytes(data, data_base64)?,
        },
        OperationJson::Truncate { shard, cut } => {
            Operation::Truncate { shard: name(shard)?, cut: to_seqno(cut)? }
        }
        OperationJson::Delete { shard } => Operation::Delete { shard: name(shard)? },
        OperationJson::Recreate { shard, seqno, data, data_base64 } => Operation::Recreate {
            shard: name(shard)?,
            seqno: to_seqno(seqno)?,
            data: to_bytes(data, data_base64)?,
        },
    })
}

fn to_seqno(number: u64) -> Result<Seqno, String> {
    Seqno::new(number).map_err(|error| error.to_string())
}

fn to_bytes(text: Option<String>, base64: Option<String>) -> Result<Bytes, String> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => STANDARD
            .decode(base64)
            .map(Bytes::from)
            .map_err(|error| format!("invalid `data_base64`: {error}")),
        _ => Err("exactly one of `data` and `data_base64` is required".into()),
    }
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

//! An atomic commit and its effects.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use headwater_protocol::commit::{Commit, Condition, Effect, Operation};
use headwater_protocol::limits::{COMMIT_CONDITIONS_MAX, COMMIT_OPERATIONS_MAX, SHARD_NAME_BYTES_MAX};
use headwater_protocol::{Lsn, ShardName};
use schemars::JsonSchema;
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::schema::{has_data, has_items, has_result};
use crate::{Name, SeqnoJson};

/// If every condition holds, the operations take effect in order, at one LSN. At least one of either is required.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Commit", transform = has_items)]
#[schemars(extend("examples" = [{ "operations": [{ "op": "append", "shard": "orders-1", "data": "paid" }] }]))]
pub struct CommitJson {
    #[serde(default, deserialize_with = "conditions")]
    #[schemars(with = "Vec<ConditionJson>", length(max = COMMIT_CONDITIONS_MAX))]
    conditions: Vec<Condition>,
    #[serde(default, deserialize_with = "operations")]
    #[schemars(with = "Vec<OperationJson>", length(max = COMMIT_OPERATIONS_MAX))]
    operations: Vec<Operation>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(tag = "if", rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "Condition")]
enum ConditionJson {
    /// The shard's head is `head`, or it was never written and `head` is null.
    #[schemars(title = "IfHead", extend("required" = ["if", "shard", "head"]))]
    Head {
        shard: Name,
        // Required, so that an omission does not mean null.
        #[serde(deserialize_with = "Option::deserialize")]
        head: Option<SeqnoJson>,
    },
    /// The shard's `changed_lsn` is `lsn`, or it was never written and `lsn` is 0.
    #[schemars(title = "IfVersion")]
    Version { shard: Name, lsn: u64 },
    /// No shard with the prefix has changed after the LSN `since`.
    #[schemars(title = "IfPrefixUnchanged")]
    PrefixUnchanged {
        #[schemars(length(max = SHARD_NAME_BYTES_MAX))]
        prefix: String,
        since: u64,
    },
}

/// An operation that adds an entry needs exactly one of `data` and `data_base64`.
#[derive(Deserialize, JsonSchema)]
#[serde(tag = "op", rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "Operation")]
enum OperationJson {
    /// Adds an entry after the head, or at 0 in a new shard.
    #[schemars(title = "Append", transform = has_data)]
    Append { shard: Name, data: Option<String>, data_base64: Option<String> },
    /// Creates a shard with its first entry at `seqno`.
    #[schemars(title = "Begin", transform = has_data)]
    Begin { shard: Name, seqno: SeqnoJson, data: Option<String>, data_base64: Option<String> },
    /// Removes the entries below `cut`.
    #[schemars(title = "Truncate")]
    Truncate { shard: Name, cut: SeqnoJson },
    /// Removes all entries, and leaves a tombstone.
    #[schemars(title = "Delete")]
    Delete { shard: Name },
    /// Reuses the name of a deleted shard, at a `seqno` above its last head.
    #[schemars(title = "Recreate", transform = has_data)]
    Recreate { shard: Name, seqno: SeqnoJson, data: Option<String>, data_base64: Option<String> },
}

impl TryFrom<CommitJson> for Commit {
    type Error = String;

    fn try_from(json: CommitJson) -> Result<Commit, String> {
        if json.conditions.is_empty() && json.operations.is_empty() {
            return Err("the document has neither conditions nor operations".into());
        }
        let mut commit = Commit::new();
        (commit.conditions, commit.operations) = (json.conditions, json.operations);
        Ok(commit)
    }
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
            Condition::Head { shard: shard.into(), expected: head.map(Into::into) }
        }
        ConditionJson::Version { shard, lsn } => {
            Condition::Version { shard: shard.into(), lsn: Lsn::new(lsn) }
        }
        ConditionJson::PrefixUnchanged { prefix, since } => {
            Condition::PrefixUnchanged { prefix, since: Lsn::new(since) }
        }
    })
}

fn operation(json: OperationJson) -> Result<Operation, String> {
    Ok(match json {
        OperationJson::Append { shard, data, data_base64 } => {
            Operation::Append { shard: shard.into(), data: to_bytes(data, data_base64)? }
        }
        OperationJson::Begin { shard, seqno, data, data_base64 } => {
            Operation::Begin { shard: shard.into(), seqno: seqno.into(), data: to_bytes(data, data_base64)? }
        }
        OperationJson::Truncate { shard, cut } => {
            Operation::Truncate { shard: shard.into(), cut: cut.into() }
        }
        OperationJson::Delete { shard } => Operation::Delete { shard: shard.into() },
        OperationJson::Recreate { shard, seqno, data, data_base64 } => Operation::Recreate {
            shard: shard.into(),
            seqno: seqno.into(),
            data: to_bytes(data, data_base64)?,
        },
    })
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

/// What one operation did.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Effect", transform = has_result)]
pub struct EffectJson {
    #[schemars(with = "String")]
    shard: ShardName,
    /// The seqno of the added entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64")]
    seqno: Option<u64>,
    /// The number of removed entries.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64")]
    removed: Option<u64>,
}

impl EffectJson {
    /// The effect of an operation on `shard`.
    pub fn new(shard: &ShardName, effect: Effect) -> EffectJson {
        EffectJson {
            shard: shard.clone(),
            seqno: if let Effect::Appended(seqno) = effect { Some(seqno.get()) } else { None },
            removed: if let Effect::Removed(count) = effect { Some(count) } else { None },
        }
    }

    /// The effect of each of the commit's operations.
    pub fn all(commit: &Commit, effects: &[Effect]) -> Vec<EffectJson> {
        commit
            .operations
            .iter()
            .zip(effects)
            .map(|(operation, effect)| EffectJson::new(operation.shard(), *effect))
            .collect()
    }
}

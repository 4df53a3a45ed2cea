//! The log formats that nodes can read. The RW writes a record only if every node can read its format.
//!
//! Nodes exchange them in the JSON field `formats`, which version 0.1.0 ignores:
//!
//! | JSON object | Nodes in `formats` |
//! | --- | --- |
//! | `hello` | the RO |
//! | `welcome`, the `members` command, the `members` file | the members on the accompanying list |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::annotations::Annotations;
use crate::status::LogPosition;

/// The log format that every version reads.
pub const FIRST: u32 = 1;
/// The log format that adds commit records and tombstones.
pub const COMMITS: u32 = 2;
/// The log format in which entries keep their [`EntryMeta`](crate::EntryMeta).
pub const ENTRY_META: u32 = 3;
/// The log format in which each new epoch has a random [id](crate::EpochStart::id).
pub const EPOCH_IDS: u32 = 4;
/// The log format in which a record can have a [receipt](crate::receipt).
pub const RECEIPTS: u32 = 4;
/// The first format in which feed positions record their prefix.
pub const FEED_PREFIXES: u32 = 4;
/// The newest log format that this program reads.
pub const NEWEST: u32 = EPOCH_IDS;

/// The newest log format that each node is known to read.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Formats(BTreeMap<Uuid, u32>);

impl Formats {
    /// What this program reports about itself when it runs as `node`.
    pub fn own(node: Uuid) -> Formats {
        Formats(BTreeMap::from([(node, NEWEST)]))
    }

    /// The newest format that `node` is known to read; [`FIRST`] if nothing is known.
    pub fn of(&self, node: Uuid) -> u32 {
        self.0.get(&node).map_or(FIRST, |format| FIRST.max(*format))
    }

    /// Whether no node is listed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(Uuid, u32)> for Formats {
    fn from_iter<I: IntoIterator<Item = (Uuid, u32)>>(nodes: I) -> Formats {
        Formats(nodes.into_iter().filter(|(_, format)| *format > FIRST).collect())
    }
}

/// A JSON object of version 0.1.0, extended by the fields of later versions.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct WithFormats<T> {
    /// The object's other fields.
    #[serde(flatten)]
    pub value: T,
    /// Empty if the field is absent.
    #[serde(default, skip_serializing_if = "Formats::is_empty")]
    pub formats: Formats,
    /// Empty unless the object has a member list.
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub annotations: Annotations,
    /// With an RO's replication position: the last write that it has applied, if any (F23).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_write: Option<LogPosition>,
    /// With a promotion: the part of the lease wait that has already passed (E3).
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
}

impl<T> WithFormats<T> {
    /// Adds `formats` to `value`, which must serialize as an object.
    pub fn new(value: T, formats: Formats) -> WithFormats<T> {
        WithFormats { value, formats, annotations: Annotations::default(), last_write: None, waited_ms: None }
    }

    /// Another object with the same extensions.
    pub fn with<U>(&self, value: U) -> WithFormats<U> {
        let (formats, annotations) = (self.formats.clone(), self.annotations.clone());
        WithFormats { value, formats, annotations, last_write: self.last_write, waited_ms: self.waited_ms }
    }
}

impl<T> From<T> for WithFormats<T> {
    fn from(value: T) -> WithFormats<T> {
        WithFormats::new(value, Formats::default())
    }
}

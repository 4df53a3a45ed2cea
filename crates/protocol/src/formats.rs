//! The log formats. A node writes the newest, and reads all.
//!
//! Nodes report the newest that each reads in the JSON field `formats`:
//!
//! | JSON object | Nodes in `formats` |
//! | --- | --- |
//! | `hello` | the RO |
//! | `welcome`, the `members` command, the `members` file | the members on the accompanying list |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The log format of appends, truncates and epochs.
pub const FIRST: u32 = 1;
/// The log format that adds commit records and tombstones.
pub const COMMITS: u32 = 2;
/// The log format in which entries keep their [`EntryMeta`](crate::EntryMeta).
pub const ENTRY_META: u32 = 3;
/// The log format in which each new epoch has a random [id](crate::EpochStart::id), and a record can have a
/// [receipt](crate::receipt).
pub const EPOCH_IDS: u32 = 4;
/// The log format that this program writes.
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

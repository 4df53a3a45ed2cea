//! How the [replication handshake](crate::replication) differs for an embedded replica.
//!
//! - It has no listener, so the `address` of its `hello` is [`ADDRESS`].
//! - The `formats` of the `welcome` list the replica's id, which replicas of release db3af3b2 require.
//! - In place of `checkpoint`, it sends a [`Selection`]. The RW responds with a [`LastRecord`](crate::LastRecord), and
//!   then with a copy of those shards, as `headwater_shard_log::copy` specifies. The log continues after that record.
//! - `shm_socket` names an abstract UNIX socket for this one handshake. To use shared memory, the replica connects to
//!   it, requests the link on the authenticated TCP connection, and sends the token's 16 bytes on the UNIX socket.

use std::num::NonZero;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Epoch;
use crate::formats::Formats;
use crate::replication::{Hello, ToRw};

/// The address of every embedded replica. No node can have it.
pub const ADDRESS: &str = "(embedded)";
/// The maximum length of an embedded replica's name.
pub const NAME_BYTES_MAX: usize = 128;
/// The maximum total length of a selection's prefixes.
pub const PREFIX_BYTES_MAX: usize = 16 << 10;
/// The maximum size of an embedded replica's handshake message. JSON takes up to 9 bytes for each byte of prefixes.
pub const MESSAGE_BYTES_MAX: u64 = 10 * PREFIX_BYTES_MAX as u64;

impl Hello {
    /// The identity of an embedded replica.
    pub fn embedded(node: Uuid, name: String, cluster: String, cluster_id: Option<Uuid>) -> Hello {
        Hello {
            node,
            name,
            address: ADDRESS.into(),
            cluster,
            cluster_id,
            keeps_log: false,
            pledged: Epoch::NONE,
            formats: Formats::own(node),
        }
    }

    /// Whether the sender is an embedded replica.
    pub fn is_embedded(&self) -> bool {
        self.address == ADDRESS
    }
}

/// An embedded replica's message after the `welcome`.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum Request {
    /// `attach` or `probe`.
    Link(ToRw),
    /// Requests a copy of the state.
    Copy(Selection),
}

/// The part of the state that an embedded replica keeps.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Selection {
    /// Invariant: they are sorted, and none starts with another.
    #[serde(deserialize_with = "disjoint_prefixes")]
    prefixes: Vec<String>,
    /// How many of each shard's newest entries it keeps; `None` for all.
    pub newest: Option<NonZero<u64>>,
    /// Whether the copy should have each shard's lowest seqno and size.
    pub with_bounds: bool,
}

impl Selection {
    /// Selects the shards with any of `prefixes`.
    pub fn new(prefixes: Vec<String>, newest: Option<NonZero<u64>>) -> Selection {
        Selection { prefixes: disjoint(prefixes), newest, with_bounds: newest.is_some() }
    }

    /// The prefixes. No shard has two of them.
    pub fn prefixes(&self) -> &[String] {
        &self.prefixes
    }

    /// Whether it includes the shard `name`, and so all shards with that prefix.
    #[inline]
    pub fn includes(&self, name: &str) -> bool {
        if self.prefixes.first().is_some_and(String::is_empty) {
            return true;
        }
        let before = self.prefixes.partition_point(|prefix| prefix.as_str() <= name);
        self.prefixes[..before].last().is_some_and(|prefix| name.starts_with(prefix))
    }
}

fn disjoint(mut prefixes: Vec<String>) -> Vec<String> {
    prefixes.sort();
    prefixes.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
    prefixes
}

fn disjoint_prefixes<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    Vec::deserialize(input).map(disjoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_and_unsorted_prefixes_select_their_union() {
        let selection: Selection =
            serde_json::from_str(r#"{"prefixes":["c/","a/x","a/","c/"],"with_bounds":false}"#).unwrap();
        assert_eq!(selection.prefixes(), ["a/", "c/"]);
        let names = ["", "a", "a/", "a/y", "b", "c/1", "d"];
        assert_eq!(
            names.map(|name| selection.includes(name)),
            [false, false, true, true, false, true, false]
        );
    }
}

//! How a node copies history files, or *layers*, from another node in either role.
//!
//! ```text
//! receiver                           sender
//! hello, with ADDRESS        ->
//!                            <-      layers | refused
//! { "after": LSN }           ->                                   (repeated)
//!                            <-      layer, and the file | lost | refused
//! ```
//!
//! The encoding is that of the [handshake](super), and the receiver needs the permissions of an RO. Either side may
//! close the connection between two files.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Hello;
use crate::{History, Lsn};

/// The `address` in a receiver's `hello`. No node can have it.
pub const ADDRESS: &str = "(layers)";

impl Hello {
    /// Starts a transfer of layers. It names no cluster, so a release without layers refuses it.
    pub fn for_layers() -> Hello {
        Hello { address: ADDRESS.into(), ..Hello::embedded(Uuid::nil(), String::new(), String::new(), None) }
    }

    /// Whether it starts a transfer of layers.
    pub fn is_for_layers(&self) -> bool {
        self.address == ADDRESS
    }
}

/// Identifies the log that the LSNs of a layer or a feed refer to.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Lineage {
    /// The cluster id.
    pub cluster_id: Uuid,
    /// The log's epochs.
    pub history: History,
}

impl Lineage {
    /// The log of that cluster with these epochs.
    pub fn new(cluster_id: Uuid, history: History) -> Lineage {
        Lineage { cluster_id, history }
    }

    /// Makes it the log of that cluster with these epochs. It copies them only if the newest has changed.
    pub fn update(&mut self, cluster_id: Uuid, history: &History) {
        if (self.cluster_id, self.history.current()) != (cluster_id, history.current()) {
            *self = Lineage::new(cluster_id, history.clone());
        }
    }

    /// Whether the two logs are the same up to `horizon`, so that a layer of one is valid for the other (H3).
    pub fn shares(&self, other: &Lineage, horizon: Lsn) -> bool {
        let [ours, theirs] =
            [self, other].map(|log| log.history.0.iter().filter(move |epoch| epoch.start < horizon));
        self.cluster_id == other.cluster_id
            && ours.eq(theirs)
            && self.history.has(horizon)
            && other.history.has(horizon)
    }
}

/// Requests one layer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The layer must contain the LSN after this one.
    pub after: Lsn,
}

impl Request {
    /// Requests the layer that contains the LSN after this one.
    pub fn after(after: Lsn) -> Request {
        Request { after }
    }
}

/// A message from the sender.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "kebab-case")]
pub enum Response {
    /// Accepts the `hello`.
    Layers {
        /// The sender's log. It contains the horizon of every layer on this connection.
        lineage: Lineage,
        /// The end of the sender's last layer.
        end: Lsn,
    },
    /// The file follows verbatim.
    Layer {
        /// Its name, which includes its checksum.
        name: String,
        /// Its size.
        bytes: u64,
    },
    /// Ends the connection. [`ToRo::Refused`](super::ToRo::Refused) also decodes as this.
    Refused {
        /// The reason.
        message: String,
    },
    /// Neither the sender nor its archive has that layer.
    Lost {
        /// The end of the layer's range.
        to: Lsn,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Epoch, EpochStart};

    /// Each epoch is its number, the previous end and its start.
    fn log(epochs: &[(u64, u64, u64)]) -> Lineage {
        let epochs = [(1, 0, 0)].iter().chain(epochs).map(|&(epoch, previous_end, start)| EpochStart {
            epoch: Epoch::new(epoch),
            start: Lsn::new(start),
            previous_end: Lsn::new(previous_end),
            previous_chain: 0,
            lease_ms: 0,
            node: Uuid::nil(),
            id: None,
        });
        Lineage::new(Uuid::nil(), History(epochs.collect()))
    }

    #[test]
    fn h3_logs_share_layers_only_up_to_their_fork() {
        let ours = log(&[(2, 800, 4096)]);
        for (theirs, expected) in [
            (ours.clone(), [true, true, false, true]),
            (log(&[]), [true, true, false, false]),
            (log(&[(3, 400, 4096)]), [true, false, false, false]),
            (Lineage::new(Uuid::max(), ours.history.clone()), [false; 4]),
        ] {
            for (a, b) in [(&ours, &theirs), (&theirs, &ours)] {
                assert_eq!(
                    [400, 800, 808, 5000].map(|lsn| a.shares(b, Lsn::new(lsn))),
                    expected,
                    "{theirs:?}"
                );
            }
        }
    }
}

//! Owns a node's storage for as long as a role lasts. A role describes its log as a [`Role`], and [`Storage::start`] runs
//! everything that writes checkpoints and history files, or *layers*.
//!
//! `headwater-wal` has the work that needs only the disk. This crate adds what needs the network: copying layers between
//! nodes and from the archive (H7 and H8 in `docs/internals/rules.md`), with the messages of
//! [`headwater_protocol::replication::layers`].
//!
//! | Thread | Job | Sleeps on |
//! | --- | --- | --- |
//! | `checkpoint` | Writes checkpoints, and deletes the log before them. | A timer |
//! | `history-write`, `history-compact` | Write and compact [layers](headwater_wal::layers). | A parker; a timer |
//! | `history-send`, per receiver | Sends layers ([`Sender`]). | The socket |
//! | `history-repair` | Replaces corrupt and missing layers ([`Upkeep`]). | A timer |
//! | `scrub` | Verifies the log, checkpoints and layers ([`Scrubber`](headwater_wal::Scrubber)). | A timer |
//! | `history-offload`, with shared storage | Replaces layers with stubs of the archive's. | A timer |
//! | `history-archive`, with shared storage | Sends the requests for offloaded layers. | Its sockets |

mod connection;
mod fetch;
mod repair;
mod send;
mod offload;
mod upkeep;
mod storage;

use headwater_protocol::Lsn;
use headwater_protocol::replication::layers::Lineage;
use headwater_wal::LogIdentity;

pub use fetch::{Access, FetchError, Fetcher, Source};
pub use send::Sender;
pub use storage::{Role, Running, Storage};
pub use upkeep::Upkeep;

/// This node's log, up to some LSN.
#[derive(Clone, Debug)]
pub struct LogPrefix {
    identity: LogIdentity,
    lineage: Lineage,
    end: Lsn,
}

impl LogPrefix {
    /// Read `end` before `identity`, so that the epochs include that of `end`.
    pub fn new(end: Lsn, identity: LogIdentity) -> LogPrefix {
        LogPrefix { lineage: Lineage::new(identity.cluster_id, identity.history.clone()), identity, end }
    }

    /// Whether it contains `horizon` of the log `of`.
    fn contains(&self, of: &Lineage, horizon: Lsn) -> bool {
        horizon <= self.end && self.lineage.shares(of, horizon)
    }
}

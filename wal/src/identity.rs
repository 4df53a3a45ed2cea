//! What tells one log from another.

use headwater_protocol::{History, LastRecord};
use uuid::Uuid;

use crate::checkpoint::Metadata;

/// A log's identity, the same on every node that has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogIdentity {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster id, generated at bootstrap.
    pub cluster_id: Uuid,
    /// The log bytes per segment, fixed for the life of the log.
    pub segment_bytes: u64,
    /// The ring buffer size of the newest epoch's RW, which bounds how far it can have appended past its
    /// flushed LSN (E2).
    pub ring_bytes: u64,
    /// Its epochs.
    pub history: History,
}

impl LogIdentity {
    /// The metadata for a checkpoint of the state at `from`. Omits later epochs, which are not known to
    /// belong to that state's log.
    pub fn metadata(self, from: LastRecord) -> Metadata {
        let LogIdentity { cluster, cluster_id, segment_bytes, mut history, .. } = self;
        history.0.retain(|epoch| epoch.epoch <= from.epoch);
        Metadata { cluster, cluster_id, segment_bytes, history, from }
    }

    /// The identity of a newly bootstrapped cluster's log.
    pub fn bootstrap(cluster: &str, segment_bytes: u64) -> LogIdentity {
        LogIdentity {
            cluster: cluster.to_owned(),
            cluster_id: Uuid::new_v4(),
            segment_bytes,
            ring_bytes: 0,
            history: History::default(),
        }
    }
}

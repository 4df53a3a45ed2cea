//! Local storage helpers shared by log streaming and checkpoint rebuilds.

use std::time::Duration;

use headwater_protocol::replication::Welcome;
use headwater_wal::{FileError, LogIdentity};
use tracing::warn;

use crate::state::State;

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_ro_node::follow";

/// Delay before the follower retries a write that failed for lack of resources.
const DISK_FULL_RETRY: Duration = Duration::from_secs(1);

/// The identity of the log that the RW offers in its handshake.
pub(crate) fn identity_of(welcome: &Welcome) -> LogIdentity {
    LogIdentity {
        cluster: welcome.cluster.clone(),
        cluster_id: welcome.cluster_id,
        segment_bytes: welcome.segment_bytes,
        ring_bytes: welcome.ring_bytes,
        history: welcome.history.clone(),
    }
}

/// Reports a lack of disk space or file descriptors and pauses the follower. Reads continue.
pub(crate) fn wait_for_room(state: &State, error: &FileError) {
    warn!(target: LOG_TARGET, %error, "no room for what this node must keep to follow the RW; trying on");
    state.about.lock().why = error.to_string();
    std::thread::park_timeout(DISK_FULL_RETRY);
}

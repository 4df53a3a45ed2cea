//! Local storage helpers shared by log streaming and checkpoint rebuilds.

use std::error::Error;
use std::io::{self, ErrorKind};

use headwater_protocol::replication::Welcome;
use headwater_protocol::replication::layers::Lineage;
use headwater_wal::{FileError, LogIdentity};
use tracing::warn;

use crate::state::State;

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

/// Stages the history files from before a fork or a corruption, so that a rebuild from `rw` need not fetch them.
pub(crate) fn reuse_quarantined(state: &State, rw: &Welcome, is_cancelled: &dyn Fn() -> bool) {
    let (Some(dir), Some(store)) = (&state.dir, state.storage.layers()) else { return };
    let lineage = Lineage::new(rw.cluster_id, rw.history.clone());
    if let Err(error) = dir.reuse_quarantined(&lineage, store.end(), is_cancelled) {
        warn!(%error, "cannot reuse the quarantined history files; fetching them");
    }
}

/// Reports a lack of disk space or file descriptors. Reads continue.
pub(crate) fn report_full_disk(state: &State, error: &FileError) {
    warn!(%error, "disk full; cannot attach to the RW");
    set_full(state, true);
    state.link_info.lock().why = error.to_string();
}

/// Reports why a checkpoint could not be fetched, and whether a full disk caused it.
pub(crate) fn report_failed_fetch(state: &State, error: &(dyn Error + 'static)) {
    warn!(%error, "cannot fetch a checkpoint; retrying");
    let causes = std::iter::successors(Some(error), |&error| error.source());
    let mut kinds = causes.filter_map(|cause| cause.downcast_ref().map(io::Error::kind));
    set_full(state, kinds.any(|kind| matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)));
    state.link_info.lock().why = error.to_string();
}

fn set_full(state: &State, is_full: bool) {
    if let Some(dir) = &state.dir {
        dir.health().set_full(is_full);
    }
}

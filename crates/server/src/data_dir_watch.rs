//! Stops a node whose data directory is gone: it would acknowledge writes that no restart can find.

use std::sync::Arc;
use std::time::Duration;

use headwater_node::{EXIT_DISK_FAILED, Host};
use headwater_wal::{DataDir, DirWatch};
use tracing::error;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Checks `dir` until the host stops, and exits the process if a file in use is lost. Call it before the log is opened.
pub(crate) fn spawn(host: &Host, dir: &Arc<DataDir>) {
    let (watch, stop) = (DirWatch::new(dir), host.stop.clone());
    host.control().spawn(async move {
        while tokio::time::timeout(POLL_INTERVAL, stop.stopped()).await.is_err() {
            let watch = watch.clone();
            // A stalled disk must not block the control thread.
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || watch.check()).await {
                error!(%error, "data directory lost; exiting. Restore it, or rejoin the cluster with an empty one");
                std::process::exit(EXIT_DISK_FAILED);
            }
        }
    });
}

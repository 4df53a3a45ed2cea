//! What the retention task shows in the node's status.

use std::time::Instant;

use headwater_protocol::status::RetentionStatus;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::clock::Doubt;

pub(crate) struct Progress {
    pub(super) status: Mutex<RetentionStatus>,
    /// When the current pass began.
    pub(super) began: Mutex<Option<Instant>>,
}

impl Progress {
    pub(crate) fn new(is_paused: bool) -> Progress {
        let status = RetentionStatus { paused: is_paused, ..RetentionStatus::default() };
        Progress { status: Mutex::new(status), began: Mutex::default() }
    }

    pub(crate) fn status(&self) -> RetentionStatus {
        let mut status = self.status.lock().clone();
        status.running_ms = self.began.lock().map_or(0, |began| began.elapsed().as_millis() as u64);
        status
    }

    /// Logs when a doubt about the clock starts and ends.
    pub(super) fn set_doubt(&self, doubt: Option<Doubt>) {
        let mut status = self.status.lock();
        let doubt = doubt.filter(|_| !status.paused);
        match (&status.clock_doubt, doubt) {
            (None, Some(why)) => warn!(%why, "the clock is in doubt; age limits count only running time"),
            (Some(_), None) => info!("the clock is no longer in doubt"),
            _ => {}
        }
        status.clock_lag_ms = if let Some(Doubt::Ahead(ms)) = doubt { ms } else { 0 };
        status.clock_doubt = doubt.as_ref().map(Doubt::to_string);
    }

    /// Logs the first of consecutive errors, and their end.
    pub(super) fn set_error(&self, error: Option<String>) {
        let previous = std::mem::replace(&mut self.status.lock().error, error.clone());
        match (previous, error) {
            (None, Some(error)) => warn!(error, "cannot enforce retention; retrying"),
            (Some(_), None) => info!("retention resumed"),
            _ => {}
        }
    }
}

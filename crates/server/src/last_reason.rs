//! Keeps retry loops from repeating a log line.

use std::fmt::Display;

/// Lets a retry loop log each reason once.
#[derive(Default)]
pub(crate) struct LastReason(String);

impl LastReason {
    pub(crate) fn changes_to(&mut self, reason: &impl Display) -> bool {
        std::mem::replace(&mut self.0, reason.to_string()) != self.0
    }
}

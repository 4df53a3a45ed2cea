//! The time after which a link serves none of the peer's reads.

use std::time::Instant;

/// See [`Link::allow_reads_until`](crate::Link::allow_reads_until). It only moves forward, and the default has no limit.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ReadDeadline(Option<Instant>);

impl ReadDeadline {
    pub(crate) fn extend(&mut self, until: Instant) {
        self.0 = self.0.max(Some(until));
    }

    pub(crate) fn has_passed(self, now: Instant) -> bool {
        self.0.is_some_and(|until| until <= now)
    }

    /// The deadline, if it is still to come.
    #[cfg(feature = "verbs")]
    pub(crate) fn after(self, now: Instant) -> Option<Instant> {
        self.0.filter(|until| now < *until)
    }
}

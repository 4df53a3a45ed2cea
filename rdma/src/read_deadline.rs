//! The time after which a link serves none of the peer's reads.

use headwater_timestamp::lease_clock_us;

/// See [`Link::allow_reads_until`](crate::Link::allow_reads_until). It only moves forward, and the default has no limit.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ReadDeadline(Option<u64>);

impl ReadDeadline {
    /// Returns whether the deadline has moved.
    pub(crate) fn extend(&mut self, until_us: u64) -> bool {
        let is_later = Some(until_us) > self.0;
        self.0 = self.0.max(Some(until_us));
        is_later
    }

    pub(crate) fn has_passed(self) -> bool {
        self.0.is_some_and(|until_us| until_us <= lease_clock_us())
    }
}

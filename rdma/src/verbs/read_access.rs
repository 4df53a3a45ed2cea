//! Takes the peer's read access away at the link's deadline, and returns it when that is extended.

use std::time::{Duration, Instant};

use super::Shared;
use crate::error::{CloseReason, LinkError};
use crate::read_deadline::ReadDeadline;

/// Whether the peer may read. Lock the queue before it.
#[derive(Debug)]
pub(super) struct ReadAccess {
    deadline: ReadDeadline,
    /// Whether the queue pairs refuse READs.
    is_revoked: bool,
    /// How often the link's thread looks for a new deadline, while none is ahead. `None` if the link gets no deadline.
    check_interval: Option<Duration>,
}

impl ReadAccess {
    pub(super) fn new(check_interval: Option<Duration>) -> ReadAccess {
        ReadAccess { deadline: ReadDeadline::default(), is_revoked: false, check_interval }
    }
}

impl Shared {
    pub(super) fn allow_reads_until(&self, until: Instant) {
        self.read_access.lock().deadline.extend(until);
        // An error has closed the link, which ends all access.
        let _ = self.enforce_read_deadline();
    }

    /// Makes the queue pairs' access flags agree with the deadline. Returns when to call this again.
    pub(super) fn enforce_read_deadline(&self) -> Result<Option<Instant>, LinkError> {
        let now = Instant::now();
        let access = self.read_access.lock();
        let is_outdated = access.is_revoked != access.deadline.has_passed(now);
        let next_check = access.deadline.after(now).or(access.check_interval.map(|interval| now + interval));
        drop(access);
        if is_outdated {
            self.with_queue(|queue| {
                // Decided again, because another thread may have extended the deadline meanwhile.
                let mut access = self.read_access.lock();
                access.is_revoked = access.deadline.has_passed(Instant::now());
                queue.allow_reads(!access.is_revoked).map_err(CloseReason::io)?;
                self.direct.allow_reads(!access.is_revoked);
                Ok(())
            })?;
        }
        Ok(next_check)
    }
}

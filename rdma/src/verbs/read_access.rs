//! Takes the peer's read access away at the link's deadline, and returns it when that is extended.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};

use super::Shared;
use crate::error::{CloseReason, LinkError};
use crate::read_deadline::ReadDeadline;

/// Whether the peer may read. Its descriptor becomes readable at the deadline.
#[derive(Debug)]
pub(super) struct ReadAccess {
    /// Lock the queue before it.
    state: Mutex<State>,
    /// On the lease clock. The timeout of a `poll` would not count a suspend.
    timer: OwnedFd,
}

#[derive(Default, Debug)]
struct State {
    deadline: ReadDeadline,
    /// Whether the queue pairs refuse READs.
    is_revoked: bool,
}

impl ReadAccess {
    pub(super) fn new() -> io::Result<ReadAccess> {
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
        Ok(ReadAccess { state: Mutex::default(), timer })
    }

    fn extend(&self, until_us: u64) -> io::Result<()> {
        // Invariant: the timer is set to the deadline. The lock keeps two calls from setting it out of order.
        let mut state = self.state.lock();
        if state.deadline.extend(until_us) {
            let it_value = Timespec::try_from(Duration::from_micros(until_us)).map_err(io::Error::other)?;
            let once = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &once)?;
        }
        Ok(())
    }

    /// Makes the descriptor unreadable until the next deadline. Enforce the deadline after this call.
    pub(super) fn take_expiry(&self) -> io::Result<()> {
        match rustix::io::read(&self.timer, &mut [0; size_of::<u64>()]) {
            // An extension takes the expiry too.
            Ok(_) | Err(Errno::AGAIN) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl AsFd for ReadAccess {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.timer.as_fd()
    }
}

impl Shared {
    pub(super) fn allow_reads_until(&self, until_us: u64) {
        if let Err(error) = self.read_access.extend(until_us) {
            self.close(CloseReason::io(error));
        }
        // An error has closed the link, which ends all access.
        let _ = self.enforce_read_deadline();
    }

    /// Makes the queue pairs' access flags agree with the deadline.
    pub(super) fn enforce_read_deadline(&self) -> Result<(), LinkError> {
        let state = self.read_access.state.lock();
        if state.is_revoked == state.deadline.has_passed() {
            return Ok(());
        }
        drop(state);
        self.with_queue(|queue| {
            // Decided again, because another thread may have extended the deadline meanwhile.
            let mut state = self.read_access.state.lock();
            state.is_revoked = state.deadline.has_passed();
            queue.allow_reads(!state.is_revoked).map_err(CloseReason::io)?;
            self.direct.allow_reads(!state.is_revoked);
            Ok(())
        })
    }
}

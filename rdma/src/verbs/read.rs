use std::sync::Weak;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::Shared;
use crate::error::LinkError;
use crate::poll_result;

/// Bounds on how long a read busy-polls. The measured latency includes wake-ups, so without a minimum it could stay too
/// high for polling ever to resume.
pub(super) const SPIN_MAX: Duration = Duration::from_micros(100);
const SPIN_MIN: Duration = Duration::from_micros(5);

/// The future of a verbs read.
///
/// A NIC responds in a few microseconds, faster than a thread wakes. The first poll therefore spins for twice the
/// average read latency, or only for [`SPIN_MIN`] if that latency exceeds [`SPIN_MAX`]. After that, the link's thread
/// delivers the result. With busy polling, it spins for at least that time.
pub(crate) struct ReadInFlight {
    shared: Weak<Shared>,
    receiver: oneshot::Receiver<Result<u64, LinkError>>,
    has_spun: bool,
}

impl ReadInFlight {
    pub(super) fn new(
        shared: Weak<Shared>,
        receiver: oneshot::Receiver<Result<u64, LinkError>>,
    ) -> ReadInFlight {
        ReadInFlight { shared, receiver, has_spun: false }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<u64, LinkError>> {
        if !self.has_spun {
            self.has_spun = true;
            if let Some(shared) = self.shared.upgrade() {
                self.spin(&shared);
            }
        }
        let result = poll_result(&mut self.receiver, cx);
        if result.is_ready() {
            return result;
        }
        // The waker is now registered. Arm the completion queue, then poll it for a completion that preceded the
        // arming. Events stay enabled while any read is in flight.
        if let Some(shared) = self.shared.upgrade() {
            let _ = shared.with_queue(|queue| {
                queue.enable_send_events()?;
                queue.progress()
            });
        }
        poll_result(&mut self.receiver, cx)
    }

    fn spin(&mut self, shared: &Shared) {
        let start = Instant::now();
        let mut limit = SPIN_MIN;
        loop {
            let polled = shared.with_queue(|queue| {
                queue.progress()?;
                Ok(queue.round_trip)
            });
            let Ok(round_trip) = polled else { return };
            if round_trip <= SPIN_MAX {
                limit = (round_trip * 2).clamp(SPIN_MIN, SPIN_MAX);
            }
            if !self.receiver.is_empty()
                || self.receiver.is_terminated()
                || start.elapsed() >= limit.max(shared.busy_poll())
            {
                return;
            }
            std::hint::spin_loop();
        }
    }
}

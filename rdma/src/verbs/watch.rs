//! Receives the peer's doorbells: on the link's thread, which also detects the link's end, or on a polling one.

use std::io::{ErrorKind, Read as _};
use std::sync::atomic::Ordering;

use super::Shared;
use super::cm::Event;
use super::establish::{readable, wait};
use super::queue::Queue;
use crate::error::{CloseReason, Violation};

impl Shared {
    /// The link's thread: processes completions until the link ends. Returns the reason.
    pub(super) fn watch(&self) -> CloseReason {
        loop {
            self.take_doorbells();
            if self.with_queue(Queue::arm_sends).and_then(|()| self.enforce_read_deadline()).is_err() {
                // The link is already closed, so this reason is ignored.
                return CloseReason::Here;
            }
            if let Err(why) = self.wait_for_event() {
                return why;
            }
        }
    }

    /// Rings the local doorbells that the peer has rung. An error closes the link, which rings them all.
    ///
    /// Invariant: unless `is_polled`, the receive queue is armed or its event is pending. Each event, and each
    /// clearing of `is_polled`, is followed by this call.
    pub(super) fn take_doorbells(&self) {
        let exports = self.closing.exports();
        let rung =
            self.with_queue(|queue| queue.take_doorbells(exports, !self.is_polled.load(Ordering::Relaxed)));
        let rung = rung.unwrap_or(0);
        for (_, export) in exports.iter().enumerate().filter(|(i, _)| rung & 1 << i != 0) {
            export.region.ring();
        }
    }

    fn wait_for_event(&self) -> Result<(), CloseReason> {
        let mut fds = [
            readable(&*self.channel),
            readable(&*self.id),
            readable(self.stream.socket()),
            readable(&self.read_access),
        ];
        wait(&mut fds, None).map_err(CloseReason::io)?;
        let [has_completion, has_event, has_data, has_expired] = fds.map(|fd| !fd.revents().is_empty());
        if has_expired {
            self.read_access.take_expiry().map_err(CloseReason::io)?;
        }
        // A removed device can fail the channel, and the id's event says why.
        if has_event {
            // The lock keeps `Queue::close` from destroying the queue pair while librdmacm may use it.
            let queue = self.queue.lock();
            let event = self.id.event();
            drop(queue);
            match event.map_err(CloseReason::io)? {
                Some(Event::Disconnected) => return Err(self.peer_gone()),
                Some(Event::DeviceRemoved) => return Err(CloseReason::DeviceRemoved),
                _ => {}
            }
        }
        if has_data {
            match (&self.stream).read(&mut [0]) {
                Ok(0) => return Err(self.peer_gone()),
                Ok(_) => return Err(Violation::Unasked.into()),
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(e) => return Err(CloseReason::of_io(e, self.peer_gone())),
            }
        }
        if has_completion { self.channel.take_event().map_err(CloseReason::io) } else { Ok(()) }
    }

    /// Handles a disconnection. If a failed request caused it, polling that request's completion closes the link
    /// first, with a more precise reason than the returned `PeerGone`.
    fn peer_gone(&self) -> CloseReason {
        let _ = self.with_queue(Queue::progress);
        CloseReason::PeerGone
    }
}

//! Writes requests to the socket: directly if a request is alone, and otherwise in batches from the connection's task.

use std::io;

use bytes::{Buf, BytesMut};
use headwater_protocol::limits::FRAME_BYTES_MAX;

use super::Shared;

/// The limit on unsent bytes. Only abandoned requests can take them past the limit on bytes in flight.
const OUTBOX_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;

/// A larger frame is not held back for a batch, because copying it would cost more than the system call.
const BATCHED_BYTES_MAX: usize = 16 << 10;

/// - While `busy`, one caller or the task is writing, and only it writes: frames never mix.
/// - `bytes` follow what that writer has taken. They are empty unless `busy`.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) bytes: BytesMut,
    pub(super) busy: bool,
}

impl Outbox {
    /// Returns the writer's unsent bytes, ahead of those queued in the meantime.
    pub(super) fn put_back(&mut self, mut rest: BytesMut) {
        if !rest.is_empty() {
            rest.unsplit(std::mem::take(&mut self.bytes));
            self.bytes = rest;
        }
    }
}

impl Shared {
    /// Writes the frame or queues it. After an error, nothing of this frame was sent.
    ///
    /// A lone frame goes out here, in one system call and without waking another task. The frames of a burst are left
    /// to the task, which writes them together.
    pub(super) fn send(&self, mut frame: BytesMut, in_burst: bool) -> Result<(), String> {
        {
            let mut outbox = self.outbox.lock();
            if outbox.bytes.len() + frame.len() > OUTBOX_BYTES_MAX {
                return Err("the send buffer is full: the node is not reading requests".into());
            }
            if outbox.busy {
                outbox.bytes.unsplit(frame);
                return Ok(());
            }
            debug_assert!(outbox.bytes.is_empty());
            outbox.busy = true;
        }
        if !in_burst || frame.len() > BATCHED_BYTES_MAX {
            match self.socket.write_now(&frame) {
                Ok(written) => frame.advance(written),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) => {
                    self.lose(e.to_string());
                    return Err(e.to_string());
                }
            }
        }
        let mut outbox = self.outbox.lock();
        outbox.put_back(frame);
        if outbox.bytes.is_empty() {
            outbox.busy = false;
        } else {
            self.queued.notify_one();
        }
        Ok(())
    }

    /// Writes the queued frames in batches, until the connection fails.
    pub(super) async fn write_queued(&self) -> io::Error {
        loop {
            self.queued.notified().await;
            // A multi-threaded runtime runs this task right after the first caller of a burst. Yield only once: a
            // call that is never polled again must not hold back the others.
            if self.calls.lock().any_resuming() {
                tokio::task::yield_now().await;
            }
            loop {
                let batch = {
                    let mut outbox = self.outbox.lock();
                    debug_assert!(outbox.busy);
                    if outbox.bytes.is_empty() {
                        outbox.busy = false;
                        break;
                    }
                    std::mem::take(&mut outbox.bytes)
                };
                if let Err(error) = self.socket.write_all(&batch).await {
                    return error;
                }
            }
        }
    }
}

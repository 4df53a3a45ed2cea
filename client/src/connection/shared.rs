//! The state that callers share with a connection's task, which dispatches responses and writes queued requests.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use headwater_protocol::Malformed;
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::response::Response;
use headwater_security::Identity;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};
use tracing::debug;

use crate::socket::{Frames, Writer};

/// The limit on unsent bytes. Only abandoned requests can take them past the limit on bytes in flight.
const OUTBOX_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;

/// A larger frame is not held back for a batch, because copying it would cost more than the system call.
const BATCHED_BYTES_MAX: usize = 16 << 10;

pub(super) struct Shared {
    pub(super) address: String,
    pub(super) identity: Identity,
    pub(super) socket: Writer,
    pub(super) calls: Mutex<Calls>,
    pub(super) outbox: Mutex<Outbox>,
    /// Notified when a caller hands the outbox over to the connection's task.
    pub(super) queued: Notify,
    /// Bounds what is in flight, in units of `PERMIT_BYTES`.
    pub(super) in_flight: Semaphore,
}

/// - Once `lost` is set, it stays set and `waiting` stays empty.
/// - An id is in `waiting` exactly while its call awaits a response.
#[derive(Default)]
pub(super) struct Calls {
    last_id: u64,
    /// The number of [`Call`]s that exist.
    open: usize,
    pub(super) waiting: HashMap<u64, oneshot::Sender<Result<Response, Malformed>>>,
    pub(super) lost: Option<String>,
}

impl Calls {
    /// Whether a call has received its response, but has not returned it yet. Its caller is likely to send again soon.
    fn any_resuming(&self) -> bool {
        self.open > self.waiting.len()
    }
}

/// A request in flight. Dropping it deregisters its id, so a late response is discarded.
pub(super) struct Call<'a> {
    shared: &'a Shared,
    pub(super) id: u64,
    /// Other callers are likely to send right after this one.
    pub(super) in_burst: bool,
    pub(super) response: oneshot::Receiver<Result<Response, Malformed>>,
}

impl Call<'_> {
    /// Assigns a request id. Fails with the cause if the connection is lost.
    pub(super) fn register(shared: &Shared) -> Result<Call<'_>, String> {
        let mut calls = shared.calls.lock();
        if let Some(why) = &calls.lost {
            return Err(why.clone());
        }
        let in_burst = calls.any_resuming();
        calls.open += 1;
        calls.last_id += 1;
        let id = calls.last_id;
        let (sender, response) = oneshot::channel();
        calls.waiting.insert(id, sender);
        Ok(Call { shared, id, in_burst, response })
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut calls = self.shared.calls.lock();
        calls.open -= 1;
        calls.waiting.remove(&self.id);
    }
}

/// - While `busy`, one caller or the task is writing, and only it writes: frames never mix.
/// - `bytes` follow what that writer has taken. They are empty unless `busy`.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) bytes: BytesMut,
    pub(super) busy: bool,
}

impl Outbox {
    /// Requeues the bytes that the writer could not send, ahead of those queued in the meantime.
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
                    self.mark_lost(e.to_string());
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
    async fn write_queued(&self) -> io::Error {
        loop {
            self.queued.notified().await;
            // Let the other callers of a burst queue their frames first: a multi-threaded runtime runs this task right
            // after the first one. Yield only once, because a call may never be polled again.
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

    /// Dispatches responses to their calls until the connection fails. Returns the cause.
    async fn read_responses(&self, frames: &mut Frames) -> String {
        loop {
            let frame = match frames.next().await {
                Ok(frame) => frame,
                Err(why) => return why,
            };
            let response = Response::decode(frame.kind, frame.body);
            let broken =
                response.as_ref().err().filter(|malformed| !malformed.is_argument()).map(ToString::to_string);
            // The call may have timed out or been cancelled.
            if let Some(call) = self.calls.lock().waiting.remove(&frame.id) {
                let _ = call.send(response);
            }
            if let Some(why) = broken {
                return why;
            }
        }
    }

    /// Rejects new calls, and fails the waiting ones by dropping their senders.
    fn mark_lost(&self, why: String) {
        let mut calls = self.calls.lock();
        if calls.lost.is_none() {
            debug!(address = self.address, why, "connection lost");
            calls.lost = Some(why);
        }
        calls.waiting.clear();
    }
}

pub(super) async fn drive(guard: LostOnDrop, mut frames: Frames) {
    let shared = &guard.0;
    let why = tokio::select! {
        why = shared.read_responses(&mut frames) => why,
        error = shared.write_queued() => error.to_string(),
    };
    shared.mark_lost(why);
}

/// Marks the connection as lost if its task is dropped with its runtime, so that calls from other runtimes fail.
pub(super) struct LostOnDrop(pub(super) Arc<Shared>);

impl Drop for LostOnDrop {
    fn drop(&mut self) {
        self.0.mark_lost("its tokio runtime has shut down".into());
    }
}

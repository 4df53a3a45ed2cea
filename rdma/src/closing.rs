//! Closing a link, the same for every transport.

use std::sync::OnceLock;
use std::thread::JoinHandle;

use crate::Transport;
use crate::error::{CloseReason, LinkError};
use crate::export::Export;

/// Whether and why a link is closed, and the regions whose owners to wake when it closes.
///
/// - Only the first reason is kept.
/// - The doorbells ring after `closed` has become true, so an owner that they wake sees the link closed.
pub(crate) struct Closing {
    why: OnceLock<CloseReason>,
    transport: Transport,
    exports: Vec<Export>,
}

impl Closing {
    pub(crate) fn new(transport: Transport, exports: Vec<Export>) -> Closing {
        Closing { why: OnceLock::new(), transport, exports }
    }

    /// The local regions that the peer can access over this link.
    pub(crate) fn exports(&self) -> &[Export] {
        &self.exports
    }

    pub(crate) fn closed(&self) -> bool {
        self.why.get().is_some()
    }

    /// Fails if the link is closed.
    pub(crate) fn check(&self) -> Result<(), LinkError> {
        match self.why.get() {
            None => Ok(()),
            Some(why) => Err(LinkError::Closed { why: why.clone() }),
        }
    }

    /// Closes the link if it is still open. The returned error has the first reason, which may not be `why`.
    pub(crate) fn close(&self, why: CloseReason) -> LinkError {
        let mut first = false;
        let why = self.why.get_or_init(|| {
            first = true;
            why
        });
        if first {
            match why {
                CloseReason::Here => tracing::debug!(transport = %self.transport, "link closed"),
                // Normal after a probe or a shutdown. The link's user logs it if it matters.
                CloseReason::PeerGone => {
                    tracing::info!(transport = %self.transport, "link closed by the peer")
                }
                why => tracing::warn!(transport = %self.transport, %why, "link lost"),
            }
            self.ring_exports();
        }
        LinkError::Closed { why: why.clone() }
    }

    /// Wakes the owners of the exported regions.
    pub(crate) fn ring_exports(&self) {
        self.exports.iter().for_each(|export| export.region.ring());
    }
}

/// The threads of one link, joined on drop. Close the link first, to unblock them.
#[derive(Default)]
pub(crate) struct Threads(Vec<JoinHandle<()>>);

impl Threads {
    pub(crate) fn spawn(&mut self, name: &str, body: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        self.0.push(std::thread::Builder::new().name(name.into()).spawn(body)?);
        Ok(())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        for thread in self.0.drain(..) {
            // A waker that runs on a link thread may drop the link's last handle. That thread cannot join itself. It
            // exits after the waker returns, because the link is closed.
            if thread.thread().id() != std::thread::current().id() && thread.join().is_err() {
                tracing::error!("link thread panicked");
            }
        }
    }
}

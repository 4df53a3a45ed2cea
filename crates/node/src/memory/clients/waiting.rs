//! Lets streams wait for memory, so that a large entry reaches any number of them, some at a time.
//!
//! A stream holds no data while it waits. It yields a reply only once that fits, so its endpoint charges the reply
//! without a further check.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use headwater_protocol::Error;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::BufferCharge;
use super::ledger::{INCLUDED_BYTES, Use, billed};

/// How often a stream retries without a wake-up. Its attempts shed the connections that have become idle.
const RETRY: Duration = Duration::from_secs(1);
/// A stream fails once no waiting stream has got about as much memory for this long. Its client then tries another node.
const STALL_MAX: Duration = Duration::from_secs(30);

/// The streams that wait. They hold no place in a queue, because a session stops polling its streams while its client
/// does not read.
#[derive(Default)]
pub(in crate::memory) struct Waiting {
    released: Notify,
    /// The number of waits that have ended with memory, by the logarithm of their size.
    granted: [AtomicU64; 32],
}

impl Waiting {
    pub(super) fn wake_one(&self) {
        self.released.notify_one();
    }
}

impl BufferCharge {
    /// Like [`BufferCharge::raise_to`], but a small reply needs no charge if the client has read the earlier ones.
    #[inline]
    pub(crate) fn admit_reply(&mut self, bytes: u64) -> Result<(), Error> {
        if bytes <= INCLUDED_BYTES && !self.account.0.has_backlog.load(Relaxed) {
            return Ok(());
        }
        self.raise_for(bytes, Use::of_stream)
    }

    /// Releases the charge, and waits until a reply of `bytes` is [admitted](BufferCharge::admit_reply).
    pub(crate) async fn wait_for(&mut self, bytes: u64) -> Result<(), Error> {
        self.wait_unless_stalled(bytes, STALL_MAX).await
    }

    pub(super) async fn wait_unless_stalled(&mut self, bytes: u64, stall_max: Duration) -> Result<(), Error> {
        self.release();
        let memory = self.account.0.memory.clone();
        let waiting = &memory.0.waiting;
        let as_large = &waiting.granted[bytes.max(1).ilog2().min(31) as usize..];
        let progress = || as_large.iter().map(|count| count.load(Relaxed)).sum::<u64>();
        let (mut granted, mut since) = (progress(), Instant::now());
        while let Err(error) = self.admit_reply(bytes) {
            if std::mem::replace(&mut granted, progress()) != granted {
                since = Instant::now();
            }
            if billed(bytes) > memory.ledger().limit(Use::Large) || since.elapsed() >= stall_max {
                return Err(error);
            }
            let _ = timeout(RETRY, waiting.released.notified()).await;
        }
        as_large[0].fetch_add(1, Relaxed);
        // One release may have made room for several streams.
        waiting.wake_one();
        Ok(())
    }
}

//! Runs the trials of better transports on a thread beside the follower.

use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use headwater_attach::{Attached, Peer, PreferredTransport, StandbyLink, Unavailable, prove_preferred};
use headwater_protocol::replication::Transport;
use headwater_rdma::Region;
use tracing::debug;

use crate::Backoff;

/// A standby link, or else the error of verbs, if that was tried.
pub(super) type Outcome = Result<StandbyLink, Option<Unavailable>>;

/// Invariant: at most one trial runs at a time, also across links. The memory plan allows for one further ring buffer.
#[derive(Default)]
pub(super) struct Trials {
    due: Option<Instant>,
    thread: Option<JoinHandle<()>>,
    /// `None` once the trial is cancelled.
    awaited: Option<Awaited>,
}

struct Awaited {
    outcome: Receiver<Outcome>,
    /// The trial tries no further address once this is dropped.
    _is_wanted: Arc<()>,
}

impl Trials {
    /// Starts the next trial after about `delay`. The jitter keeps replicas from switching at the same moment.
    pub(super) fn schedule(&mut self, delay: Duration) {
        self.due = Some(Instant::now() + Backoff::jittered(delay * 3 / 2));
    }

    /// Discards the running trial's outcome.
    pub(super) fn cancel(&mut self) {
        self.due = None;
        self.awaited = None;
    }

    /// The outcome of a trial that has ended. Starts one if it is due, and never blocks.
    #[inline]
    pub(super) fn poll(&mut self, peer: &Peer, attached: &Attached) -> Option<Outcome> {
        if attached.better.is_empty() {
            return None;
        }
        let Some(awaited) = &self.awaited else {
            if self.due? <= Instant::now() && self.thread.as_ref().is_none_or(JoinHandle::is_finished) {
                self.start(peer, attached);
            }
            return None;
        };
        let outcome = match awaited.outcome.try_recv() {
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Disconnected) => Err(None),
            // A busy follower may collect a link that the RW has given up.
            Ok(Ok(standby)) if standby.is_closed() => Err(None),
            Ok(outcome) => outcome,
        };
        self.cancel();
        Some(outcome)
    }

    #[cold]
    fn start(&mut self, peer: &Peer, attached: &Attached) {
        let (sender, outcome) = sync_channel(1);
        let awaited = Awaited { outcome, _is_wanted: Arc::new(()) };
        let is_wanted = Arc::downgrade(&awaited._is_wanted);
        let peer = peer.clone();
        let better = attached.better.clone();
        // Weak, so that a slow trial does not keep the ring buffer of an ended link.
        let doorbell: Weak<Region> = Arc::downgrade(&attached.log_region);
        let run = move || {
            // Without a receiver, this drops the link, which closes it.
            let _ = sender.send(try_each(&peer, &better, &|| is_wanted.strong_count() == 0));
            if let Some(doorbell) = doorbell.upgrade() {
                doorbell.ring();
            }
        };
        // If no thread starts, the sender is dropped, which counts as a failed trial.
        self.thread = thread::Builder::new().name("transport-trial".into()).spawn(run).ok();
        self.awaited = Some(awaited);
    }
}

fn try_each(peer: &Peer, better: &[PreferredTransport], is_cancelled: &dyn Fn() -> bool) -> Outcome {
    let mut of_verbs = None;
    for &preferred in better.iter().take_while(|_| !is_cancelled()) {
        match prove_preferred(peer, preferred, is_cancelled) {
            Ok(standby) => return Ok(standby),
            Err(error) if preferred.transport == Transport::Verbs => of_verbs = Some(error),
            Err(error) => debug!(%error, "shared memory is still unavailable"),
        }
    }
    Err(of_verbs)
}

//! The follower thread: finds the RW, attaches, streams its log, and reconnects with backoff.
//!
//! The thread executes one [`Step`] at a time. Each step ends with an [`Event`], from which [`Machine`] chooses the
//! next.
//!
//! ```text
//! Attach --> Stream --> Flush --> Pause --> Attach
//!    +-----> Rebuild -----------> Pause
//!    +-----> Resynchronize -----> Pause, or the role ends
//!    +-----> Retry -----------------------> Attach
//! ```

mod attach;
mod keep_alive;
mod link;
mod machine;

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use headwater_attach::{AttachError, Choice, Peer};
use headwater_node::Stop;
use headwater_rdma::Region;
use headwater_replica::{ApplyError, Backoff, Held, Switcher};
use headwater_storage::Access;
use headwater_wal::{FileError, LogIdentity, OpenError};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::runtime::Handle;

use self::machine::{Event, Machine, Step};
use crate::initial_state::DurableLog;
use crate::replication::rebuild::{ArchiveSource, RebuildError, Rebuilder};
use crate::replication::storage::report_failed_fetch;
use crate::state::State;

/// How long a node that has left its RW for a promotion waits for the outcome, before it looks for an RW itself.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the RO role cannot continue.
#[derive(Debug, Error)]
pub(crate) enum FollowError {
    #[error(transparent)]
    Attach(#[from] AttachError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot rebuild the state: {0}")]
    Rebuild(OpenError),
    #[error("the state must be dropped before the checkpoint is loaded")]
    Reload,
    #[error("the follower panicked")]
    Panicked,
}

/// The thread's configuration.
pub(crate) struct FollowerTask {
    pub(crate) state: Arc<State>,
    pub(crate) peer: Peer,
    pub(crate) transport: Choice,
    pub(crate) rdma_tos: Option<u8>,
    pub(crate) busy_poll: Duration,
    /// The setting `read_lease`.
    pub(crate) read_lease: bool,
    pub(crate) durable: Option<DurableLog>,
    /// A source of checkpoints that spares the RW from sending one.
    pub(crate) archive: Option<ArchiveSource>,
    /// Used to fetch the layers that a checkpoint refers to.
    pub(crate) access: Access,
    pub(crate) runtime: Handle,
}

/// The log at the end of the thread, and its identity if there is one.
pub(crate) type FinalLog = (Held, Option<LogIdentity>);

/// The running thread.
pub(crate) struct Follower {
    thread: JoinHandle<Result<FinalLog, FollowError>>,
    shared: Arc<Shared>,
}

/// The stop flag, and the region on whose doorbell the thread may sleep.
#[derive(Default)]
struct Shared {
    stop: Stop,
    region: Mutex<Option<Arc<Region>>>,
}

impl Follower {
    /// Starts the thread. It calls `failed` if it ends with an error.
    pub(crate) fn start(
        task: FollowerTask,
        held: Held,
        failed: impl FnOnce() + Send + 'static,
    ) -> std::io::Result<Follower> {
        let shared = Arc::new(Shared::default());
        let driver = Driver {
            task,
            held,
            shared: shared.clone(),
            switcher: Switcher::default(),
            logged_failures: Vec::new(),
        };
        let run = move || driver.run().inspect_err(|_| failed());
        Ok(Follower { thread: std::thread::Builder::new().name("follow".into()).spawn(run)?, shared })
    }

    /// Ends the thread, and returns its log or the error with which it had ended.
    pub(crate) fn stop(self) -> Result<FinalLog, FollowError> {
        self.shared.stop.stop();
        if let Some(region) = &*self.shared.region.lock() {
            region.ring();
        }
        self.thread.thread().unpark();
        self.thread.join().unwrap_or_else(|_| Err(FollowError::Panicked))
    }
}

/// Executes the steps.
struct Driver {
    task: FollowerTask,
    /// The log. While a link streams, its apply pipeline has it instead.
    held: Held,
    shared: Arc<Shared>,
    switcher: Switcher,
    /// The distinct handshake failures since the last link, newest first. They alternate as the RO tries each seed.
    logged_failures: Vec<String>,
}

impl Driver {
    fn run(mut self) -> Result<FinalLog, FollowError> {
        let state = self.task.state.clone();
        let _ = state.follower.set(std::thread::current());
        let has_log = state.identity.lock().is_some();
        let mut machine = Machine::new(self.task.peer.rw.clone(), has_log);
        let (mut step, mut has_lost_link) = (Step::Attach, false);
        loop {
            // Promises wait until this call publishes the final position. `Stream` skips it, as its link is attached.
            // A step that fails leaves promises waiting, because the log may be about to be quarantined.
            if !matches!(step, Step::Stream(_)) {
                state.control.detach(self.held.position());
            }
            has_lost_link |= matches!(&step, Step::Flush(ended) if !ended.is_switch());
            let is_failing = match &step {
                // A lost link counts as a failure at once. In a partition, the next handshake would first time out.
                Step::Attach => take(&mut has_lost_link) || state.attach_failing.load(Ordering::Relaxed),
                Step::Retry(error, _) => !matches!(error, AttachError::Region(_)),
                _ => false,
            };
            state.attach_failing.store(is_failing, Ordering::Relaxed);
            let event = match step {
                // Never attach once the role is ending: an aborted flush may have left the log files incomplete.
                Step::Attach if self.is_ending() => return Ok((self.held, state.identity.lock().clone())),
                Step::Attach => self.attach(&mut machine)?,
                Step::Stream(link) => self.stream(*link),
                Step::Flush(ended) => self.flush(ended)?,
                Step::Rebuild(peer) => self.rebuild(*peer, machine.take_archive_attempt())?,
                Step::Resynchronize(peer, divergence) => self.resynchronize(&peer, divergence)?,
                Step::Retry(error, pause) => {
                    self.report_failure(&error);
                    self.pause(pause)
                }
                Step::Pause(pause) => self.pause(pause),
            };
            step = machine.next(event)?;
        }
    }

    fn is_ending(&self) -> bool {
        let state = &self.task.state;
        self.shared.stop.is_stopped() || state.role_stop.is_stopped() || state.control.is_promoted()
    }

    /// Waits for about `pause`. A control command ends the wait.
    fn pause(&self, pause: Duration) -> Event {
        self.park(Backoff::jittered(pause), State::take_wake_up);
        Event::Resumed
    }

    /// After a promise, waits for the redirect or the promotion that follows, which a new handshake would only delay.
    fn await_outcome(&self) {
        self.park(OUTCOME_TIMEOUT, |state| !state.control.awaits_outcome());
    }

    /// Parks the thread until `is_done`, the end of the role, or `limit`.
    fn park(&self, limit: Duration, mut is_done: impl FnMut(&State) -> bool) {
        let began = Instant::now();
        while !is_done(&self.task.state) && !self.is_ending() && began.elapsed() < limit {
            std::thread::park_timeout(limit.saturating_sub(began.elapsed()));
        }
    }

    fn rebuilder(task: &FollowerTask) -> Rebuilder<'_> {
        Rebuilder { state: &task.state, durable: task.durable.as_ref(), archive: task.archive.as_ref() }
    }

    /// Loads a checkpoint, because the RW has deleted the log that this node needs (S4).
    fn rebuild(&mut self, peer: Peer, try_archive: bool) -> Result<Event, FollowError> {
        let rebuilt = Driver::rebuilder(&self.task).rebuild(
            &self.task.access,
            &peer,
            &mut self.held,
            try_archive,
            &self.shared.stop,
        );
        Ok(match rebuilt {
            Ok(()) | Err(RebuildError::Advanced) => Event::Rebuilt { rw: peer.rw },
            Err(RebuildError::State(error)) => return Err(FollowError::Rebuild(error)),
            Err(RebuildError::Reload) => return Err(FollowError::Reload),
            Err(RebuildError::Diverged(error)) => {
                Event::Diverged(Box::new(peer), FollowError::Rebuild(error))
            }
            Err(RebuildError::TooSmall(_)) => {
                self.task.state.stop_as_too_small();
                Event::TooSmall
            }
            Err(error) => {
                report_failed_fetch(&self.task.state, &error);
                Event::RebuildFailed
            }
        })
    }

    /// F8. Ends the role with `divergence`, if the log may be quarantined.
    fn resynchronize(&self, peer: &Peer, divergence: FollowError) -> Result<Event, FollowError> {
        let difference = divergence.to_string();
        match self.task.runtime.block_on(self.task.state.may_discard_log(peer, &difference)) {
            true => Err(divergence),
            false => Ok(Event::LogKept),
        }
    }
}

//! The follower thread: finds the RW, attaches, streams its log, and reconnects with backoff.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use headwater_attach::{AttachError, Attached, Choice, Peer, attach_with_tos, layout, look};
use headwater_node::{EXIT_DISK_FAILED, Stop};
use headwater_protocol::formats::{Formats, WithFormats};
use headwater_protocol::regions::log;
use headwater_protocol::replication::{Stand, Welcome};
use headwater_protocol::{LastRecord, Lsn};
use headwater_rdma::{Region, Transport};
use headwater_wal::{FileError, LogCopy, LogIdentity, OpenError, Received, Receiver};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::runtime::Handle;
use tracing::{error, info, warn};
use uuid::Uuid;

use crate::initial_state::Kept;
use crate::lease::ReadLease;
use crate::replication::apply::{Applier, ApplyError, Held};
use crate::replication::pipeline::ApplyPipeline;
use crate::replication::rebuild::{ArchiveSource, RebuildError, Rebuilder};
use crate::replication::storage::{identity_of, report_failed_fetch, wait_for_room};
use crate::replication::stream::{BETTER, LogStream, Lost, SHUT_DOWN, SILENT, TransportProber};
use crate::replication::upstream::Upstream;
use crate::state::{About, State};

/// Log filters match this name, so it does not follow the module path.
const LOG_TARGET: &str = "headwater_ro_node::follow";

/// Between attempts to attach: doubled each time, from the first to the second, less what [`jitter`] takes.
const RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// The shortest and longest interval between probes for a better transport. It doubles whenever a probe
/// succeeds but the switch fails.
const BETTER_RETRY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(320));
/// How long a node that has pledged itself waits to be told whom to follow before it asks around.
const TOLD_MAX: Duration = Duration::from_secs(3);

/// Why the RO cannot go on at all.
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

/// What the thread is told.
pub(crate) struct FollowerTask {
    pub(crate) state: Arc<State>,
    pub(crate) peer: Peer,
    pub(crate) transport: Choice,
    pub(crate) rdma_tos: Option<u8>,
    /// The setting `read_lease`.
    pub(crate) read_lease: bool,
    pub(crate) kept: Option<Kept>,
    /// Where checkpoints are that the RW need not send.
    pub(crate) archive: Option<ArchiveSource>,
    pub(crate) runtime: Handle,
}

/// What a follower leaves: what it holds, and what log that is, if it has any.
pub(crate) type Left = (Held, Option<LogIdentity>);

/// The running thread.
pub(crate) struct Follower {
    thread: JoinHandle<Result<Left, FollowError>>,
    shared: Arc<Shared>,
}

/// How the thread is asked to stop: the flag, and the bell that it may be asleep on.
#[derive(Default)]
struct Shared {
    stop: Stop,
    region: Mutex<Option<Arc<Region>>>,
}

impl Follower {
    /// Starts it. `ended` is called when it ends by itself, which it does only on an error that a person must mend.
    pub(crate) fn start(
        mut task: FollowerTask,
        held: Held,
        ended: impl FnOnce() + Send + 'static,
    ) -> std::io::Result<Follower> {
        let shared = Arc::new(Shared::default());
        let theirs = shared.clone();
        let thread = std::thread::Builder::new().name("follow".into()).spawn(move || {
            let result = task.run(held, &theirs);
            if result.is_err() {
                ended();
            }
            result
        })?;
        Ok(Follower { thread, shared })
    }

    /// Ends it, and gives what it leaves, or why it had ended by itself.
    pub(crate) fn stop(self) -> Result<Left, FollowError> {
        self.shared.stop.stop();
        if let Some(region) = &*self.shared.region.lock() {
            region.ring();
        }
        self.thread.thread().unpark();
        self.thread.join().unwrap_or_else(|_| Err(FollowError::Panicked))
    }
}

impl FollowerTask {
    fn run(&mut self, mut held: Held, shared: &Shared) -> Result<Left, FollowError> {
        let _ = self.state.follower.set(std::thread::current());
        let (mut retry, mut better_retry) = (RETRY.0, BETTER_RETRY.0);
        // After links that end as soon as they are there.
        let mut again = RETRY.0;
        let mut left_for_better = false;
        let mut ever = self.state.identity.lock().is_some();
        let mut said = String::new();
        let (mut rw, mut ask_another) = (self.peer.rw.clone(), false);
        // Once each time that it has nothing, or is left behind: what the archive has may be further back than the RW's log, too.
        let mut ask_archive = self.archive.is_some();
        // When the role ends, what has no room is left out: it must not go on from there.
        let ends = || shared.stop.is_stopped() || self.state.role_stop.is_stopped();
        while !ends() && !self.state.control.is_promoted() {
            if let Some(told) = self.state.control.take_rw() {
                (rw, ask_another) = (told, false);
            }
            if self.state.too_small.load(Ordering::Relaxed) {
                std::thread::park();
                continue;
            }
            let peer = self.peer(&held, &rw, ask_another);
            if ask_archive
                && held.stand().received == LastRecord::default()
                && let Ok(rw) = look(&peer)
            {
                ask_archive = false;
                let begun =
                    self.rebuilder().begin_from_archive(&rw, &shared.stop).map_err(FollowError::Rebuild)?;
                held = begun.unwrap_or(held);
                self.state.control.rests(held.stand());
            }
            match attach_with_tos(&peer, held.stand(), self.transport, self.rdma_tos) {
                Ok((attached, formats)) => {
                    (ever, retry, ask_another) = (true, RETRY.0, false);
                    rw.clone_from(&peer.rw);
                    said.clear();
                    // It was there to be tried out, and then was not: to leave for it again and again would cost strong reads each time.
                    let in_vain = left_for_better && !attached.better.is_empty();
                    better_retry =
                        if in_vain { (better_retry * 2).min(BETTER_RETRY.1) } else { BETTER_RETRY.0 };
                    if !self.adopt_history(&peer, &attached, formats, &held)? {
                        attached.link.close();
                        continue;
                    }
                    ask_archive = self.archive.is_some();
                    let (began, ended);
                    began = Instant::now();
                    (held, ended) = self.follow(&peer, attached, held, better_retry, shared);
                    self.state.control.rests(held.stand());
                    left_for_better = ended? == BETTER;
                    self.wait_to_be_told(shared);
                    if began.elapsed() > RETRY.1 {
                        again = RETRY.0;
                    } else if !ends() && !self.state.control.is_told() {
                        // It may end so each time.
                        std::thread::park_timeout(again.mul_f64(jitter()));
                        again = (again * 2).min(RETRY.1);
                    }
                }
                // Whatever others say of its log now: the cluster goes on with it.
                Err(_) if self.state.control.is_promoted() => {}
                Err(error) if error.is_too_far_back() => {
                    match self.rebuilder().rebuild(
                        &peer,
                        &held,
                        std::mem::take(&mut ask_archive),
                        &shared.stop,
                    ) {
                        Ok(rebuilt) => {
                            held = rebuilt;
                            self.state.control.rests(held.stand());
                            rw.clone_from(&peer.rw);
                            (ever, retry) = (true, RETRY.0);
                        }
                        Err(RebuildError::State(error)) => return Err(FollowError::Rebuild(error)),
                        Err(RebuildError::Reload) => return Err(FollowError::Reload),
                        Err(RebuildError::TooSmall(_)) => {
                            self.state.control.rests(held.stand());
                            self.state.stop_as_too_small();
                        }
                        Err(RebuildError::Diverged(error)) => {
                            self.resynchronize(&peer, FollowError::Rebuild(error))?;
                        }
                        Err(error) => {
                            self.state.control.rests(held.stand());
                            report_failed_fetch(&self.state, &error);
                            std::thread::park_timeout(retry.mul_f64(jitter()));
                            retry = (retry * 2).min(RETRY.1);
                        }
                    }
                }
                Err(error) if error.is_divergence() => self.resynchronize(&peer, error.into())?,
                Err(error) if error.is_duplicate_id() || (error.is_final() && !ever) => {
                    return Err(error.into());
                }
                Err(error) => {
                    match error.rw().filter(|rw| *rw != peer.rw && *rw != peer.hello.address) {
                        Some(hint) => (rw, ask_another) = (hint.to_owned(), false),
                        None => ask_another = !ask_another,
                    }
                    let text = error.to_string();
                    if text != said {
                        self.state.about.lock().why.clone_from(&text);
                        warn!(target: LOG_TARGET, error = %text, "not attached to the RW; retrying");
                        said = text;
                    }
                    std::thread::park_timeout(retry.mul_f64(jitter()));
                    retry = (retry * 2).min(RETRY.1);
                }
            }
        }
        Ok((held, self.state.identity.lock().clone()))
    }

    /// Ends the role with `divergence`, if the log may be quarantined (F8). Otherwise pauses before the next attempt.
    fn resynchronize(&self, peer: &Peer, divergence: FollowError) -> Result<(), FollowError> {
        if self.runtime.block_on(self.state.may_discard_log(peer, &divergence.to_string())) {
            return Err(divergence);
        }
        std::thread::park_timeout(RETRY.1.mul_f64(jitter()));
        Ok(())
    }

    /// Takes over the RW's history, commit mode and member list. False if this link cannot be followed.
    fn adopt_history(
        &self,
        peer: &Peer,
        attached: &Attached,
        formats: Formats,
        held: &Held,
    ) -> Result<bool, FollowError> {
        if let Err(divergence) = self.check_whole(held, attached) {
            attached.link.close();
            return self.resynchronize(peer, divergence).map(|()| false);
        }
        let Welcome { commit, members, history, .. } = &attached.welcome;
        // First: after a promise, neither the history nor the member list may change under the promotion.
        if !self.state.control.follows(history.epoch()) {
            return Ok(false);
        }
        let members = WithFormats::new(members.clone(), formats);
        match self.state.learn_commit(*commit).and_then(|()| self.state.learn_members(members)) {
            Err(error) if error.is_shortage() => {
                self.state.control.rests(held.stand());
                wait_for_room(&self.state, &error);
                return Ok(false);
            }
            learnt => learnt?,
        }
        *self.state.identity.lock() = Some(identity_of(&attached.welcome));
        self.state.rollback_detected.store(false, Ordering::Relaxed);
        Ok(true)
    }

    /// What this node's checkpoint holds from beyond its place may be what the RW before had lost: then it must begin anew (E4).
    fn check_whole(&self, held: &Held, attached: &Attached) -> Result<(), FollowError> {
        let whole = Lsn::new(self.state.positions.whole.load(Ordering::Acquire));
        let Stand { applied, received } = held.stand();
        let shared = if attached.keeps { received } else { applied };
        if whole <= shared.lsn || attached.welcome.history.has(whole) {
            return Ok(());
        }
        let what = "this node's checkpoint contains records that the RW's log lacks".into();
        Err(FollowError::Rebuild(OpenError::Replay { lsn: whole, what }))
    }

    /// Where a pledge took this node from its RW, it will be told what to do next, which to ask around would only hold up.
    fn wait_to_be_told(&self, shared: &Shared) {
        let until = Instant::now() + TOLD_MAX;
        let control = &self.state.control;
        while control.at_least() > self.state.about.lock().epoch
            && !control.is_told()
            && !shared.stop.is_stopped()
        {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            std::thread::park_timeout(left);
        }
    }

    fn rebuilder(&self) -> Rebuilder<'_> {
        Rebuilder { state: &self.state, kept: self.kept.as_ref(), archive: self.archive.as_ref() }
    }

    /// Whom to ask next: the RW, as far as is known; every other time another node, if nobody says who it is.
    fn peer(&self, held: &Held, rw: &str, ask_another: bool) -> Peer {
        let mut peer = self.peer.clone();
        rw.clone_into(&mut peer.rw);
        if rw.is_empty() || ask_another {
            peer.rw = self.state.seeds.lock().next().unwrap_or_default();
        }
        let about = self.state.about.lock();
        peer.hello.cluster_id = about.cluster_id;
        let received = held.stand().received.epoch;
        peer.hello.pledged = self.state.control.at_least();
        peer.at_least = peer.hello.pledged.max(received).max(about.epoch);
        peer
    }

    /// Follows one link to its end. Gives what the RO then holds, and why it left if it did, or an error if there is no going on.
    fn follow(
        &self,
        peer: &Peer,
        attached: Attached,
        mut held: Held,
        better_retry: Duration,
        shared: &Shared,
    ) -> (Held, Result<&'static str, FollowError>) {
        let Attached { link, log_region, welcome, keeps, why, better } = attached;
        let epoch = welcome.history.epoch();
        if !self.state.control.follows(epoch) {
            link.close();
            return (held, Ok("this node has promised a later epoch"));
        }
        if !keeps && !held.pending.is_empty() {
            // Up to where the RW's log goes on otherwise it is the same. That may have been acknowledged because this node has it, and so is not let go.
            let is_common = |received: &Received<_>| welcome.history.continues(&received.last_record());
            let common = held.pending.iter().rposition(is_common).map_or(0, |last| last + 1);
            info!(
                target: LOG_TARGET,
                records = held.pending.len() - common,
                "dropping unapplied records that the RW lacks"
            );
            held.pending.truncate(common);
            if common > 0 {
                self.state.about.lock().epoch = epoch;
                link.close();
                return (held, Ok("reattaching with the remaining records"));
            }
        }
        let Stand { applied, received } = held.stand();
        let lease = welcome.lease();
        let layout = layout(&welcome);
        info!(
            target: LOG_TARGET,
            rw = %welcome.address, transport = %link.transport(), %epoch, from = %received.lsn, %why,
            "attached to the RW"
        );
        let about = About {
            cluster_id: Some(welcome.cluster_id),
            epoch,
            rw_address: welcome.address.clone(),
            commit: Some(welcome.commit),
            why,
        };
        let copy = match self.copy(&welcome, received, &log_region) {
            Ok(copy) => copy,
            Err(error) if error.is_shortage() => {
                link.close();
                wait_for_room(&self.state, &error);
                return (held, Ok("the disk is full"));
            }
            Err(error) => return (held, Err(error.into())),
        };
        let receiver = Receiver::new(
            log_region.clone(),
            log::RING,
            welcome.ring_bytes,
            welcome.history,
            received.lsn,
            received.chain,
        );
        let whole = Lsn::new(self.state.positions.whole.load(Ordering::Acquire));
        let lease_us = u64::try_from(lease.as_micros()).unwrap_or(u64::MAX);
        let mut applier = Applier::new(receiver, held, whole, copy).with_memory(self.state.memory.clone());
        let read_lease = (self.read_lease && link.transport() != Transport::Shm)
            .then(|| ReadLease::new(log_region.clone(), applier.track_received(layout)));
        let pipeline = ApplyPipeline::new(log_region.clone(), epoch, applier);
        let upstream = Arc::new(Upstream::new(link, layout, lease_us, pipeline, read_lease));
        *shared.region.lock() = Some(log_region.clone());
        self.state.turn_to(Some(upstream.clone()), |told| *told = about);
        if self.state.control.at_least() > epoch {
            // Whoever pledged this node since it was asked above found no link to close.
            upstream.link.close();
        }
        let stand = Stand { applied, received };
        let mut stream =
            LogStream::new(&self.state, &upstream, &log_region, stand, welcome.ring_bytes, lease);
        let mut ended = stream.run(&shared.stop, TransportProber::new(peer, better, better_retry));
        stream.release_read_lease();
        if matches!(ended, Err(Lost::Link(_)) | Ok(SILENT)) {
            match stream.drain() {
                Err(error) => ended = Err(Lost::Apply(error)),
                Ok(()) if stream.is_complete() => ended = Ok(SHUT_DOWN),
                Ok(()) => {}
            }
        }
        let (held, copy, failed) = upstream.pipeline.close();
        if let Some(error) = failed {
            ended = Err(Lost::Apply(error));
        }
        *shared.region.lock() = None;
        let (why, result) = match ended {
            Ok(end) => (end.to_owned(), Ok(end)),
            Err(Lost::Link(error)) => (error.to_string(), Ok("")),
            Err(Lost::Apply(error @ ApplyError::Unverified(_))) => (error.to_string(), Ok("")),
            Err(Lost::Apply(error @ ApplyError::TooSmall(_))) => {
                self.state.stop_as_too_small();
                (error.to_string(), Ok(""))
            }
            Err(Lost::Apply(error)) => (error.to_string(), Err(error.into())),
        };
        info!(
            target: LOG_TARGET, %why, applied = %held.applied.lsn, received = %held.stand().received.lsn,
            "link to the RW closed"
        );
        self.state.copying.send_replace(true);
        self.state.turn_to(None, |told| told.why = why);
        upstream.link.close();
        // All of it goes to the disk before this node goes on from there, or reigns (W4). Where it stands can be told meanwhile: there may be no
        // room, and whoever wants another node to reign needs to know.
        self.state.control.rests(held.stand());
        drop(copy);
        self.state.copying.send_replace(self.state.role_stop.is_stopped());
        (held, result)
    }

    /// This node's own log, going on after `received`.
    fn copy(
        &self,
        welcome: &Welcome,
        received: LastRecord,
        log_region: &Arc<Region>,
    ) -> Result<Option<LogCopy>, FileError> {
        let Some(kept) = &self.kept else { return Ok(None) };
        let bell = log_region.clone();
        let on_failed = |error| {
            error!(target: LOG_TARGET, %error, "WAL write or fsync failed; exiting");
            std::process::exit(EXIT_DISK_FAILED);
        };
        let (identity, stop) = (identity_of(welcome), self.state.role_stop.clone());
        let gives_up = move || stop.is_stopped();
        LogCopy::spawn(kept.dir.clone(), identity, received, move |_| bell.ring(), on_failed, gives_up)
            .map(Some)
    }
}

/// From a half to 1, so that ROs that lost their RW together do not all come back together.
fn jitter() -> f64 {
    0.5 + f64::from(Uuid::new_v4().as_bytes()[0]) / 510.0
}

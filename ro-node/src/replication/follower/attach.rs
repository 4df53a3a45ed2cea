//! The step that attaches: runs a handshake, and executes the verdict on it (E2, F12).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use headwater_attach::{AttachError, Attached, Peer, attach_to_rw, describe_rw};
use headwater_failover::follower::{LocalLog, Verdict};
use headwater_node::EXIT_DISK_FAILED;
use headwater_protocol::regions::log;
use headwater_protocol::replication::{MemberList, ReplicationPosition};
use headwater_protocol::{LastRecord, Lsn};
use headwater_replica::Switch;
use headwater_wal::{FileError, LogCopy, OpenError, Words};
use tracing::{error, info, warn};

use super::link::Link;
use super::machine::{Event, Machine};
use super::{Driver, FollowError, keep_alive};
use crate::replication::storage::{identity_of, report_full_disk};

const LOGGED_FAILURES_MAX: usize = 64;

type Handshake = Result<Attached, AttachError>;

impl Driver {
    pub(super) fn attach(&mut self, machine: &mut Machine) -> Result<Event, FollowError> {
        let state = self.task.state.clone();
        // Clear a pending wake-up, because this handshake already sees the effect of every earlier control command.
        state.take_wake_up();
        if let Some(rw) = state.control.take_redirect() {
            machine.redirect(rw);
        }
        if state.too_small.load(Ordering::Relaxed) {
            self.switcher.cancel_switch();
            return Ok(Event::TooSmall);
        }
        let peer = self.peer(machine.target());
        let switch = self.switcher.take_switch(&peer);
        let is_empty = self.held.position().received == LastRecord::default();
        if is_empty
            && switch.is_none()
            && self.task.archive.is_some()
            && machine.may_try_archive()
            && let Ok(rw) = describe_rw(&peer)
        {
            machine.take_archive_attempt();
            let rebuilder = Driver::rebuilder(&self.task);
            rebuilder
                .begin_from_archive(&self.task.access, &peer, &rw, &mut self.held, &self.shared.stop)
                .map_err(FollowError::Rebuild)?;
            machine.redirect(peer.rw);
            return Ok(Event::Resumed);
        }
        let received = self.held.position().received.lsn;
        let offer = self.held.prefix(state.control.offer(received));
        match self.handshake(&peer, offer, switch) {
            None => Ok(Event::Interrupted),
            Some(Ok(attached)) => {
                // The RW has responded. Any further delay is due to the local disk, and is no reason for a failover.
                state.attach_failing.store(false, Ordering::Relaxed);
                let members = attached.welcome.member_list();
                self.execute_verdict(peer, attached, members)
            }
            Some(Err(error)) => Ok(Event::Rejected(Box::new(peer), error)),
        }
    }

    /// Reports why this node is not attached, and logs each reason once.
    pub(super) fn report_failure(&mut self, error: &AttachError) {
        let text = error.to_string();
        if self.logged_failures.first() == Some(&text) {
            return;
        }
        self.task.state.link_info.lock().why.clone_from(&text);
        if !self.logged_failures.contains(&text) {
            warn!(error = %text, "not attached to the RW; retrying");
        }
        self.logged_failures.retain(|logged| *logged != text);
        self.logged_failures.insert(0, text);
        self.logged_failures.truncate(LOGGED_FAILURES_MAX);
    }

    /// The parameters of a handshake with `target`, or else with the next seed address.
    fn peer(&self, target: Option<&str>) -> Peer {
        let (mut peer, state) = (self.task.peer.clone(), &self.task.state);
        peer.rw = target.map(str::to_owned).or_else(|| state.seeds.lock().next_address()).unwrap_or_default();
        peer.hello.cluster_id = state.link_info.lock().cluster_id;
        peer.hello.pledged = state.control.promise().epoch;
        peer.at_least = peer.hello.pledged.max(state.control.epoch());
        peer
    }

    /// Runs the handshake on its own thread, so that a frozen peer delays neither a redirect nor a promotion. `None`
    /// after either. A handshake changes nothing on this node, so an abandoned one just runs into its timeouts.
    fn handshake(
        &self,
        peer: &Peer,
        offer: ReplicationPosition,
        switch: Option<Switch>,
    ) -> Option<Handshake> {
        if peer.rw.is_empty() {
            let source = std::io::Error::other("its address is unknown; set `peers` or `rw`");
            return Some(Err(AttachError::Io { address: "the RW".into(), source }));
        }
        let (sender, receiver) = sync_channel(1);
        let (theirs, transport, tos) = (peer.clone(), self.task.transport, self.task.rdma_tos);
        let last_write = self.task.state.last_write();
        let follower = std::thread::current();
        let (standby, _superseded) = switch.map(|switch| (switch.standby, switch.superseded)).unzip();
        let run = move || {
            // Without a receiver, this drops the link, which closes it.
            let _ = sender.send(attach_to_rw(&theirs, offer, last_write, transport, tos, standby));
            follower.unpark();
        };
        if let Err(source) = std::thread::Builder::new().name("handshake".into()).spawn(run) {
            return Some(Err(AttachError::Io { address: peer.rw.clone(), source }));
        }
        let mut result = None;
        self.park(Duration::MAX, |state| {
            result = receiver.try_recv().ok();
            result.is_some() || state.control.is_redirected_from(&peer.rw)
        });
        // Drop the result if the role is ending, so that no response can make a candidate discard its log.
        result.filter(|_| !self.is_ending())
    }

    /// Executes the verdict on a new link.
    fn execute_verdict(
        &mut self,
        peer: Peer,
        attached: Attached,
        members: MemberList,
    ) -> Result<Event, FollowError> {
        let state = self.task.state.clone();
        let history = state.identity.lock().as_ref().map(|own| own.history.clone()).unwrap_or_default();
        let ReplicationPosition { applied, received } = self.held.position();
        let consistency_point = Lsn::new(state.positions.consistency_point.load(Ordering::Acquire));
        let log = LocalLog::new(&history, applied.lsn, received.lsn, consistency_point);
        let event = match state.control.handshake(log, &attached.welcome.history, attached.keeps) {
            Verdict::Follow(keep) => {
                match keep_alive::during(&attached, || self.adopt(&attached, members, keep)) {
                    Ok(copy) => {
                        let rw = peer.rw.clone();
                        return Ok(Event::Attached { rw, link: Box::new(Link { peer, attached, copy }) });
                    }
                    Err(error) if error.is_out_of_resources() => {
                        report_full_disk(&state, &error);
                        Ok(Event::DiskFull)
                    }
                    Err(error) => Err(error.into()),
                }
            }
            Verdict::Retry => Ok(Event::Forked { rw: peer.rw }),
            Verdict::Diverged => {
                let what = "this node's checkpoint contains records that the RW's log lacks".into();
                let divergence = FollowError::Rebuild(OpenError::Replay { lsn: consistency_point, what });
                Ok(Event::Diverged(Box::new(peer), divergence))
            }
            _ => Ok(Event::Promised),
        };
        attached.link.close();
        event
    }

    /// Makes the log a prefix of the RW's, and takes over its history, commit mode and member list. Returns the writer
    /// of the local log.
    fn adopt(
        &mut self,
        attached: &Attached,
        members: MemberList,
        keep: Lsn,
    ) -> Result<Option<LogCopy>, FileError> {
        let (state, welcome) = (&self.task.state, &attached.welcome);
        state.link_info.lock().rw_address.clone_from(&welcome.address);
        state.learn_quorum(welcome.commit, members)?;

        // Nothing can fail between these changes, so the history always describes the log.
        let records = self.held.truncate(keep);
        let end = self.held.position().received;
        state.positions.received.store(end.lsn.get(), Ordering::Relaxed);
        *state.identity.lock() = Some(identity_of(welcome));
        let ring: Words = attached.log_region.clone();
        state.recent.attach(state.dir.as_deref(), &identity_of(welcome), Some((&ring, log::RING)), end);
        state.recent.applied(self.held.applied);
        state.rollback_detected.store(false, Ordering::Relaxed);
        if records > 0 {
            info!(records, after = %end.lsn, "dropping unapplied records that the RW lacks");
        }

        let Some(durable) = &self.task.durable else { return Ok(None) };
        // Delete the files of an interrupted rebuild. A failure only wastes disk space.
        let _ = durable.dir.staging().discard();
        let (region, stop) = (Arc::clone(&attached.log_region), state.role_stop.clone());
        let on_failed = |error| {
            error!(%error, "WAL write or fsync failed; exiting");
            std::process::exit(EXIT_DISK_FAILED);
        };
        let (recent, is_aborted) = (state.recent.clone(), move || stop.is_stopped());
        let on_persisted = move |lsn| {
            recent.set_flushed(lsn);
            region.ring();
        };
        let identity = identity_of(welcome);
        let copy = LogCopy::spawn(durable.dir.clone(), identity, end, on_persisted, on_failed, is_aborted)?;
        copy.fit_to_quota(state.memory.plan().quota);
        Ok(Some(copy))
    }
}

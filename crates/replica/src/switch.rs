//! Switches a replica to a better transport (S6): proves a standby link beside the current one, and reports why
//! RDMA is not used meanwhile.

mod schedule;
mod trials;

use std::time::{Duration, Instant};

use headwater_attach::{Attached, Peer, RdmaFault, StandbyLink, Superseded, Unavailable};
use headwater_protocol::Epoch;
use headwater_protocol::rdma_fallback::{RdmaFallback, with_verbs_reason};
use headwater_protocol::regions::region;
use headwater_protocol::replication::Transport;
use headwater_protocol::replication::standby::RDMA_FALLBACK;
use headwater_rdma::Link;
use tracing::warn;

use self::schedule::{Ending, Schedule};
use self::trials::Trials;
use crate::stream::{LinkEnd, LogStream};
use crate::upstream::Upstream;

/// Why a replica does not use a better transport, for its status.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TransportStatus {
    /// The reason for each better transport; empty if there is none.
    pub why: String,
    /// Set if the replica could use RDMA.
    pub fallback: Option<RdmaFallback>,
}

/// A proven link, to attach with next.
pub struct Switch {
    /// The link.
    pub standby: StandbyLink,
    /// The link that it replaces. Drop it after the attach.
    pub superseded: Superseded,
}

/// What a replica remembers of better transports, from one link to the next.
#[derive(Default)]
pub struct Switcher {
    schedule: Schedule,
    trials: Trials,
    /// The epoch of the last link.
    epoch: Epoch,
    /// The latest reason for not using verbs, if a trial or a link has given one.
    obstacle: Option<Obstacle>,
    /// The transport of the standby link with which the replica is attaching.
    expected: Option<Transport>,
    /// The last link, if the replica had switched to it.
    ended: Option<EndedLink>,
    /// The RW's address, and the switch.
    ready: Option<(String, Switch)>,
}

struct Obstacle {
    reason: String,
    fallback: Option<RdmaFallback>,
}

struct EndedLink {
    transport: Transport,
    ending: Ending,
    reason: String,
}

impl Switcher {
    /// Takes the switch for which the last link has ended, unless the replica now attaches to another RW.
    pub fn take_switch(&mut self, peer: &Peer) -> Option<Switch> {
        let (rw, switch) = self.ready.take()?;
        self.expected = (rw == peer.rw).then(|| switch.standby.transport());
        self.expected.map(|_| switch)
    }

    /// Drops a switch that the last link's end has overtaken.
    pub fn cancel_switch(&mut self) {
        self.ready = None;
    }

    /// Closes a link that has ended, unless the replica switches from it: the [`Switch`] then closes it after the attach.
    pub fn close_link(&mut self, link: &dyn Link, end: &LinkEnd) {
        if !matches!(end, LinkEnd::BetterTransport) {
            self.cancel_switch();
            link.close();
        }
    }

    /// Streams the log of `attached` until the link ends, or until a standby link is proven. Calls `report` at the
    /// start, and whenever the status changes.
    ///
    /// The link stays open. Call [`Switcher::close_link`] once its records are applied.
    pub fn stream(
        &mut self,
        stream: &mut LogStream<'_>,
        peer: &Peer,
        attached: &Attached,
        stop: impl FnMut() -> bool,
        mut report: impl FnMut(TransportStatus),
    ) -> LinkEnd {
        let upstream = stream.upstream();
        let began = Instant::now();
        let switched_to = self.begin(attached);
        self.trials.schedule(self.schedule.after_attach());
        self.publish(attached, &mut report);
        let mut proven = None;
        let end = stream.run_until(stop, || {
            match self.trials.poll(peer, attached) {
                None => {}
                Some(Ok(standby)) => proven = Some(standby),
                Some(Err(error)) => {
                    self.trials.schedule(self.schedule.after_failed_trial());
                    if let Some(error) = error {
                        self.record(&error);
                        self.publish(attached, &mut report);
                    }
                }
            }
            proven.is_some()
        });
        self.trials.cancel();
        self.ended = switched_to.map(|transport| EndedLink {
            transport,
            ending: ending(&end, upstream, began.elapsed()),
            reason: end.to_string(),
        });
        if let Some(standby) = proven {
            let superseded = Superseded(attached.link.clone());
            self.ready = Some((peer.rw.clone(), Switch { standby, superseded }));
        }
        end
    }

    /// Judges the previous link. Returns the transport of the new one, if it is the result of a switch.
    fn begin(&mut self, attached: &Attached) -> Option<Transport> {
        let epoch = attached.welcome.history.epoch();
        let is_new_epoch = std::mem::replace(&mut self.epoch, epoch) != epoch;
        if is_new_epoch {
            self.obstacle = None;
        }
        let better = |transport| attached.better.iter().any(|better| better.transport == transport);
        let expected = self.expected.take().filter(|_| !is_new_epoch);
        let ended = match expected {
            Some(transport) if better(transport) => {
                let ending = Ending { lasted: Duration::ZERO, was_intended: false, had_lease: false };
                Some(EndedLink { transport, ending, reason: "the attach with it failed".into() })
            }
            _ => self.ended.take(),
        };
        if let Some(ended) = ended
            && self.schedule.link_ended(ended.ending, is_new_epoch)
            && ended.transport == Transport::Verbs
        {
            let fault = RdmaFault { cause: RdmaFallback::LinkFailed, detail: ended.reason };
            self.set_obstacle(fault.to_string(), Some(fault.cause));
        }
        if !better(Transport::Verbs) {
            self.obstacle = None;
        }
        expected.filter(|transport| !better(*transport))
    }

    fn record(&mut self, error: &Unavailable) {
        match (error, &self.obstacle) {
            // A failed handshake says nothing new about the fabric.
            (Unavailable::Failed(_), Some(Obstacle { fallback: Some(_), .. })) => {}
            _ => self.set_obstacle(error.to_string(), error.fallback()),
        }
    }

    fn set_obstacle(&mut self, reason: String, fallback: Option<RdmaFallback>) {
        if fallback.is_some() && self.obstacle.as_ref().is_none_or(|known| known.fallback != fallback) {
            warn!(%reason, "cannot use RDMA; replicating over tcp");
        }
        self.obstacle = Some(Obstacle { reason, fallback });
    }

    /// Reports the status to the caller and to the RW.
    fn publish(&self, attached: &Attached, report: &mut impl FnMut(TransportStatus)) {
        let Some(Obstacle { reason, fallback }) = &self.obstacle else {
            return report(TransportStatus { why: attached.why.clone(), fallback: None });
        };
        report(TransportStatus { why: with_verbs_reason(&attached.why, reason), fallback: *fallback });
        // The stream notices a failed link itself.
        let _ =
            attached.link.write(region::PROGRESS, RDMA_FALLBACK, &[fallback.map_or(0, |cause| cause as u64)]);
    }
}

fn ending(end: &LinkEnd, upstream: &Upstream, lasted: Duration) -> Ending {
    let was_intended = matches!(end, LinkEnd::BetterTransport | LinkEnd::ShutDown);
    Ending { lasted, was_intended, had_lease: upstream.lease_left_us() > 0 }
}

//! The steps of one link: stream its log, then flush what is left.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headwater_attach::{Attached, Peer};
use headwater_protocol::Lsn;
use headwater_replica::{Applier, ApplyError, LinkEnd, LogStream, TransportStatus, Upstream};
use headwater_wal::LogCopy;
use tracing::info;

use super::machine::Event;
use super::{Driver, FollowError};
use crate::replication::quota::NodeBudget;
use crate::state::LinkInfo;

/// A link that continues this node's log.
pub(super) struct Link {
    pub(super) peer: Peer,
    pub(super) attached: Attached,
    /// The writer of the local log, if the node keeps one.
    pub(super) copy: Option<LogCopy>,
}

/// A link whose records may not be on the disk yet.
pub(super) struct EndedLink {
    end: LinkEnd,
    lasted: Duration,
    copy: Option<LogCopy>,
}

impl EndedLink {
    /// Whether this node has left the link for a standby link.
    pub(super) fn is_switch(&self) -> bool {
        matches!(self.end, LinkEnd::BetterTransport)
    }
}

impl Driver {
    /// Follows one link to its end.
    pub(super) fn stream(&mut self, link: Link) -> Event {
        let Link { peer, attached, copy } = link;
        let (state, began, position) = (self.task.state.clone(), Instant::now(), self.held.position());
        let upstream = self.open_upstream(&attached, copy);
        let Attached { log_region, welcome, why, .. } = &attached;
        info!(
            rw = %welcome.address, transport = %upstream.link.transport(), epoch = %welcome.history.epoch(),
            from = %position.received.lsn, %why, "attached to the RW"
        );
        self.logged_failures.clear();
        *self.shared.region.lock() = Some(log_region.clone());
        let (cluster_id, commit) = (Some(welcome.cluster_id), Some(welcome.commit));
        let info = LinkInfo {
            cluster_id,
            rw_address: welcome.address.clone(),
            commit,
            why: why.clone(),
            rdma_fallback: None,
        };
        state.set_link(Some(upstream.clone()), |status| *status = info);
        // A promise made since the handshake could not close this link, which was not yet visible.
        state.close_superseded_link();

        let mut stream =
            LogStream::new(&state, &upstream, log_region, position, welcome.ring_bytes, welcome.lease())
                .with_busy_poll(self.task.busy_poll);
        let report = |TransportStatus { why, fallback }| {
            let mut info = state.link_info.lock();
            info.why = why;
            info.rdma_fallback = fallback;
        };
        // E7. Promises wait until the next step has detached this node.
        let end = attached.confirm_during(|| {
            self.switcher.stream(&mut stream, &peer, &attached, || self.shared.stop.is_stopped(), report)
        });

        let (held, copy, failed) = upstream.pipeline.close();
        self.held = held;
        let end = failed.map_or(end, LinkEnd::Apply);
        *self.shared.region.lock() = None;
        if matches!(end, LinkEnd::Apply(ApplyError::TooSmall(_))) {
            state.stop_as_too_small();
        }
        info!(
            why = %end, applied = %self.held.applied.lsn, received = %self.held.position().received.lsn,
            "link to the RW closed"
        );
        state.flushing.send_replace(true);
        state.set_link(None, |status| {
            status.why = end.to_string();
            status.rdma_fallback = None;
        });
        let ended = EndedLink { end, lasted: began.elapsed(), copy };
        self.switcher.close_link(&*upstream.link, &ended.end);
        Event::Detached(ended)
    }

    /// Moves the log into a new apply pipeline.
    fn open_upstream(&mut self, attached: &Attached, copy: Option<LogCopy>) -> Arc<Upstream> {
        let (state, held) = (&self.task.state, std::mem::take(&mut self.held));
        let consistency_point = Lsn::new(state.positions.consistency_point.load(Ordering::Acquire));
        let applier =
            Applier::for_link(attached, held, consistency_point, copy).with_recent(state.recent.clone());
        Upstream::open(attached, applier.with_memory(NodeBudget(state.memory.clone())), self.task.read_lease)
    }

    /// W4. The whole log reaches the disk before this node attaches again or becomes the RW. That can take long on a
    /// full disk, so promises do not wait for it.
    pub(super) fn flush(&self, EndedLink { end, lasted, copy }: EndedLink) -> Result<Event, FollowError> {
        let state = &self.task.state;
        drop(copy);
        // If the role has stopped, the flush may have been aborted, so `flushing` stays true.
        state.flushing.send_replace(state.role_stop.is_stopped());
        if let LinkEnd::Apply(error @ ApplyError::Violation { .. }) = end {
            return Err(error.into());
        }
        self.await_outcome();
        Ok(Event::Flushed { lasted, is_switch: matches!(end, LinkEnd::BetterTransport) })
    }
}

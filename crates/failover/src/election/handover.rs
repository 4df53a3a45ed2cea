//! When an RW with a full disk passes its role on (F16).
//!
//! Such an RW rejects writes before it appends them, so the ROs see no fault. It can still ship its log, and so runs a switchover, which loses
//! no write in any commit mode.

use std::time::Duration;

use headwater_protocol::Epoch;

use crate::promotion::{Mode, Request};
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// One node's observations of its own disk.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Handover {
    /// Since when every check has found an RW whose log cannot grow.
    full_since: Option<Duration>,
}

impl Handover {
    /// Records a check of this node. Returns whether its disk has been full for `ttl`; a shorter shortage is not
    /// worth a switchover.
    pub fn is_due(&mut self, own: &NodeView, ttl: Duration, now: Duration) -> bool {
        self.full_since = own.log_cannot_grow.then(|| self.full_since.unwrap_or(now));
        self.full_since.is_some_and(|since| now >= since + ttl)
    }

    /// The switchover to run among the responding `nodes`; `None` unless the next RW could commit without this node.
    /// The next attempt is due a TTL later.
    pub fn plan(&mut self, nodes: &[NodeView]) -> Option<Request> {
        // No node becomes the RW during an etcd outage.
        let rw = nodes.first().filter(|own| own.log_cannot_grow && !own.etcd_failing)?;
        let quorum = Quorum::of(nodes.iter());
        let follows = |ro: &&NodeView| ro.role == NodeRole::Ro && ro.epoch == rw.epoch && ro.is_leased();
        let able = nodes.iter().filter(follows).filter(|ro| ro.can_confirm(&quorum.members));
        if able.clone().count() <= quorum.replicas()? {
            return None;
        }
        let target = able.filter(|ro| !ro.etcd_failing).max_by_key(|ro| (!ro.has_bad_disk(), ro.received))?;
        self.full_since = None;
        Some(Request::new(Mode::Switchover, Some(target.address.clone()), Epoch::NONE))
    }
}

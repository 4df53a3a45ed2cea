//! When an RW with a full disk passes its role on (F16).
//!
//! Such an RW rejects writes before it appends them, so the ROs see no fault. It can still ship its log, and so
//! runs a switchover, which loses no write in any commit mode.

use std::time::Duration;

use headwater_protocol::Epoch;

use super::Position;
use crate::promotion::{Mode, Request};
use crate::quorum::Quorum;
use crate::{NodeRole, NodeView};

/// The wait before a handover doubles at most this often.
const DOUBLINGS_MAX: u32 = 7;

/// How an RW gives up its role.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Departure {
    /// It runs this promotion.
    Switchover(Request),
    /// It releases the leader key, because it cannot connect to the ROs that are attached to it. They elect a successor.
    Resign,
}

/// One node's observations of its own disk.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Handover {
    /// Since when every check has found an RW whose log cannot grow.
    full_since: Option<Duration>,
    /// The attempts since it was last an RW with space. An RW needs more space than an RO, so nodes whose disks are
    /// all nearly full pass the role back and forth.
    attempts: u32,
}

impl Handover {
    /// Records a check of this node. Returns whether its disk has been full for `ttl`; a shorter shortage is not
    /// worth a switchover.
    pub fn is_due(&mut self, own: &NodeView, ttl: Duration, now: Duration) -> bool {
        self.full_since = own.log_cannot_grow.then(|| self.full_since.unwrap_or(now));
        if own.role == NodeRole::Rw && !own.log_cannot_grow {
            self.attempts = 0;
        }
        self.full_since.is_some_and(|since| now >= since + ttl * (1 << self.attempts.min(DOUBLINGS_MAX)))
    }

    /// What to do, given the responding `nodes`; `None` unless the next RW could commit without this node. Each attempt
    /// doubles the wait for the next.
    pub fn plan(&mut self, nodes: &[NodeView], published: &[Position]) -> Option<Departure> {
        // No node becomes the RW during an etcd outage.
        let rw = nodes.first().filter(|own| own.log_cannot_grow && !own.etcd_failing)?;
        let quorum = Quorum::of(nodes.iter());
        let needed = quorum.replicas()? + 1;
        let follows = |ro: &&NodeView| ro.role == NodeRole::Ro && ro.epoch == rw.epoch && ro.is_leased();
        let able = nodes.iter().filter(follows).filter(|ro| ro.can_confirm(&quorum.members));
        let unreachable = rw.followers.saturating_sub(nodes.len() - 1);
        let departure = if able.clone().count() >= needed {
            let targets = able.filter(|ro| super::reaches_etcd(ro, published));
            let target = targets.max_by_key(|ro| (!ro.has_bad_disk(), ro.received))?;
            Departure::Switchover(Request::new(Mode::Switchover, Some(target.address.clone()), Epoch::NONE))
        } else if quorum.fences() && able.count() + unreachable >= needed {
            Departure::Resign
        } else {
            return None;
        };
        (self.full_since, self.attempts) = (None, self.attempts + 1);
        Some(departure)
    }
}

//! The election loop's arbiter in a cluster without etcd.
//!
//! If the last RW has permitted it, the voters elect its successor (F26). Otherwise only that RW starts a promotion, after
//! it has returned as an RO (F7, F17, F20).

use std::future::pending;
use std::time::Duration;

use headwater_client::run_promotion;
use headwater_failover::election::Elector;
use headwater_failover::promotion::{Mode, Request};
use headwater_failover::{Comeback, Incumbent, NodeView, VoterView, permitted_method};
use headwater_protocol::election::ElectionMethod;
use tracing::warn;

use super::{Arbiter, Blocked, Campaign, Electorate, Failover, Next};
use crate::last_reason::LastReason;
use crate::peers::{Peers, SLOW_STATUS_TIMEOUT};

pub(super) struct Voters {
    peers: Peers,
    /// The setting `election_timeout`.
    timeout: Option<Duration>,
    /// Whether this node has that setting and its RW's permit.
    elects: bool,
    view: VoterView,
    comeback: Comeback,
    reason: LastReason,
}

impl Voters {
    pub(super) fn new(node: &Failover) -> Voters {
        Voters {
            peers: node.peers.clone().with_timeout(SLOW_STATUS_TIMEOUT),
            timeout: node.elections.map(|elections| elections.timeout),
            elects: false,
            view: VoterView::default(),
            comeback: Comeback::default(),
            reason: LastReason::default(),
        }
    }

    async fn come_back(&mut self, request: Request) {
        match (run_promotion(&self.peers, &request).await, request.mode) {
            (Ok((report, _)), _) => self.comeback.succeeded(&request, report.epoch),
            (Err(error), Mode::Switchover) => {
                warn!(%error, "cannot take the RW role back; run `headwater switchover`");
            }
            (Err(error), Mode::Recovery) => {
                warn!(%error, "cannot resume as the RW after an unfinished switchover; retrying");
            }
            (Err(why), _) if self.reason.changes_to(&why) => warn!(%why, "cannot resume as the RW yet"),
            (Err(_), _) => {}
        }
    }
}

impl Arbiter for Voters {
    fn incumbent(&self) -> Option<Incumbent> {
        self.view.incumbent().filter(|_| self.elects).cloned()
    }

    async fn changed(&mut self) {
        pending().await
    }

    async fn observe(&mut self, own: &NodeView, elector: &mut Elector, _: Duration) {
        let is_permitted = permitted_method([own].into_iter()) == Some(ElectionMethod::Voters);
        self.elects = self.timeout.is_some() && own.keeps_log && is_permitted;
        self.view.observe(own);
        if own.is_leased() {
            *elector = Elector::default();
        }
    }

    async fn step(&mut self, own: &NodeView, now: Duration) -> Result<Next, Blocked> {
        if self.timeout.is_none() && self.comeback.is_over(own) {
            return Ok(Next::End);
        }
        if !self.elects
            && let Some(request) = self.comeback.decide(own, now)
        {
            self.come_back(request).await;
        }
        Ok(Next::Watch)
    }

    async fn electorate(&mut self) -> Result<Electorate, Blocked> {
        Ok(Electorate::default())
    }

    fn defers(&mut self, nodes: &[NodeView], now: Duration) -> bool {
        self.timeout.is_none_or(|timeout| self.view.defers(nodes, timeout, now))
    }

    async fn promote(&mut self, campaign: Campaign<'_>, mut request: Request) -> Result<bool, Blocked> {
        if let Some((monitor, fault)) = campaign.failed {
            let Incumbent { name, epoch, .. } = &monitor.incumbent;
            warn!(rw = name, %epoch, why = %fault, "starting an election to replace the RW");
        }
        request.mode = Mode::QuorumElection;
        // The loop watches the candidate, which redirects the ROs once it serves (F9).
        request.on_behalf = true;
        run_promotion(&campaign.peers, &request).await?;
        Ok(true)
    }
}

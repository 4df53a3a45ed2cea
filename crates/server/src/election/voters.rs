//! The election loop's arbiter in a cluster without etcd.
//!
//! If the last RW has permitted it, the voters elect its successor (F26). Otherwise only that RW starts a promotion, after
//! it has returned as an RO (F7, F17, F20).

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use headwater_client::{ControlPlane, run_promotion};
use headwater_failover::election::Elector;
use headwater_failover::promotion::{Mode, Request};
use headwater_failover::{Comeback, Incumbent, NodeRole, NodeView, VoterView, permitted_method};
use headwater_protocol::Epoch;
use headwater_protocol::election::ElectionMethod;
use headwater_protocol::order::Order;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{Arbiter, Blocked, Campaign, Electorate, Failover, Next};
use crate::last_reason::LastReason;
use crate::peers::{Peers, SLOW_STATUS_TIMEOUT};

/// How long the winner of an election tries to redirect the other voters.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two checks whether its candidate serves.
const CANDIDATE_POLL: Duration = Duration::from_millis(10);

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

    fn defers(&mut self, nodes: &[NodeView], _: &mut Elector, now: Duration) -> bool {
        self.timeout.is_none_or(|timeout| self.view.defers(nodes, timeout, now))
    }

    async fn promote(&mut self, campaign: Campaign<'_>, mut request: Request) -> Result<bool, Blocked> {
        if let Some((monitor, fault)) = campaign.failed {
            let Incumbent { name, epoch, .. } = &monitor.incumbent;
            warn!(rw = name, %epoch, why = %fault, "starting an election to replace the RW");
        }
        request.mode = Mode::QuorumElection;
        // The loop watches the candidate, and ends if that is this node.
        request.on_behalf = true;
        let (promoted, address) = run_promotion(&campaign.peers, &request).await?;
        let others = campaign.nodes.iter().filter(|node| node.address != address);
        let others = Vec::from_iter(others.map(|node| node.address.clone()));
        tokio::spawn(timeout(REDIRECT_TIMEOUT, redirect(campaign.peers, address, promoted.epoch, others)));
        Ok(true)
    }
}

/// Sends the nodes at `others` to the candidate at `address`, once that serves `epoch`. The new RW does so too (F9), but it has to open
/// its connections first.
async fn redirect(peers: Peers, address: String, epoch: Epoch, others: Vec<String>) {
    let rw = loop {
        match peers.view(&address, REDIRECT_TIMEOUT).await {
            Ok(node) if node.role == NodeRole::Rw && node.epoch == epoch => break node.advertised,
            _ => sleep(CANDIDATE_POLL).await,
        }
    };
    let order = Order::Follow { rw };
    join_all(others.iter().map(|other| peers.command(other, &order, REDIRECT_TIMEOUT))).await;
}

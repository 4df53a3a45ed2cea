//! The promotions that a node starts by itself. [`headwater_failover::election`] makes the decisions.
//!
//! An RO runs one loop, [`Standby`], which watches the RW and campaigns when it has failed. The loop's [`Arbiter`] is the
//! leader key in etcd, or else the [voters](voters). An RW only ever [hands its role over](handover).

mod handover;
mod monitor;
mod search;
mod standby;
mod voters;

use std::sync::Arc;
use std::time::Duration;

use headwater_client::PromotionError;
use headwater_failover::election::{Elector, Fault, Position};
use headwater_failover::promotion::Request;
use headwater_failover::{Elections, Incumbent, NodeView, stall_timeout};
use headwater_node::{Current, Host, Stop};
use headwater_protocol::Epoch;
use headwater_protocol::status::{ElectionFloor, ElectionStatus};
use thiserror::Error;

pub(crate) use self::monitor::Monitor;
pub(crate) use self::standby::Standby;
use self::voters::Voters;
use crate::config::Config;
use crate::coordinate::Coordination;
use crate::peers::Peers;

/// The poll interval while the cluster seems to have no working RW.
pub(crate) const RETRY: Duration = Duration::from_millis(250);
/// The timeout of requests to this node itself.
pub(crate) const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's part in automatic failover, across its roles.
pub(crate) struct Failover {
    /// The advertised address.
    address: String,
    current: Current,
    peers: Peers,
    /// The settings `peers` and `rw`.
    configured: Vec<String>,
    /// The epoch lease.
    lease: Duration,
    elections: Option<Elections>,
    /// How long an RW that responds may be unable to commit. `None` without automatic failover.
    stall_timeout: Option<Duration>,
    etcd: Option<Arc<Coordination>>,
}

impl Failover {
    pub(crate) fn new(config: &Config, host: &Host, etcd: Option<Arc<Coordination>>) -> Arc<Failover> {
        let elections = config.elections();
        let probed = etcd.clone();
        let requested = elections.filter(|_| config.has_election_setting);
        host.current.set_failover_probe(move |health| {
            health.election_method = requested.map(|elections| elections.method);
            if let Some(etcd) = &probed {
                etcd.report(health);
            }
        });
        let without_etcd = elections.map(|elections| stall_timeout(elections.timeout));
        Arc::new(Failover {
            address: host.address.clone(),
            current: host.current.clone(),
            peers: Peers::of(host),
            configured: host.configured_addresses.clone(),
            lease: config.rw.lease(),
            elections,
            stall_timeout: etcd.as_ref().map(|_| config.etcd_ttl).or(without_etcd),
            etcd,
        })
    }

    /// Runs beside the RO role, until that ends.
    pub(crate) async fn stand_by(self: Arc<Self>, role: Stop) {
        let take_part = async {
            match &self.etcd {
                Some(etcd) => etcd.stand_by(&self).await,
                None => _ = tokio::join!(Standby::new(&self, Voters::new(&self)).run(), self.search_for_rw()),
            }
        };
        tokio::select! {
            biased;
            () = role.stopped() => {}
            () = take_part => {}
        }
        self.current.set_election(ElectionStatus::default());
    }

    /// Runs in both roles, because a handover continues after this node has stepped down.
    pub(crate) async fn supervise_rw(self: Arc<Self>) {
        let Some(stall_timeout) = self.stall_timeout else { return };
        let count_etcd_members = async {
            if let Some(etcd) = &self.etcd {
                etcd.count_members().await;
            }
        };
        tokio::join!(
            self.hand_over_when_stalled(stall_timeout),
            self.supersede_abandoned_promises(),
            count_etcd_members
        );
    }
}

/// Names the node that has the RW's role, and chooses who may replace it.
pub(crate) trait Arbiter {
    /// The node to watch; `None` if there is none.
    fn incumbent(&self) -> Option<Incumbent>;

    /// Returns when the incumbent may have changed. It can be cancelled.
    async fn changed(&mut self);

    /// Records this node's status.
    async fn observe(&mut self, own: &NodeView, elector: &mut Elector, now: Duration);

    /// Does whatever the last status requires, short of an election.
    async fn step(&mut self, own: &NodeView, now: Duration) -> Result<Next, Blocked>;

    /// What is known about the cluster apart from the nodes' statuses.
    async fn electorate(&mut self) -> Result<Electorate, Blocked>;

    /// Records the survey that precedes an election, which starts with this node. Returns whether the election must wait.
    fn defers(&mut self, nodes: &[NodeView], elector: &mut Elector, now: Duration) -> bool;

    /// Runs `request`, unless another node has come first or the RW has recovered. Returns whether it has run.
    async fn promote(&mut self, campaign: Campaign<'_>, request: Request) -> Result<bool, Blocked>;
}

/// What the loop does after [`Arbiter::step`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// It watches the incumbent.
    Watch,
    /// It campaigns for the vacant role.
    #[cfg_attr(not(feature = "etcd"), expect(dead_code, reason = "only a leader key can be vacant"))]
    Campaign,
    /// It ends, because this node starts no promotion in this role.
    End,
}

/// What etcd knows about the cluster. Without etcd, it is empty.
#[derive(Default)]
pub(crate) struct Electorate {
    /// Addresses to survey in addition to the members.
    pub(crate) seeds: Vec<String>,
    /// The positions of the nodes that can be elected; `None` if those are the responding ones.
    pub(crate) published: Option<Vec<Position>>,
    pub(crate) floor: Option<ElectionFloor>,
    /// The highest recorded epoch.
    pub(crate) epoch: Option<Epoch>,
}

/// An election that this node is about to run.
#[cfg_attr(not(feature = "etcd"), expect(dead_code, reason = "only etcd needs the evidence"))]
pub(crate) struct Campaign<'a> {
    pub(crate) own: &'a NodeView,
    /// The nodes that responded to the survey.
    pub(crate) nodes: &'a [NodeView],
    pub(crate) peers: Peers,
    /// The watch on the incumbent, and its fault; `None` if the role is vacant.
    pub(crate) failed: Option<(&'a mut Monitor, Fault)>,
}

/// Why a step must be retried.
#[derive(Debug, Error)]
pub(crate) enum Blocked {
    #[error(transparent)]
    Ineligible(headwater_failover::election::Ineligible),
    #[cfg(feature = "etcd")]
    #[error(transparent)]
    Key(#[from] headwater_coordination::NotAcquired),
    #[error("the RW seems unable to commit ({0}), but no promotion quorum can safely replace it yet")]
    Irreplaceable(Fault),
    #[error("promotion failed: {0}")]
    Promotion(#[from] PromotionError),
    #[error("cannot follow the leader key's holder: {0}")]
    Follow(#[from] headwater_protocol::Error),
}

//! The client's view of the cluster: the known nodes, their roles and which of them respond.
//!
//! A *survey* updates it by requesting the status of the known nodes, and of the nodes that those mention. Its [`plan`]
//! skips the ROs that the client does not need. A [`search`] finds a new RW sooner.

mod forwarding;
mod link;
mod node;
mod pin;
mod plan;
mod readers;
mod search;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use headwater_protocol::Epoch;
use headwater_protocol::request_id::RequestId;
use headwater_protocol::status::{NodeStatus, Role};
use headwater_security::Identity;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::info;
use uuid::Uuid;

use crate::ClientError;
use crate::options::ReadFrom;
use crate::timing::{STATUS_TIMEOUT, expiry};
pub(crate) use forwarding::Route;
pub(crate) use link::Link;
use node::Node;
use pin::{ClusterPin, Responder, mentioned_by};
pub(crate) use plan::Scope;
use plan::{NonVoters, Plan, Round};
use readers::Readers;
use search::{Search, Sighting};

/// The age of the topology at which a request starts a background survey, to find new and recovered nodes.
const TOPOLOGY_AGE_MAX: Duration = Duration::from_secs(10);

/// How long a request waits for all nodes, even if an RW responds sooner: another may have superseded it.
const SURVEY_WAIT_MIN: Duration = Duration::from_millis(100);

/// How long a survey waits for the one node that it asks first, before it also asks others.
const LEAD_WAIT_MAX: Duration = Duration::from_millis(100);

/// How long a client keeps its connection to a node that the surveys skip.
const UNUSED_LINK_AGE_MAX: Duration = Duration::from_secs(20);

/// The result of the last survey, and what single nodes have reported since.
struct Topology {
    /// Every node once, the seeds first.
    nodes: Vec<Arc<Node>>,
    rw: Option<Arc<Node>>,
    ros: Readers,
    non_voters: NonVoters,
    /// The nodes that forward writes; empty unless this client cannot reach the RW.
    forwarders: Vec<Arc<Node>>,
    may_forward: bool,
    /// The latest epoch of an RW that responded.
    rw_epoch: Epoch,
    /// When the survey started.
    surveyed_at: Instant,
    /// The latest epoch that any node of the cluster has reported.
    latest_epoch: Epoch,
    sighting: Option<Sighting>,
}

impl Topology {
    fn find(&self, address: &str) -> Option<Arc<Node>> {
        self.nodes.iter().find(|node| node.address == address).cloned()
    }

    fn set_rw(&mut self, rw: Option<Arc<Node>>, epoch: Epoch) {
        let address = |rw: &Option<Arc<Node>>| rw.as_ref().map(|node| node.address.clone());
        if address(&self.rw) != address(&rw) {
            info!(before = address(&self.rw), now = address(&rw), "RW changed");
        }
        self.rw = rw;
        self.rw_epoch = epoch;
    }

    /// Makes `rw` the RW, whatever the last survey found it to be.
    fn adopt(&mut self, rw: &Arc<Node>, epoch: Epoch) {
        self.forwarders.clear();
        self.ros.remove(&rw.address);
        if self.find(&rw.address).is_none() {
            self.nodes.push(rw.clone());
        }
        self.set_rw(Some(rw.clone()), epoch);
    }
}

/// The seed nodes and the discovered ones.
pub(crate) struct Nodes {
    identity: Identity,
    read_from: ReadFrom,
    seeds: Vec<Arc<Node>>,
    topology: Mutex<Topology>,
    pin: Arc<ClusterPin>,
    /// Held during a survey, so that concurrent requests share one.
    survey_lock: Arc<tokio::sync::Mutex<()>>,
    search: Search,
    rotation: AtomicUsize,
    /// A generated request id is this random number plus a count.
    first_id: u128,
    ids: AtomicU64,
    /// See [`Client::resent_writes`](crate::Client::resent_writes).
    pub(crate) resent: AtomicU64,
}

type Reports = Vec<(Arc<Node>, Result<NodeStatus, ClientError>)>;

impl Nodes {
    /// Starts with the distinct seed addresses, without contacting them.
    pub(crate) fn new(addresses: &[String], identity: &Identity, read_from: ReadFrom) -> Nodes {
        let pin = Arc::new(ClusterPin::new(addresses));
        let mut seeds: Vec<Arc<Node>> = Vec::new();
        for address in addresses {
            if !seeds.iter().any(|node| node.address == *address) {
                seeds.push(Node::new(address, identity, &pin));
            }
        }
        let topology = Topology {
            nodes: seeds.clone(),
            rw: None,
            ros: Readers::new(read_from),
            non_voters: NonVoters::default(),
            forwarders: Vec::new(),
            may_forward: true,
            rw_epoch: Epoch::NONE,
            surveyed_at: Instant::now(),
            latest_epoch: Epoch::NONE,
            sighting: None,
        };
        Nodes {
            identity: identity.clone(),
            read_from,
            seeds,
            topology: Mutex::new(topology),
            pin,
            survey_lock: Default::default(),
            search: Search::default(),
            rotation: AtomicUsize::new(0),
            first_id: Uuid::new_v4().as_u128(),
            ids: AtomicU64::new(0),
            resent: AtomicU64::new(0),
        }
    }

    /// A request id that no other call has.
    pub(crate) fn generate_id(&self) -> RequestId {
        RequestId::Generated(self.first_id.wrapping_add(self.ids.fetch_add(1, Ordering::Relaxed).into()))
    }

    /// The cluster that this client uses.
    pub(crate) fn pin(&self) -> &ClusterPin {
        &self.pin
    }

    /// The latest epoch of an RW that responded to the last survey, or since.
    pub(crate) fn rw_epoch(&self) -> Epoch {
        self.topology.lock().rw_epoch
    }

    /// The RW, if one is known.
    pub(crate) fn rw(&self) -> Option<Arc<Node>> {
        self.topology.lock().rw.clone()
    }

    /// The nodes to try for a read: those that `read_from` selects, round-robin, and then the RW if `or_rw` is set. Nodes
    /// that failed recently move to the end.
    pub(crate) fn readers(&self, or_rw: bool) -> Vec<Arc<Node>> {
        let mut topology = self.topology.lock();
        let rotation = || self.rotation.fetch_add(1, Ordering::Relaxed);
        let rotated = |nodes: &[Arc<Node>]| {
            let mut rotated = nodes.to_vec();
            if !nodes.is_empty() {
                rotated.rotate_left(rotation() % nodes.len());
            }
            rotated
        };
        let mut readers = match self.read_from {
            ReadFrom::Named => rotated(&self.seeds),
            ReadFrom::Replicas if !topology.ros.is_empty() => topology.ros.for_read(rotation()),
            ReadFrom::Rw if !topology.forwarders.is_empty() => rotated(&topology.forwarders),
            ReadFrom::Replicas | ReadFrom::Rw => rotated(topology.rw.as_slice()),
        };
        if or_rw
            && let Some(rw) = topology.rw.as_ref()
            && !readers.iter().any(|node| Arc::ptr_eq(node, rw))
        {
            readers.push(rw.clone());
        }
        readers.sort_by_key(|node| node.has_failed());
        readers
    }

    /// Continues the round-robin at a random node. Otherwise all new clients would choose the same one.
    pub(crate) fn shuffle_readers(&self) {
        self.rotation.store(Uuid::new_v4().as_fields().0 as usize, Ordering::Relaxed);
    }

    /// Treats `rw` as the RW until the next survey, without checking it.
    pub(crate) fn follow_hint(&self, rw: &str) {
        let mut topology = self.topology.lock();
        topology.forwarders.clear();
        topology.rw = Some(self.find_or_add(&mut topology, rw));
    }

    fn find_or_add(&self, topology: &mut Topology, address: &str) -> Arc<Node> {
        topology.find(address).unwrap_or_else(|| {
            let node = Node::new(address, &self.identity, &self.pin);
            topology.nodes.push(node.clone());
            node
        })
    }

    /// Surveys the nodes, unless a survey that started after `since` has done so. Waits until `expires` at most, and
    /// not for silent nodes once an RW has responded.
    pub(crate) fn survey_since(self: &Arc<Self>, since: Instant, expires: Instant) -> BoxFuture<'_, ()> {
        let surveyed = async move {
            let guard = self.survey_lock.clone().lock_owned().await;
            if self.topology.lock().surveyed_at <= since {
                // All operations share the topology, so this caller must not cancel the survey.
                let _ = self.spawn_survey(guard).await;
            }
        };
        let found = async move {
            sleep(SURVEY_WAIT_MIN).await;
            self.rw_seen_since(since).await;
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = timeout_at(expires, surveyed) => {}
                () = found => {}
            }
        })
    }

    /// Starts a survey in the background if the topology is stale.
    pub(crate) fn refresh(self: &Arc<Self>) {
        self.refresh_after(TOPOLOGY_AGE_MAX);
    }

    /// Starts a survey in the background, unless one is running or the last one began less than `age` ago. A
    /// client whose reads call for more ROs does not wait for that age.
    pub(crate) fn refresh_after(self: &Arc<Self>, age: Duration) {
        let is_due = {
            let topology = self.topology.lock();
            topology.surveyed_at.elapsed() > age || topology.ros.wants_more()
        };
        if is_due && let Ok(guard) = self.survey_lock.clone().try_lock_owned() {
            self.spawn_survey(guard);
        }
    }

    fn spawn_survey(self: &Arc<Self>, guard: OwnedMutexGuard<()>) -> JoinHandle<()> {
        let nodes = self.clone();
        tokio::spawn(async move {
            // No overall limit: every step has its own.
            nodes.run_survey(Scope::Routing, expiry(Duration::MAX)).await;
            drop(guard);
        })
    }

    /// Surveys the known nodes, and those that they mention, until `expires`.
    ///
    /// Boxed, so that it is compiled here, and not again in each crate that awaits it.
    pub(crate) fn survey(&self, scope: Scope, expires: Instant) -> BoxFuture<'_, Reports> {
        Box::pin(async move {
            // A background survey can hold the lock past `expires`, so wait only briefly, then continue without the lock.
            let lock_timeout = STATUS_TIMEOUT.min(expires.saturating_duration_since(Instant::now()) / 2);
            let _guard = timeout(lock_timeout, self.survey_lock.lock()).await;
            self.run_survey(scope, expires).await
        })
    }

    async fn run_survey(&self, scope: Scope, expires: Instant) -> Reports {
        let began = Instant::now();
        let mut plan = self.plan(scope, began);
        // The nodes known at the start, and then the discovered ones that have been asked.
        let mut nodes = self.seeds.clone();
        nodes.extend(self.topology.lock().nodes.iter().filter(|node| !self.is_seed(node)).cloned());
        let mut unasked = Vec::from_iter(nodes.iter().map(|node| node.address.clone()));
        let mut reports = Reports::new();
        let mut pending = FuturesUnordered::new();
        let discovered = loop {
            let mut discovered = new_addresses(&reports);
            discovered.retain(|address| nodes.iter().all(|node| node.address != *address));
            let (round, wait) = match plan.next(&unasked, &discovered, &reports) {
                Round::Lead(address) => (vec![address], LEAD_WAIT_MAX.min((expires - began) / 4)),
                Round::Nodes(round) if round.is_empty() && pending.is_empty() => break discovered,
                // Every request has its own timeouts.
                Round::Nodes(round) => (round, Duration::MAX),
            };
            unasked.retain(|address| !round.contains(address));
            pending
                .extend(round.iter().map(|address| self.ask(self.find_among(&mut nodes, address), expires)));
            let responses = async {
                while let Some(response) = pending.next().await {
                    reports.push(response);
                }
            };
            let _ = timeout_at(expiry(wait), responses).await;
        };
        let mut reports = one_per_node(reports, &nodes);
        unasked.retain(|address| !has_responded(&reports, address));
        let skipped =
            unasked.iter().chain(&discovered).map(|address| self.find_among(&mut nodes, address)).collect();
        self.keep_one_cluster(&mut reports);
        self.leave_dead_ends(&reports);
        if let Some(kept) = self.update_topology(&reports, skipped, began) {
            reports.retain(|(node, _)| kept.iter().any(|other| Arc::ptr_eq(other, node)));
        }
        reports
    }

    fn plan(&self, scope: Scope, now: Instant) -> Plan {
        let mut topology = self.topology.lock();
        let address = |node: &Arc<Node>| node.address.clone();
        Plan {
            scope,
            lead: topology.rw.as_ref().or(self.seeds.first()).map(address),
            named: self.seeds.iter().filter(|_| self.read_from == ReadFrom::Named).map(address).collect(),
            non_voters: topology.non_voters.addresses(),
            choice: topology.ros.choose(now),
            is_first: topology.ros.is_empty(),
        }
    }

    /// The node at `address`, which is added to a survey's `nodes` if it is new to them.
    fn find_among(&self, nodes: &mut Vec<Arc<Node>>, address: &str) -> Arc<Node> {
        nodes.iter().find(|node| node.address == address).cloned().unwrap_or_else(|| {
            let known = self.topology.lock().find(address);
            let node = known.unwrap_or_else(|| Node::new(address, &self.identity, &self.pin));
            nodes.push(node.clone());
            node
        })
    }

    async fn ask(&self, node: Arc<Node>, expires: Instant) -> (Arc<Node>, Result<NodeStatus, ClientError>) {
        let status = node.report(expires).await;
        if let Ok(report) = &status {
            self.learn(&node, report);
        }
        (node, status)
    }

    /// Returns the nodes that still belong to the cluster, unless none has responded.
    fn update_topology(
        &self,
        reports: &Reports,
        skipped: Vec<Arc<Node>>,
        began: Instant,
    ) -> Option<Vec<Arc<Node>>> {
        if reports.iter().all(|(_, status)| status.is_err()) {
            // No node responded, so the client's own network may be down. Keep the previous topology.
            let mut topology = self.topology.lock();
            topology.surveyed_at = topology.surveyed_at.max(began);
            return None;
        }
        let statuses = || reports.iter().filter_map(|(node, status)| Some((node, status.as_ref().ok()?)));
        let of_role = |role| statuses().filter(move |(_, status)| status.role == role);
        // A superseded RW may still report its role, so the latest epoch wins.
        let rw = of_role(Role::Rw).max_by_key(|(_, status)| status.epoch).map(|(node, _)| node.clone());
        let rw_epoch = of_role(Role::Rw).map(|(_, status)| status.epoch).max().unwrap_or_default();
        let latest_epoch = statuses().map(|(_, status)| status.epoch).max().unwrap_or_default();
        // If no RW responded, use the upstream address of the RO with the latest epoch.
        let upstream = of_role(Role::Ro).max_by_key(|(_, status)| status.epoch).and_then(|(_, status)| {
            let upstream = status.upstream.as_ref()?;
            reports.iter().map(|(node, _)| node).find(|node| node.address == upstream.address).cloned()
        });
        let rw = rw.or(upstream);
        // Prefer attached ROs: a detached one cannot serve strong reads.
        let is_connected = |status: &NodeStatus| status.upstream.as_ref().is_some_and(|rw| rw.connected);
        let connected = of_role(Role::Ro).filter(|(_, status)| is_connected(status));
        let mut ros: Vec<_> = connected.collect();
        if ros.is_empty() {
            ros = of_role(Role::Ro).collect();
        }
        // A non-voter keeps the member list of its last handshake, so it still names members that were removed since.
        let defers_to_rw =
            |status: &NodeStatus| !status.keeps_log && is_connected(status) && status.epoch == rw_epoch;
        let informed = statuses().filter(|(_, status)| !defers_to_rw(status));
        let mentioned: HashSet<&str> = informed.flat_map(|(_, status)| mentioned_by(status)).collect();
        let stays = |node: &Arc<Node>, is_up: bool| {
            is_up || mentioned.contains(&node.address[..]) || self.is_seed(node)
        };
        let mut nodes: Vec<_> = reports
            .iter()
            .filter(|(node, status)| stays(node, status.is_ok()))
            .map(|(node, _)| node.clone())
            .chain(skipped.iter().cloned())
            .collect();
        nodes.sort_by_key(|node| !self.is_seed(node));
        let was_forwarding = !self.topology.lock().forwarders.is_empty();
        let forwarders = forwarding::forwarders(&Vec::from_iter(statuses()), was_forwarding);

        let mut topology = self.topology.lock();
        if topology.surveyed_at > began {
            // A later survey has finished first.
            return Some(nodes);
        }
        topology.nodes = nodes.clone();
        topology.surveyed_at = began;
        topology.ros.update(
            ros.into_iter().map(|(node, status)| (node.clone(), &status.address[..])).collect(),
            skipped,
        );
        topology.ros.retire_unused_links(UNUSED_LINK_AGE_MAX);
        topology.non_voters.update(&Vec::from_iter(statuses().map(|(_, status)| status)), began);
        topology.latest_epoch = topology.latest_epoch.max(latest_epoch);
        if topology.may_forward {
            topology.forwarders = forwarders;
        }
        // A node may have become the RW after its response to this survey.
        let later = topology.sighting.as_ref().filter(|seen| seen.at > began && seen.epoch > rw_epoch);
        match later.map(|seen| (seen.node.clone(), seen.epoch)) {
            Some((rw, epoch)) => topology.adopt(&rw, epoch),
            None => topology.set_rw(rw, rw_epoch),
        }
        self.search.changed.notify_waiters();
        Some(nodes)
    }

    /// Pins a cluster if none is pinned yet, and replaces the statuses of all others with errors.
    fn keep_one_cluster(&self, reports: &mut Reports) {
        let responders = reports.iter().filter_map(|(node, report)| {
            Some(Responder {
                address: &node.address,
                is_seed: self.is_seed(node),
                report: report.as_ref().ok()?,
            })
        });
        let decided = self.pin.decide(&responders.collect::<Vec<_>>());
        for (node, result) in reports {
            if let Ok(report) = result
                && let Err(error) =
                    decided.clone().and(self.pin.reject_foreign(&node.address, report.cluster_id))
            {
                *result = Err(error);
            }
        }
    }

    fn is_seed(&self, node: &Arc<Node>) -> bool {
        self.seeds.iter().any(|seed| Arc::ptr_eq(seed, node))
    }

    /// The known addresses, for error messages.
    pub(crate) fn addresses(&self) -> String {
        let topology = self.topology.lock();
        topology.nodes.iter().map(|node| &node.address[..]).collect::<Vec<_>>().join(", ")
    }
}

/// Whether both reports come from one node.
fn is_same_node(one: &Result<NodeStatus, ClientError>, other: &Result<NodeStatus, ClientError>) -> bool {
    let Ok(one) = one else { return false };
    let Ok(other) = other else { return false };
    one.cluster_id == other.cluster_id
        && one.role == other.role
        && one.name == other.name
        && one.address == other.address
}

/// The reports in the order of `nodes`. Of a node with several addresses, only the first remains.
fn one_per_node(mut reports: Reports, nodes: &[Arc<Node>]) -> Reports {
    reports.sort_by_cached_key(|(node, _)| nodes.iter().position(|other| Arc::ptr_eq(node, other)));
    let mut distinct = Reports::new();
    for (node, status) in reports {
        if !distinct.iter().any(|(_, other)| is_same_node(other, &status)) {
            distinct.push((node, status));
        }
    }
    distinct
}

/// Whether the node that advertises `address` has responded, at whichever address.
fn has_responded(reports: &Reports, address: &str) -> bool {
    reports.iter().flat_map(|(_, status)| status).any(|status| status.address == address)
}

/// The addresses that the reports mention, other than those of the nodes that have responded. The order is random.
fn new_addresses(reports: &Reports) -> Vec<String> {
    let mentioned: HashSet<&str> =
        reports.iter().flat_map(|(_, status)| status).flat_map(mentioned_by).collect();
    mentioned.into_iter().filter(|address| !has_responded(reports, address)).map(String::from).collect()
}

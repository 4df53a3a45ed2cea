//! The client's view of the cluster: the known nodes, their roles and which of them respond.
//!
//! A *survey* updates it by requesting the status of every known node, and of every node that those mention. A
//! [`search`] finds a new RW sooner.

mod forwarding;
mod link;
mod node;
mod pin;
mod search;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use headwater_protocol::Epoch;
use headwater_protocol::request_id::RequestId;
use headwater_protocol::status::{NodeReport, Role};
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
use search::{Search, Sighting};

/// The age of the topology at which a request starts a background survey, to find new and recovered nodes.
const TOPOLOGY_AGE_MAX: Duration = Duration::from_secs(10);

/// How long a request waits for all nodes, even if an RW responds sooner: another may have superseded it.
const SURVEY_WAIT_MIN: Duration = Duration::from_millis(100);

/// The result of the last survey, and what single nodes have reported since.
struct Topology {
    /// Every node once, the seeds first.
    nodes: Vec<Arc<Node>>,
    rw: Option<Arc<Node>>,
    ros: Vec<Arc<Node>>,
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
        (self.rw, self.rw_epoch) = (rw, epoch);
    }

    /// Makes `rw` the RW, whatever the last survey found it to be.
    fn adopt(&mut self, rw: &Arc<Node>, epoch: Epoch) {
        self.forwarders.clear();
        self.ros.retain(|ro| ro.address != rw.address);
        if self.find(&rw.address).is_none() {
            self.nodes.push(rw.clone());
        }
        self.set_rw(Some(rw.clone()), epoch);
    }
}

/// The seed nodes and the discovered ones.
pub(crate) struct Nodes {
    identity: Identity,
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

type Reports = Vec<(Arc<Node>, Result<NodeReport, ClientError>)>;

impl Nodes {
    /// Starts with the distinct seed addresses, without contacting them.
    pub(crate) fn new(addresses: &[String], identity: &Identity) -> Nodes {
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
            ros: Vec::new(),
            forwarders: Vec::new(),
            may_forward: true,
            rw_epoch: Epoch::NONE,
            surveyed_at: Instant::now(),
            latest_epoch: Epoch::NONE,
            sighting: None,
        };
        Nodes {
            identity: identity.clone(),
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

    /// The nodes to try for a read: those that `from` selects, round-robin, and then the RW if `or_rw` is set. Nodes
    /// that failed recently move to the end.
    pub(crate) fn readers(&self, from: ReadFrom, or_rw: bool) -> Vec<Arc<Node>> {
        let topology = self.topology.lock();
        let rw = topology.rw.iter();
        let mut readers: Vec<_> = match from {
            ReadFrom::Named => self.seeds.clone(),
            ReadFrom::Replicas if !topology.ros.is_empty() => topology.ros.clone(),
            ReadFrom::Rw if !topology.forwarders.is_empty() => topology.forwarders.clone(),
            ReadFrom::Replicas | ReadFrom::Rw => rw.clone().cloned().collect(),
        };
        if !readers.is_empty() {
            let rotation = self.rotation.fetch_add(1, Ordering::Relaxed) % readers.len();
            readers.rotate_left(rotation);
        }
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

    /// Starts a survey in the background, unless one is running or the last one began less than `age` ago.
    pub(crate) fn refresh_after(self: &Arc<Self>, age: Duration) {
        let is_due = self.topology.lock().surveyed_at.elapsed() > age;
        if is_due && let Ok(guard) = self.survey_lock.clone().try_lock_owned() {
            self.spawn_survey(guard);
        }
    }

    fn spawn_survey(self: &Arc<Self>, guard: OwnedMutexGuard<()>) -> JoinHandle<()> {
        let nodes = self.clone();
        tokio::spawn(async move {
            // No overall limit: every step has its own.
            nodes.run_survey(expiry(Duration::MAX)).await;
            drop(guard);
        })
    }

    /// Surveys the known nodes, and those that they mention, until `expires`.
    ///
    /// Boxed, so that it is compiled here, and not again in each crate that awaits it.
    pub(crate) fn survey(&self, expires: Instant) -> BoxFuture<'_, Reports> {
        Box::pin(async move {
            // A background survey can hold the lock past `expires`, so wait only briefly, then continue without the lock.
            let lock_timeout = STATUS_TIMEOUT.min(expires.saturating_duration_since(Instant::now()) / 2);
            let _guard = timeout(lock_timeout, self.survey_lock.lock()).await;
            self.run_survey(expires).await
        })
    }

    async fn run_survey(&self, expires: Instant) -> Reports {
        let began = Instant::now();
        let mut reports = Reports::new();
        let mut pending = self.seeds.clone();
        pending.extend(self.topology.lock().nodes.iter().filter(|node| !self.is_seed(node)).cloned());
        // Every address tried. `reports` keeps only one per node, so checking it would retry an alias forever.
        let mut visited: HashSet<String> = HashSet::new();
        while !pending.is_empty() {
            visited.extend(pending.iter().map(|node| node.address.clone()));
            let requests = pending.into_iter().map(|node| async {
                let status = node.report(expires).await;
                if let Ok(report) = &status {
                    self.learn(&node, report);
                }
                (node, status)
            });
            for (node, status) in join_all(requests).await {
                if !reports.iter().any(|(_, other)| is_same_node(other, &status)) {
                    reports.push((node, status));
                }
            }
            let mentioned = new_addresses(&reports).into_iter().filter(|address| !visited.contains(address));
            let topology = self.topology.lock();
            let node = |address: String| {
                topology.find(&address).unwrap_or_else(|| Node::new(&address, &self.identity, &self.pin))
            };
            pending = mentioned.map(node).collect();
        }
        self.keep_one_cluster(&mut reports);
        self.leave_dead_ends(&reports);
        self.update_topology(&mut reports, began);
        reports
    }

    fn update_topology(&self, reports: &mut Reports, began: Instant) {
        if reports.iter().all(|(_, status)| status.is_err()) {
            // No node responded, so the client's own network may be down. Keep the previous topology.
            let mut topology = self.topology.lock();
            topology.surveyed_at = topology.surveyed_at.max(began);
            return;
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
        let is_connected = |status: &NodeReport| status.upstream.as_ref().is_some_and(|rw| rw.connected);
        let connected = of_role(Role::Ro).filter(|(_, status)| is_connected(status));
        let mut ros: Vec<_> = connected.map(|(node, _)| node.clone()).collect();
        if ros.is_empty() {
            ros = of_role(Role::Ro).map(|(node, _)| node.clone()).collect();
        }
        // A non-voter keeps the member list of its last handshake, so it still names members that were removed since.
        let defers_to_rw =
            |status: &NodeReport| !status.keeps_log && is_connected(status) && status.epoch == rw_epoch;
        let informed = statuses().filter(|(_, status)| !defers_to_rw(status));
        let mentioned: HashSet<&str> = informed.flat_map(|(_, status)| mentioned_by(status)).collect();
        let stays = |node: &Arc<Node>, is_up: bool| {
            is_up || mentioned.contains(&node.address[..]) || self.is_seed(node)
        };
        let nodes: Vec<_> = reports
            .iter()
            .filter(|(node, status)| stays(node, status.is_ok()))
            .map(|(node, _)| node.clone())
            .collect();
        let was_forwarding = !self.topology.lock().forwarders.is_empty();
        let forwarders = forwarding::forwarders(&Vec::from_iter(statuses()), was_forwarding);
        reports.retain(|(node, _)| nodes.iter().any(|other| Arc::ptr_eq(other, node)));

        let mut topology = self.topology.lock();
        if topology.surveyed_at > began {
            // A later survey has finished first.
            return;
        }
        (topology.nodes, topology.ros, topology.surveyed_at) = (nodes, ros, began);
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
fn is_same_node(one: &Result<NodeReport, ClientError>, other: &Result<NodeReport, ClientError>) -> bool {
    let key =
        |status: &NodeReport| (status.cluster_id, status.role, status.name.clone(), status.address.clone());
    matches!((one, other), (Ok(one), Ok(other)) if key(one) == key(other))
}

/// The addresses that the reports mention, other than those of the surveyed nodes.
fn new_addresses(reports: &Reports) -> HashSet<String> {
    let is_surveyed = |address: &str| {
        reports.iter().any(|(node, status)| {
            node.address == address || status.as_ref().is_ok_and(|status| status.address == address)
        })
    };
    let statuses = reports.iter().filter_map(|(_, status)| status.as_ref().ok());
    statuses.flat_map(mentioned_by).filter(|address| !is_surveyed(address)).map(String::from).collect()
}

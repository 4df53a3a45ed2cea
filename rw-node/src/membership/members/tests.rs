//! Random histories of small clusters: no unforced promotion may lose an acknowledged write.

use std::collections::BTreeSet;

use headwater_failover::NodeView;
use headwater_failover::quorum::Quorum;
use headwater_protocol::formats::Formats;
use headwater_protocol::{CommitMode, Epoch, EpochStart, Lsn};
use headwater_wal::turn_flushing_off;
use tempfile::TempDir;

use super::*;

const NODES: usize = 5;

type Set = BTreeSet<usize>;

/// A real member list on the RW, with simulated ROs.
struct Cluster {
    dirs: Vec<Arc<DataDir>>,
    /// Each node's persisted list.
    lists: Vec<List>,
    /// *k*.
    needed: usize,
    history: History,
    rw: usize,
    members: Members,
    /// For each acknowledged write, the nodes that have it.
    writes: Vec<Set>,
    attached: Set,
    /// The removed members.
    gone: Set,
    /// The steps so far, for failure messages.
    trace: Vec<String>,
    _files: TempDir,
}

impl Cluster {
    fn begin(needed: usize) -> Cluster {
        let files = tempfile::tempdir().unwrap();
        let dirs: Vec<_> = (0..NODES)
            .map(|node| Arc::new(DataDir::open(&files.path().join(node.to_string())).unwrap()))
            .collect();
        let mut history = History::default();
        let members = open_members(&dirs, &mut history, 0, needed, QuorumChange::None);
        let (writes, trace) = (Vec::new(), Vec::new());
        let (attached, gone) = (Set::new(), Set::new());
        let lists = vec![List::default(); NODES];
        Cluster { dirs, lists, needed, history, rw: 0, members, writes, attached, gone, trace, _files: files }
    }

    fn start_epoch(&mut self, rw: usize) {
        self.rw = rw;
        self.attached.clear();
        self.members = open_members(&self.dirs, &mut self.history, rw, self.needed, QuorumChange::None);
    }

    fn persist(&mut self, node: usize, list: &List) {
        if list.version() > self.lists[node].version() {
            let formats = list.nodes.iter().map(|member| (member.node, NEWEST)).collect();
            self.dirs[node].set_member_list(&MemberList { formats, ..list.clone().into() }).unwrap();
            self.lists[node].clone_from(list);
        }
    }

    /// `node` attaches and catches up. With `gets_update`, it also persists the revision that its acknowledgement
    /// causes.
    fn follow(&mut self, node: usize, gets_update: bool) {
        let list = self.members.join(&hello(&self.dirs, node)).unwrap().members;
        self.persist(node, &list);
        self.members.acknowledge(self.dirs[node].node(), list.revision);
        if gets_update {
            let list = self.members.list();
            self.persist(node, &list);
            self.members.acknowledge(self.dirs[node].node(), list.revision);
        }
        self.catch_up(node);
        self.attached.insert(node);
    }

    fn catch_up(&mut self, node: usize) {
        for write in &mut self.writes {
            write.insert(node);
        }
    }

    /// Commits a write on the first *k* of `others` that are attached and count, if there are that many.
    fn write(&mut self, others: &[usize]) -> String {
        let counted: Vec<_> = counted(&self.members.list(), self.dirs[self.rw].node()).collect();
        let counts =
            |node: &&usize| self.attached.contains(node) && counted.contains(&self.dirs[**node].node());
        let on: Set = others.iter().filter(counts).take(self.needed).copied().collect();
        if on.len() == self.needed {
            self.writes.push(on.iter().copied().chain([self.rw]).collect());
        }
        format!("a write waits for {} ROs, on {on:?}", self.needed)
    }

    /// Like `headwater forget`: removes `node` only if *k* other ROs have every write.
    fn remove(&mut self, node: usize) {
        let has_all = |other: &usize| self.writes.iter().all(|write| write.contains(other));
        self.attached.remove(&node);
        if self.attached.iter().filter(|other| has_all(other)).count() >= self.needed {
            self.gone.insert(node);
            let id = self.dirs[node].node();
            self.members.begin_removal(id);
            assert!(self.members.finish_removal(id).unwrap());
        }
    }

    /// The latest list among `promised`, if these nodes form a promotion quorum.
    fn may_promote(&self, promised: &Set) -> Option<List> {
        let view = |node: &usize| {
            let mut view = NodeView::default();
            (view.id, view.name) = (self.dirs[*node].node(), node.to_string());
            (view.members, view.commit) =
                (self.lists[*node].clone(), Some(CommitMode::Received(self.needed as _)));
            view
        };
        let views: Vec<_> = promised.iter().map(view).collect();
        let quorum = Quorum::of(views.iter());
        quorum.is_met_by(views.iter()).then_some(quorum.members)
    }

    /// Every possible set of survivors that excludes the RW.
    fn survivors(&self) -> impl Iterator<Item = Set> + '_ {
        let has_met_an_rw = |node: &usize| !self.lists[*node].nodes.is_empty();
        (1..1 << NODES).map(|bits| (0..NODES).filter(|node| bits & (1 << node) != 0).collect::<Set>()).filter(
            move |survivors| {
                !survivors.contains(&self.rw)
                    && survivors.is_disjoint(&self.gone)
                    && survivors.iter().all(has_met_an_rw)
            },
        )
    }

    fn check(&self) {
        for survivors in self.survivors().filter(|survivors| self.may_promote(survivors).is_some()) {
            let lost = self.writes.iter().find(|write| write.is_disjoint(&survivors));
            assert_eq!(
                lost,
                None,
                "a promotion by {survivors:?} would lose this write\n{}",
                self.trace.join("\n")
            );
        }
    }
}

fn hello(dirs: &[Arc<DataDir>], node: usize) -> Hello {
    Hello {
        node: dirs[node].node(),
        name: node.to_string(),
        address: format!("{node}:1"),
        cluster: String::new(),
        cluster_id: None,
        keeps_log: true,
        pledged: Epoch::NONE,
        formats: Formats::own(dirs[node].node()),
    }
}

fn open_members(
    dirs: &[Arc<DataDir>],
    history: &mut History,
    rw: usize,
    needed: usize,
    change: QuorumChange,
) -> Members {
    let epoch = history.epoch().next();
    let (start, node) = (Lsn::new(epoch.get()), dirs[rw].node());
    let (previous_end, previous_chain, lease_ms) = (start, 0, 0);
    history.0.push(EpochStart { epoch, start, previous_end, previous_chain, lease_ms, node, id: None });
    let Hello { name, address, .. } = hello(dirs, rw);
    let own = Member { node, name, address, counts: false };
    Members::open(dirs[rw].clone(), own, history, Arc::default(), needed, change).unwrap()
}

#[test]
fn no_promotion_overlooks_a_write() {
    turn_flushing_off();
    let (mut commits, mut promotions) = (0, 0);
    for seed in 0..80 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut cluster = Cluster::begin(1 + rng.usize(..2));
        for _ in 0..40 {
            let mut others: Vec<_> =
                (0..NODES).filter(|node| *node != cluster.rw && !cluster.gone.contains(node)).collect();
            rng.shuffle(&mut others);
            let Some(&node) = others.first() else { break };
            let what = match rng.u32(..20) {
                0..8 => {
                    let gets_update = rng.bool();
                    cluster.follow(node, gets_update);
                    format!("{node} attaches; gets the next revision: {gets_update}")
                }
                8..16 => cluster.write(&others),
                16 => {
                    cluster.start_epoch(cluster.rw);
                    "the RW starts again".into()
                }
                17 => {
                    cluster.remove(node);
                    format!("{node} is removed")
                }
                _ => {
                    let survivors: Vec<_> = cluster
                        .survivors()
                        .filter(|survivors| cluster.may_promote(survivors).is_some())
                        .collect();
                    let Some(survivors) = rng.choice(survivors) else { continue };
                    let list = cluster.may_promote(&survivors).unwrap();
                    let to = *survivors.first().unwrap();
                    // A promotion chooses the most up-to-date node, and `check` has shown that the quorum has every
                    // write.
                    cluster.catch_up(to);
                    cluster.persist(to, &list);
                    cluster.start_epoch(to);
                    promotions += 1;
                    format!("{to} is promoted by {survivors:?}")
                }
            };
            cluster.trace.push(what);
            cluster.lists[cluster.rw] = cluster.members.list();
            cluster.check();
        }
        commits += cluster.writes.len();
    }
    assert!(
        commits > 300 && promotions > 30,
        "{commits} commits, {promotions} promotions: too little coverage"
    );
}

#[test]
fn f3_a_copy_does_not_replace_the_entry_of_an_attached_ro() {
    let cluster = Cluster::begin(1);
    let ro = cluster.members.replicas.add_fake(false);
    let copy = Hello { node: ro.node, ..hello(&cluster.dirs, 1) };
    let original = Hello { name: ro.name.clone(), address: ro.address.clone(), ..copy.clone() };
    let list = cluster.members.join(&original).unwrap();
    assert_eq!(list.members.nodes.len(), 2);
    assert_eq!(cluster.members.join(&copy).unwrap(), list);
}

/// With *k* = 2, the previous RW alone is a promotion quorum. It must learn of *k* = 1 before a commit can omit it.
#[test]
fn f10_a_promotion_that_changes_k_waits_for_the_previous_rw() {
    let mut cluster = Cluster::begin(2);
    for node in [1, 2, 1] {
        cluster.follow(node, true);
    }
    cluster.members = open_members(&cluster.dirs, &mut cluster.history, 1, 1, QuorumChange::Mode);
    let counted_after = [2, 0].map(|node| {
        cluster.follow(node, true);
        counted(&cluster.members.list(), cluster.dirs[1].node()).count()
    });
    assert_eq!(counted_after, [0, 3]);
}

/// The failed RW has confirmed its own list. An annotation must not make new members wait for it again, and must still
/// reach it, even if it had already received the handshake's list.
#[test]
fn f23_an_annotation_keeps_a_detached_members_acknowledgement() {
    let mut cluster = Cluster::begin(1);
    cluster.follow(1, true);
    cluster.start_epoch(1);
    cluster.members.annotate(|annotations| annotations.commit_pinned = true).unwrap();
    let inner = cluster.members.inner.lock();
    assert_eq!(inner.lacking(1).0, 0);
    assert!(!inner.has_latest(&inner.list.nodes[0]));
}

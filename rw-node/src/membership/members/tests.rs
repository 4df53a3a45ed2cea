//! Random lives of small clusters: whatever happens in whatever order, no promotion that is not forced loses an acknowledged write.

use std::collections::BTreeSet;

use headwater_failover::NodeView;
use headwater_failover::quorum::Quorum;
use headwater_protocol::{CommitMode, Epoch, EpochStart, Lsn};
use headwater_wal::turn_flushing_off;
use tempfile::TempDir;

use super::*;

const NODES: usize = 5;

type Set = BTreeSet<usize>;

/// A cluster of which the RW is real as far as members go, and the others do what ROs do.
struct Life {
    dirs: Vec<Arc<DataDir>>,
    /// What each has on its disk.
    lists: Vec<List>,
    /// *k*.
    needed: usize,
    history: History,
    rw: usize,
    members: Members,
    /// Whose log has each write.
    writes: Vec<Set>,
    /// Who is attached to the RW.
    attached: Set,
    /// Gone for good.
    gone: Set,
    /// What happened, for people.
    story: Vec<String>,
    _files: TempDir,
}

impl Life {
    fn begin(needed: usize) -> Life {
        let files = tempfile::tempdir().unwrap();
        let dirs: Vec<_> = (0..NODES)
            .map(|node| Arc::new(DataDir::open(&files.path().join(node.to_string())).unwrap()))
            .collect();
        let mut history = History::default();
        let members = reign(&dirs, &mut history, 0, needed);
        let (writes, story) = (Vec::new(), Vec::new());
        let (attached, gone) = (Set::new(), Set::new());
        let lists = vec![List::default(); NODES];
        Life { dirs, lists, needed, history, rw: 0, members, writes, attached, gone, story, _files: files }
    }

    fn begin_reign(&mut self, rw: usize) {
        self.rw = rw;
        self.attached.clear();
        self.members = reign(&self.dirs, &mut self.history, rw, self.needed);
    }

    fn keep(&mut self, node: usize, list: &List) {
        if list.version() > self.lists[node].version() {
            self.dirs[node]
                .set_members_with_formats(&WithFormats::new(list.clone(), Default::default()))
                .unwrap();
            self.lists[node].clone_from(list);
        }
    }

    /// It attaches, or hears what is new, and has the whole log then.
    fn follow(&mut self, node: usize, hears_of_members: bool) {
        let list = self.members.join(&hello(&self.dirs, node), NEWEST).unwrap().value;
        self.keep(node, &list);
        self.members.learnt(self.dirs[node].node(), list.revision);
        if hears_of_members {
            let list = self.members.list();
            self.keep(node, &list);
            self.members.learnt(self.dirs[node].node(), list.revision);
        }
        self.has_all_from_now_on(node);
        self.attached.insert(node);
    }

    fn has_all_from_now_on(&mut self, node: usize) {
        for write in &mut self.writes {
            write.insert(node);
        }
    }

    /// A write that is acknowledged as soon as it may be, with the ROs that were drawn. None can be without so many that count.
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

    /// As `headwater forget`: only once so many others have all there is.
    fn forget(&mut self, node: usize) {
        let has_all = |other: &usize| self.writes.iter().all(|write| write.contains(other));
        self.attached.remove(&node);
        if self.attached.iter().filter(|other| has_all(other)).count() >= self.needed {
            self.gone.insert(node);
            let id = self.dirs[node].node();
            self.members.expect_gone(id);
            assert!(self.members.forget(id).unwrap());
        }
    }

    /// Whether these, without the RW, may have one of them promoted. Gives the latest list that they have.
    fn may_promote(&self, pledged: &Set) -> Option<List> {
        let view = |node: &usize| {
            let mut view = NodeView::default();
            (view.id, view.name) = (self.dirs[*node].node(), node.to_string());
            (view.members, view.commit) =
                (self.lists[*node].clone(), Some(CommitMode::Received(self.needed as _)));
            view
        };
        let views: Vec<_> = pledged.iter().map(view).collect();
        let quorum = Quorum::of(views.iter());
        quorum.is_met_by(views.iter()).then_some(quorum.members)
    }

    /// Every set of nodes that is left when the RW is lost, and others with it.
    fn left(&self) -> impl Iterator<Item = Set> + '_ {
        let has_met_an_rw = |node: &usize| !self.lists[*node].nodes.is_empty();
        (1..1 << NODES).map(|bits| (0..NODES).filter(|node| bits & (1 << node) != 0).collect::<Set>()).filter(
            move |left| {
                !left.contains(&self.rw) && left.is_disjoint(&self.gone) && left.iter().all(has_met_an_rw)
            },
        )
    }

    fn check(&self) {
        for left in self.left().filter(|left| self.may_promote(left).is_some()) {
            let lost = self.writes.iter().find(|write| write.is_disjoint(&left));
            assert_eq!(lost, None, "{left:?} would go on without it\n{}", self.story.join("\n"));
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
    }
}

fn reign(dirs: &[Arc<DataDir>], history: &mut History, rw: usize, needed: usize) -> Members {
    let epoch = history.epoch().next();
    let (start, node) = (Lsn::new(epoch.get()), dirs[rw].node());
    let (previous_end, previous_chain, lease_ms) = (start, 0, 0);
    history.0.push(EpochStart { epoch, start, previous_end, previous_chain, lease_ms, node });
    let Hello { name, address, .. } = hello(dirs, rw);
    let own = Member { node, name, address, counts: false };
    let gate = FormatGate::new(dirs[rw].clone(), NEWEST);
    Members::open(dirs[rw].clone(), own, history, Arc::default(), gate, needed, true).unwrap()
}

#[test]
fn no_promotion_overlooks_a_write() {
    // Nothing here rests on the disk.
    turn_flushing_off();
    let (mut commits, mut promotions) = (0, 0);
    for seed in 0..80 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut life = Life::begin(1 + rng.usize(..2));
        for _ in 0..40 {
            let mut others: Vec<_> =
                (0..NODES).filter(|node| *node != life.rw && !life.gone.contains(node)).collect();
            rng.shuffle(&mut others);
            let Some(&node) = others.first() else { break };
            let what = match rng.u32(..20) {
                0..8 => {
                    let hears = rng.bool();
                    life.follow(node, hears);
                    format!("{node} follows, and hears of later members: {hears}")
                }
                8..16 => life.write(&others),
                16 => {
                    life.begin_reign(life.rw);
                    "the RW starts again".into()
                }
                17 => {
                    life.forget(node);
                    format!("{node} is forgotten")
                }
                _ => {
                    let left: Vec<_> = life.left().filter(|left| life.may_promote(left).is_some()).collect();
                    let Some(left) = rng.choice(left) else { continue };
                    let list = life.may_promote(&left).unwrap();
                    let to = *left.first().unwrap();
                    // It stands furthest, or as far.
                    life.has_all_from_now_on(to);
                    life.keep(to, &list);
                    life.begin_reign(to);
                    promotions += 1;
                    format!("{to} is promoted by {left:?}")
                }
            };
            life.story.push(what);
            life.lists[life.rw] = life.members.list();
            life.check();
        }
        commits += life.writes.len();
    }
    assert!(
        commits > 300 && promotions > 30,
        "{commits} commits, {promotions} promotions: too few to say anything"
    );
}

#[test]
fn f3_a_copy_does_not_replace_the_entry_of_an_attached_ro() {
    let life = Life::begin(1);
    let ro = life.members.replicas.add_fake(false);
    let copy = Hello { node: ro.node, ..hello(&life.dirs, 1) };
    let original = Hello { name: ro.name.clone(), address: ro.address.clone(), ..copy.clone() };
    let list = life.members.join(&original, NEWEST).unwrap();
    assert_eq!(list.value.nodes.len(), 2);
    assert_eq!(life.members.join(&copy, NEWEST).unwrap(), list);
}

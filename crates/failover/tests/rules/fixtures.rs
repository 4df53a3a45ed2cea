//! Clusters to decide about. Node `i` has the name `n<i>` and the address `host<i>`.

use headwater_failover::promotion::{Choice, Mode, Promise, Refusal, Request, Survey};
use headwater_failover::{NodeRole, NodeView, PromotionAttempt};
use headwater_protocol::order::Pledge;
use headwater_protocol::replication::{Member, Members};
use headwater_protocol::status::{FailoverStatus, LogPosition};
use headwater_protocol::{CommitMode, Epoch, LastRecord, Lsn};
use uuid::Uuid;

pub(crate) const FIRST: Epoch = Epoch::new(1);
pub(crate) const NEXT_TERM: Epoch = FIRST.next_term();

pub(crate) fn id(node: usize) -> Uuid {
    Uuid::from_u128(node as u128 + 1)
}

pub(crate) fn pledge(term: u64, attempt: usize) -> Pledge {
    Pledge { epoch: Epoch::new(term * Epoch::TERM), by: id(attempt) }
}

pub(crate) fn member(node: usize) -> Member {
    Member { node: id(node), name: format!("n{node}"), address: format!("host{node}"), counts: true }
}

/// A longer list is a later one.
pub(crate) fn members(n: usize) -> Members {
    Members { epoch: FIRST, revision: n as u64, nodes: (0..n).map(member).collect() }
}

/// A node with an empty data directory.
pub(crate) fn empty(node: usize) -> NodeView {
    let Member { node, name, address, .. } = member(node);
    let mut view = NodeView::default();
    (view.id, view.name, view.advertised, view.address) = (node, name, address.clone(), address);
    (view.cluster, view.keeps_log) = ("test".into(), true);
    view
}

/// A healthy cluster of `n` members that have committed LSN 100. Node 0 is the RW, and waits for `k` ROs by choice.
pub(crate) fn cluster(n: usize, k: usize) -> Vec<NodeView> {
    let view = |node| {
        let mut view = empty(node);
        (view.cluster_id, view.epoch, view.members) = (Some(Uuid::max()), FIRST, members(n));
        view.commit = Some(if k == 0 { CommitMode::Local } else { CommitMode::Received(k as u8) });
        match node {
            0 => (view.role, view.followers) = (NodeRole::Rw, n - 1),
            _ => (view.upstream, view.attached) = (Some("host0".into()), true),
        }
        set_log(&mut view, 100, 100);
        view.log.annotations.commit_auto = Some(false);
        view
    };
    (0..n).map(view).collect()
}

/// Every *n* and *k* with 0 < *k* < *n* <= 6.
pub(crate) fn sizes() -> impl Iterator<Item = (usize, usize)> {
    (2..=6).flat_map(|n| (1..n).map(move |k| (n, k)))
}

/// The items whose bits are set.
pub(crate) fn subset<T: Clone>(items: &[T], bits: u32) -> Vec<T> {
    (0..items.len()).filter(|at| bits >> at & 1 == 1).map(|at| items[at].clone()).collect()
}

pub(crate) fn changed(node: &NodeView, change: impl FnOnce(&mut NodeView)) -> NodeView {
    let mut node = node.clone();
    change(&mut node);
    node
}

/// A copy of the node's disk under another name and address.
pub(crate) fn copy_of(node: &NodeView) -> NodeView {
    changed(node, |copy| {
        (copy.name, copy.address, copy.advertised) = ("copy".into(), "far".into(), "far".into())
    })
}

pub(crate) fn log(node: &mut NodeView) -> &mut FailoverStatus {
    &mut node.log
}

/// Gives the node a log of the first epoch.
pub(crate) fn set_log(node: &mut NodeView, committed: u64, end: u64) {
    let at = |lsn| LogPosition::new(FIRST, id(0), Lsn::new(lsn));
    (log(node).committed, log(node).epochs) = (Some(at(committed)), vec![at(end)]);
}

/// Appends an uncommitted epoch of the node `rw`.
pub(crate) fn start_epoch(node: &mut NodeView, epoch: Epoch, rw: usize) {
    node.epoch = epoch;
    log(node).epochs.push(LogPosition::new(epoch, id(rw), Lsn::new(1000)));
}

pub(crate) fn last(node: &NodeView) -> LastRecord {
    let end = node.log.epochs.last().unwrap();
    LastRecord { epoch: end.epoch, lsn: end.lsn, ..LastRecord::default() }
}

pub(crate) fn promises(nodes: &[NodeView]) -> Vec<Promise> {
    nodes
        .iter()
        .map(|node| Promise::new(changed(node, |node| node.role = NodeRole::Ro), last(node)))
        .collect()
}

pub(crate) fn plan(
    mode: Mode,
    target: Option<&str>,
    nodes: &[NodeView],
) -> Result<PromotionAttempt, Refusal> {
    PromotionAttempt::plan(
        &Request::new(mode, target.map(Into::into), Epoch::NONE),
        Survey::new(nodes.into()),
        id(99),
    )
}

/// An attempt in which all of `nodes` respond and cooperate.
pub(crate) fn promote(mode: Mode, target: Option<&str>, nodes: &[NodeView]) -> Result<Choice, Refusal> {
    let mut attempt = plan(mode, target, nodes)?;
    if let Some(end) = attempt.rw_to_step_down().map(last) {
        attempt.stepped_down(end);
    }
    attempt.choose(&promises(&Vec::from_iter(attempt.voters().cloned())))
}

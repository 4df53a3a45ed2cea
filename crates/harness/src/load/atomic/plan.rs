//! Chooses a writer's next commit from the state that it last read.
//!
//! [`Writer`](super::Writer) settles unknown outcomes by resending. Two properties of these commits allow that:
//!
//! - A commit that can take effect starts with a condition on the writer's private shard, and changes that shard.
//! - A commit that fails once fails for ever. Its conditions name states that were read, which never return, and it
//!   writes a shard that can be deleted only under a condition, or right above its tombstone.

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use headwater_protocol::commit::{Commit, Condition};
use headwater_protocol::{Lsn, Seqno, ShardInfo, ShardName};

use super::{private_shard, shared_shards};
use crate::history::atomic::MODELLED;

/// A shard with more entries is truncated.
const ENTRIES_MAX: u64 = 24;
/// More than a prefix watch sends with a shard's state. One such entry fits a commit of 8 KiB.
const LARGE_BYTES: usize = 4500;

/// The request that carries a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Request {
    Commit,
    /// The commit has one head condition and one append.
    CompareAndSet,
    /// The commit has one [`Commit::begin`].
    Begin,
}

pub(super) struct Plan {
    pub(super) commit: Commit,
    pub(super) request: Request,
    /// False for a stale write, and for a commit without operations.
    pub(super) may_write: bool,
}

pub(super) struct Planner {
    pub(super) private: ShardName,
    shared: Vec<ShardName>,
    writer: usize,
    /// The last states read, and their LSN.
    states: BTreeMap<ShardName, ShardInfo>,
    read_at: Lsn,
    /// The last tombstone read of each shared shard, even if it has been recreated since.
    tombstones: BTreeMap<ShardName, Seqno>,
    entries: u64,
}

impl Planner {
    pub(super) fn new(writer: usize) -> Planner {
        Planner {
            private: private_shard(writer),
            shared: shared_shards(),
            writer,
            states: BTreeMap::new(),
            read_at: Lsn::ZERO,
            tombstones: BTreeMap::new(),
            entries: 0,
        }
    }

    /// The shards that [`Planner::observe`] needs, the private one first.
    pub(super) fn shards(&self) -> Vec<ShardName> {
        [&self.private].into_iter().chain(&self.shared).cloned().collect()
    }

    pub(super) fn observe(&mut self, states: impl Iterator<Item = ShardInfo>, lsn: Lsn) {
        for state in states {
            if state.deleted && state.name != self.private {
                self.tombstones.insert(state.name.clone(), state.head);
            }
            self.states.insert(state.name.clone(), state);
        }
        self.read_at = lsn;
    }

    /// The LSN of the private shard's last change.
    pub(super) fn private_version(&self) -> Lsn {
        self.states.get(&self.private).map_or(Lsn::ZERO, |state| state.lsn)
    }

    /// The private shard's state must be current.
    pub(super) fn next(&mut self, rng: &mut Rng) -> Plan {
        let special = match rng.u32(..16) {
            0 | 1 => self.stale_write(rng),
            2 => self.compare_and_set(rng),
            3 => self.removal(rng),
            4 => Some(self.validation(rng)),
            _ => None,
        };
        special.unwrap_or_else(|| self.multi_shard(rng))
    }

    fn multi_shard(&mut self, rng: &mut Rng) -> Plan {
        let mut commit = self.guarded();
        let mut shards = self.shards();
        shards.retain(|shard| *shard == self.private || rng.bool());
        rng.shuffle(&mut shards);
        for shard in &shards {
            commit = self.change(commit, shard, rng);
        }
        match rng.u32(..20) {
            0 => commit = commit.truncate(&self.shared[0], Seqno::MAX),
            1 | 2 => commit.conditions.push(self.prefix_unchanged()),
            3 => commit = commit.append(&self.shared[1].clone(), self.data(LARGE_BYTES)),
            _ => {}
        }
        Plan { commit, request: Request::Commit, may_write: true }
    }

    fn change(&mut self, mut commit: Commit, shard: &ShardName, rng: &mut Rng) -> Commit {
        let may_delete = self.shared[2..].contains(shard);
        let Some(state) = self.states.get(shard).cloned() else {
            let (commit, data) = (commit.if_head(shard, None), self.data(0));
            return if rng.bool() { commit.append(shard, data) } else { commit.begin(shard, seqno(5), data) };
        };
        let above_head = seqno(state.head.get() + rng.u64(1..4));
        if state.deleted {
            if state.head.next() != Some(above_head) {
                commit.conditions.push(unchanged(&state, rng));
            }
            return commit.recreate(shard, above_head, self.data(0));
        }
        if may_delete || (*shard != self.private && rng.u32(..3) == 0) {
            commit.conditions.push(unchanged(&state, rng));
        }
        match rng.u32(..8) {
            0 | 1 if may_delete => return commit.delete(shard),
            2 if may_delete => return commit.delete(shard).recreate(shard, above_head, self.data(0)),
            _ => {}
        }
        for _ in 0..rng.u32(1..4) {
            commit = commit.append(shard, self.data(rng.usize(..100)));
        }
        if state.entries() > ENTRIES_MAX {
            // Sometimes the cut removes all earlier entries, and relies on the appends before it.
            commit = commit.truncate(shard, seqno(state.head.get() + 1 - rng.u64(..ENTRIES_MAX / 2)));
        }
        commit
    }

    /// A commit that adds no entry, which the memory quota must allow.
    fn removal(&self, rng: &mut Rng) -> Option<Plan> {
        self.live(&self.private)?;
        let mut commit = self.guarded().delete(&self.private);
        if let Some(state) = self.live(&self.shared[rng.usize(..2)]).filter(|_| rng.bool()) {
            commit = commit.truncate(&state.name, seqno(rng.u64(state.lo.get()..=state.head.get())));
        }
        Some(Plan { commit, request: Request::Commit, may_write: true })
    }

    fn compare_and_set(&mut self, rng: &mut Rng) -> Option<Plan> {
        let head = self.live(&self.private)?.head;
        let data = self.data(rng.usize(..100));
        let commit = Commit::new().if_head(&self.private, Some(head)).append(&self.private, data);
        Some(Plan { commit, request: Request::CompareAndSet, may_write: true })
    }

    /// A write by a client that has missed a deletion.
    fn stale_write(&mut self, rng: &mut Rng) -> Option<Plan> {
        let data = self.data(0);
        let (shard, head) = rng.choice(&self.tombstones)?;
        let either = |request, rng: &mut Rng| if rng.bool() { request } else { Request::Commit };
        let (commit, request) = match rng.u32(..4) {
            0 => (Commit::new().recreate(shard, *head, data), Request::Commit),
            1 => (
                Commit::new().begin(shard, seqno(rng.u64(..2) * (head.get() + 1)), data),
                either(Request::Begin, rng),
            ),
            kind => {
                let commit = Commit::new().if_head(shard, (kind == 2).then_some(*head)).append(shard, data);
                (commit, either(Request::CompareAndSet, rng))
            }
        };
        Some(Plan { commit, request, may_write: false })
    }

    fn validation(&self, rng: &mut Rng) -> Plan {
        let mut commit = Commit::new();
        commit.conditions.extend(self.states.values().map(|state| unchanged(state, rng)));
        commit.conditions.push(self.prefix_unchanged());
        rng.shuffle(&mut commit.conditions);
        Plan { commit, request: Request::Commit, may_write: false }
    }

    fn guarded(&self) -> Commit {
        let mut commit = Commit::new();
        commit
            .conditions
            .push(Condition::Version { shard: self.private.clone(), lsn: self.private_version() });
        commit
    }

    fn prefix_unchanged(&self) -> Condition {
        Condition::PrefixUnchanged { prefix: format!("{MODELLED}shared/"), since: self.read_at }
    }

    fn live(&self, shard: &ShardName) -> Option<&ShardInfo> {
        self.states.get(shard).filter(|state| !state.deleted)
    }

    /// Unique data of at least `bytes` bytes.
    fn data(&mut self, bytes: usize) -> Bytes {
        self.entries += 1;
        let mut data = format!("{}/{}/", self.writer, self.entries).into_bytes();
        data.resize(data.len().max(bytes), b'.');
        data.into()
    }
}

fn unchanged(state: &ShardInfo, rng: &mut Rng) -> Condition {
    let shard = state.name.clone();
    if state.deleted || rng.bool() {
        Condition::Version { shard, lsn: state.lsn }
    } else {
        Condition::Head { shard, expected: Some(state.head) }
    }
}

fn seqno(number: u64) -> Seqno {
    Seqno::new(number).expect("the workload's seqnos are small")
}

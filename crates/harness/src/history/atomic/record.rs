//! Adds the atomic workload's calls to a [`History`].

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_protocol::feed::ChangeKind;
use headwater_protocol::response::Reflects;
use headwater_protocol::{Consistency, Entry, EntryMeta, Lsn, Seqno, ShardName};

use super::{APPENDED, Call, Counts, FeedStep, MODELLED, Seen, Violation, Watched, What, check};
use crate::history::{History, Recorded, Recorder, Sees};

#[derive(Default)]
pub(in crate::history) struct Calls {
    ended: Vec<Arc<Call>>,
    /// When each write without a definite outcome began.
    unsettled: BTreeMap<u64, Duration>,
    /// The contents of each [`What::Meta`] in `ended`.
    metas: BTreeSet<(ShardName, Seqno, Option<EntryMeta>)>,
}

/// A write in progress. If it is dropped, the write stays unsettled.
pub(crate) struct Unsettled(u64);

impl History {
    /// Checks the atomic workload's calls so far. Returns their counts, and the violations.
    pub fn check_atomic(&self) -> (Counts, Vec<Violation>) {
        let (calls, unsettled): (_, Vec<_>) = {
            let calls = &self.lock().atomic;
            (calls.ended.clone(), calls.unsettled.values().copied().collect())
        };
        let evicts = self.lock().evicts;
        check::check(&calls, &unsettled, evicts)
    }

    /// Declares that the nodes evict entries. A truncated shard's size is then checked as an upper bound (H1).
    pub fn expect_eviction(&self) {
        self.lock().evicts = true;
    }

    /// Counts the atomic workload's calls so far, without checking them.
    pub fn atomic_counts(&self) -> Counts {
        let calls = &self.lock().atomic;
        Counts { unsettled: calls.unsettled.len() as u64, ..check::count(&calls.ended) }
    }

    pub(in crate::history) fn write_atomic_to(&self, to: &mut impl Write) -> io::Result<()> {
        let calls = self.lock().atomic.ended.clone();
        calls.iter().try_for_each(|call| writeln!(to, "{call}"))
    }
}

impl Recorder {
    pub(crate) fn now(&self) -> Duration {
        self.history.start.elapsed()
    }

    /// Call this before a write's first attempt.
    pub(crate) fn begin_write(&self) -> Unsettled {
        let mut recorded = self.history.lock();
        recorded.sent += 1;
        let number = recorded.sent;
        recorded.atomic.unsettled.insert(number, self.now());
        Unsettled(number)
    }

    pub(crate) fn end_write(&self, write: Unsettled, what: What) {
        let mut recorded = self.history.lock();
        let began = recorded.atomic.unsettled.remove(&write.0).expect("a write ends once");
        self.push(&mut recorded, began, what);
    }

    /// Records a read that was sent at `began` and must satisfy `consistency`.
    pub(crate) fn saw(&self, began: Duration, consistency: Consistency, mut seen: Seen, reflects: Reflects) {
        let mut recorded = self.history.lock();
        // The history must not keep whole receive buffers alive.
        match &mut seen {
            Seen::Head { shard, entry } => recorded.share(shard, entry.as_mut_slice()),
            Seen::Scan { shard, entries, .. } | Seen::Tail { shard, entries, .. } => {
                recorded.share(shard, entries);
            }
            Seen::Heads(shards) => {
                let heads = shards.iter_mut().filter_map(|(_, state)| state.as_mut()?.head_data.as_mut());
                heads.for_each(|data| *data = Bytes::copy_from_slice(data));
            }
            Seen::View(shards) => {
                shards
                    .iter_mut()
                    .for_each(|(shard, head, _)| recorded.share(shard, std::slice::from_mut(head)));
            }
            Seen::List { .. } => {}
        }
        let follows = match consistency {
            Consistency::Strong => None,
            Consistency::AtLeast(lsn) => Some(lsn),
            Consistency::Eventual | Consistency::Bounded(_) => Some(Lsn::ZERO),
        };
        self.push(&mut recorded, began, What::Read { follows, seen, reflects });
    }

    /// Records a head or a scan of one of the workload's shards.
    pub(in crate::history) fn saw_shard(
        &self,
        began: Duration,
        shard: ShardName,
        consistency: Consistency,
        sees: Sees,
        reflects: Reflects,
    ) {
        if shard.as_str().starts_with(MODELLED) || shard.as_str() == APPENDED {
            let seen = match sees {
                Sees::Head(entry) => Seen::Head { shard, entry },
                Sees::Scan { from, entries, more } => Seen::Scan { shard, from, entries, more },
            };
            self.saw(began, consistency, seen, reflects);
        }
    }

    /// Records the metadata that a node reported for an entry.
    pub(crate) fn saw_meta(&self, shard: &ShardName, seqno: Seqno, meta: Option<EntryMeta>) {
        let mut recorded = self.history.lock();
        if recorded.atomic.metas.insert((shard.clone(), seqno, meta)) {
            self.push(&mut recorded, self.now(), What::Meta { shard: shard.clone(), seqno, meta });
        }
    }

    pub(crate) fn watched(&self, mut step: Watched) {
        let mut recorded = self.history.lock();
        if let Watched::Entry(shard, entry) = &mut step {
            recorded.share(shard, std::slice::from_mut(entry));
        }
        self.push(&mut recorded, self.now(), What::Watch(step));
    }

    pub(crate) fn saw_feed(&self, mut step: FeedStep) {
        if let FeedStep::Batch { changes, .. } | FeedStep::Part(changes) = &mut step {
            for change in changes {
                let mut entry = Entry { seqno: change.seqno, data: Bytes::copy_from_slice(&change.data) };
                if change.kind == ChangeKind::Append {
                    self.saw_meta(&change.shard, change.seqno, change.meta);
                    self.history.lock().share(&change.shard, std::slice::from_mut(&mut entry));
                }
                change.data = entry.data;
            }
        }
        self.push(&mut self.history.lock(), self.now(), What::Feed(step));
    }

    fn push(&self, recorded: &mut Recorded, began: Duration, what: What) {
        let call = Call { who: self.who.clone(), began, ended: self.now(), what };
        recorded.atomic.ended.push(Arc::new(call));
    }
}

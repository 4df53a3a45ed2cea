//! Checks the steps of each client's feed.
//!
//! A shard loses its entries oldest first. Of those that a feed skips, it is therefore enough to check the last.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::feed::{ChangeKind, FeedChange, FeedGap};
use headwater_protocol::{Lsn, Seqno, ShardName};

use super::model::{Model, Removal};
use super::{Call, FeedStep, MODELLED, Rule, Violation, What};

/// How far a feed has come in one shard. Each field is a last seqno.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// Delivered, or before the start.
    entry: Option<Seqno>,
    /// Named by a delivered removal, or by one before the start.
    removal: Option<Seqno>,
    /// Named by a gap.
    gap: Option<Seqno>,
}

#[derive(Default)]
struct Feed {
    shards: BTreeMap<ShardName, Progress>,
    /// The sort key of the last change.
    last: Option<(Lsn, u16, ShardName, Seqno)>,
    /// It has passed all commits up to this LSN.
    passed: Lsn,
    /// The LSN that its current request must reflect.
    floor: Lsn,
    /// If it started at the beginning: the LSN up to which removals certainly preceded it.
    beginning: Option<Lsn>,
    /// Removals that were sent later cannot have preceded it.
    first_response: Option<Duration>,
}

/// Returns the first violation. Later steps would only repeat it.
pub(super) fn check(model: &Model, calls: &[Arc<Call>]) -> Option<Violation> {
    let with_meta = calls.iter().filter_map(|call| match call.what {
        What::Meta { meta, .. } => Some(meta?.lsn),
        _ => None,
    });
    let format_3 = with_meta.min().unwrap_or(Lsn::new(u64::MAX));
    let (mut feeds, mut known) = (BTreeMap::<&str, Feed>::new(), Lsn::ZERO);
    calls.iter().find_map(|call| {
        known = known.max(call.committed_lsn().unwrap_or_default());
        let What::Feed(step) = &call.what else { return None };
        let feed = feeds.entry(&call.who).or_default();
        let checked = Check { model, feed, format_3, now: call.ended }.step(step, known);
        checked.err().map(|why| call.violates(Rule::Feed, why))
    })
}

struct Check<'a> {
    model: &'a Model,
    feed: &'a mut Feed,
    /// Earlier removals may precede log format 3, and are then in no feed.
    format_3: Lsn,
    now: Duration,
}

impl Check<'_> {
    /// `known` is the largest LSN that any client has seen.
    fn step(&mut self, step: &FeedStep, known: Lsn) -> Result<(), String> {
        let floor = |is_strong: &bool| if *is_strong { known } else { Lsn::ZERO };
        self.feed.first_response.get_or_insert(self.now);
        match step {
            FeedStep::Started { after, is_strong } => self.start(*after, floor(is_strong)),
            FeedStep::Resumed { is_strong } => self.feed.floor = floor(is_strong),
            FeedStep::Gap(gap) => self.gap(gap)?,
            FeedStep::Part(changes) => changes.iter().try_for_each(|change| self.change(change))?,
            FeedStep::Batch { changes, lsn, caught_up } => {
                changes.iter().try_for_each(|change| self.change(change))?;
                if !changes.is_empty() {
                    self.pass(*lsn)?;
                }
                if *caught_up {
                    self.pass(self.feed.floor.max(*lsn))
                        .map_err(|why| format!("the feed caught up, but {why}"))?;
                }
                // Not the floor: a removal can hide commits after the position, which another node then has in its WAL.
                if *caught_up || !changes.is_empty() {
                    self.feed.passed = self.feed.passed.max(*lsn);
                }
            }
            FeedStep::Failed(why) => return Err(format!("the feed failed: {why}")),
        }
        Ok(())
    }

    fn start(&mut self, after: Option<Lsn>, floor: Lsn) {
        let passed = after.unwrap_or_default();
        let shards = self.model.list(MODELLED, passed).map(|state| {
            let removal = self.removed_at(&state.name, passed);
            (state.name.clone(), Progress { entry: Some(state.head), removal, gap: None })
        });
        let beginning = after.is_none().then_some(floor);
        *self.feed = Feed { shards: shards.collect(), passed, floor, beginning, ..Feed::default() };
    }

    fn change(&mut self, change: &FeedChange) -> Result<(), String> {
        let FeedChange { kind, shard, seqno, data, meta, .. } = change;
        let (lsn, step, seqno) = (change.lsn(), meta.map_or(0, |meta| meta.step), *seqno);
        let wrong = |why| Err(format!("{kind:?} {seqno} of {shard}, step {step} at LSN {lsn}, {why}"));
        let previous = self.feed.last.replace((lsn, step, shard.clone(), seqno));
        if previous >= self.feed.last {
            return wrong("is repeated or out of order");
        }
        if self.feed.passed > Lsn::ZERO && lsn <= self.feed.passed {
            return wrong("is repeated or out of order: the feed has passed its commit");
        }
        if *kind == ChangeKind::Append {
            let is_moved = meta.is_some() && self.model.origin(shard, seqno) != Some((lsn, step));
            if is_moved || self.model.written(shard, seqno) != Some(data) {
                return wrong("matches no commit");
            }
            // O5: the WAL has removed entries. A feed from the beginning omits them, unless their shard loses more.
            let before = self.feed.beginning.and_then(|lsn| self.removed_at(shard, lsn));
            if Some(seqno) <= before && self.sent_by(shard, self.now).map(|removal| removal.last) == before {
                return wrong("was removed before the request");
            }
            self.model.previous(shard, seqno).map_or(Ok(()), |previous| self.require(shard, previous))?;
            self.progress(shard).entry = Some(seqno);
        } else {
            let removal = Removal { lsn, step, last: seqno, is_delete: *kind == ChangeKind::Delete };
            if self.model.removal(shard, |removal| removal.last <= seqno) != Some(removal) {
                return wrong("matches no commit");
            }
            self.progress(shard).removal = Some(seqno);
        }
        Ok(())
    }

    /// Checks that nothing up to `lsn` is missing. That includes the rest of a commit.
    fn pass(&mut self, lsn: Lsn) -> Result<(), String> {
        if self.feed.last.as_ref().is_some_and(|(last, ..)| *last > lsn) {
            return Err("the position precedes a delivered change".into());
        }
        for state in self.model.list(MODELLED, lsn) {
            self.require(&state.name, state.head)?;
            if let Some(removal) = self.sent_by(&state.name, self.now)
                && (self.format_3..=lsn).contains(&removal.lsn)
                && self.progress(&state.name).removal != Some(removal.last)
            {
                return Err(format!("the latest removal of {} is missing: {removal:?}", state.name));
            }
        }
        Ok(())
    }

    fn require(&mut self, shard: &ShardName, seqno: Seqno) -> Result<(), String> {
        let Progress { entry, gap, .. } = *self.progress(shard);
        let began = self.feed.beginning.and(self.feed.first_response);
        let removed = began.and_then(|began| Some(self.sent_by(shard, began)?.last));
        if Some(seqno) > entry.max(gap).max(removed) {
            return Err(format!("entry {seqno} of {shard} is missing"));
        }
        Ok(())
    }

    fn gap(&mut self, gap: &FeedGap) -> Result<(), String> {
        let mut is_loss = false;
        for (shard, last) in &gap.shards {
            let removal = self.model.removal(shard, |removal| removal.last <= *last);
            let is_new = |lsn| Some(lsn) > self.feed.beginning && self.model.sent(lsn) <= self.now;
            if !removal.is_some_and(|removal| removal.last == *last && is_new(removal.lsn)) {
                return Err(format!("no removal since the feed's start ends at entry {last} of {shard}"));
            }
            let progress = self.progress(shard);
            progress.gap = progress.gap.max(Some(*last));
            is_loss |= progress.entry < Some(*last);
        }
        if gap.is_certain && !is_loss {
            return Err("the feed had passed all entries of this gap".into());
        }
        Ok(())
    }

    fn progress(&mut self, shard: &ShardName) -> &mut Progress {
        self.feed.shards.entry(shard.clone()).or_default()
    }

    fn removed_at(&self, shard: &ShardName, lsn: Lsn) -> Option<Seqno> {
        Some(self.model.removal(shard, |removal| removal.lsn <= lsn)?.last)
    }

    /// A removal that was sent by `time`, and is at or after each one that had taken effect by then.
    fn sent_by(&self, shard: &ShardName, time: Duration) -> Option<Removal> {
        self.model.removal(shard, |removal| self.model.sent(removal.lsn) <= time)
    }
}

//! A prefix watch's position in each shard, and the history that led to it. No I/O.

use std::collections::{BTreeMap, VecDeque};

use headwater_protocol::text::Name;
use headwater_protocol::{Entry, Lsn, Seqno, ShardInfo, ShardName};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::event::{Gap, PrefixEvent};
use super::states::{Checksums, States};
use crate::watch::cursor::{RECENT_BYTES_MAX, RECENT_ENTRIES_MAX};

/// The version of the serialized form.
const FORMAT: u32 = 1;

/// The position of a [`PrefixWatch`](super::PrefixWatch): one seqno per shard, and checksums of recent entries.
///
/// It is valid on every node. Serialize it with serde to continue after a restart.
///
/// It grows with the number of shards. In return, a watch can resume for as long as the entries exist, and
/// nodes keep no history.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "Stored")]
pub struct PrefixCursor {
    format: u32,
    prefix: String,
    /// Where a new watch starts; `None` once [`Step::Start`] has set the initial positions in `shards`.
    start: Option<Start>,
    shards: BTreeMap<ShardName, Position>,
    /// The last delivered entries, oldest first.
    recent: VecDeque<Recent<ShardName>>,
    #[serde(skip)]
    recent_bytes: u64,
}

/// A cursor before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    format: u32,
    prefix: String,
    start: Option<Start>,
    shards: BTreeMap<String, Position>,
    recent: Vec<Recent<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Start {
    Existing,
    Now,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// The next seqno to deliver. It exceeds [`Seqno::MAX`] after that entry.
    next: u64,
    /// Whether the shard was deleted at `next - 1`, and the deletion was delivered or preceded the watch.
    deleted: bool,
    /// The shard's LSN when this position was set. If it differs on resuming, the watch verifies `checksum`.
    lsn: Lsn,
    /// The checksum of entry `next - 1`, if known.
    checksum: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Recent<S> {
    shard: S,
    seqno: u64,
    bytes: u32,
    checksum: u64,
}

/// A move of the cursor. The watch's task and its consumer apply the same steps, each to its own cursor.
pub(super) enum Step {
    /// The initial positions. They are set all at once, so a cursor can be saved after any event.
    Start(BTreeMap<ShardName, Position>),
    /// An event, and the LSN of the shard state or snapshot from which it was derived.
    Event(PrefixEvent, Lsn),
    Gap(Gap),
    /// The tombstones of these names, which the cursor has passed, have expired.
    Forget(Vec<ShardName>),
}

/// An entry's checksum. It is stable across releases, and has 53 bits so that any JSON library preserves it.
pub(super) fn checksum(data: &[u8]) -> u64 {
    xxh3_64(data) >> 11
}

impl PrefixCursor {
    /// Starts with the entries that exist when the watch reaches a node. Earlier truncations and deletions are not
    /// reported.
    pub fn new(prefix: impl Into<String>) -> PrefixCursor {
        PrefixCursor {
            format: FORMAT,
            prefix: prefix.into(),
            start: Some(Start::Existing),
            shards: BTreeMap::new(),
            recent: VecDeque::new(),
            recent_bytes: 0,
        }
    }

    /// Starts after the entries that exist when the watch reaches a node. The first event, a
    /// [`PrefixEvent::Complete`], marks that moment.
    pub fn from_now(prefix: impl Into<String>) -> PrefixCursor {
        PrefixCursor { start: Some(Start::Now), ..PrefixCursor::new(prefix) }
    }

    /// The prefix of the watched names; empty for all.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The shard's next seqno to deliver; none if the watch has not seen the shard, or has passed the largest seqno.
    pub fn next_seqno(&self, shard: &ShardName) -> Option<Seqno> {
        Seqno::new(self.shards.get(shard)?.next).ok()
    }

    /// Whether a watch has reached a node with this cursor, and has fixed its starting positions.
    pub fn has_started(&self) -> bool {
        self.start.is_none()
    }

    /// The first step of a new cursor, given the states of the whole prefix.
    pub(super) fn start(&self, states: &States) -> Option<Step> {
        let start = self.start?;
        let position = |state: &ShardInfo| {
            let is_past = state.deleted || start == Start::Now;
            Position {
                next: if is_past { state.head.get() + 1 } else { state.lo.get() },
                deleted: state.deleted,
                lsn: state.lsn,
                checksum: state.head_data.as_deref().filter(|_| is_past).map(checksum),
            }
        };
        Some(Step::Start(states.iter().map(|(name, state)| (name.clone(), position(state))).collect()))
    }

    /// The first seqno up to the state's head that the cursor has not passed.
    pub(super) fn pending(&self, state: &ShardInfo) -> Option<Seqno> {
        let next = self.shards.get(&state.name).map_or(0, |position| position.next);
        Seqno::new(next).ok().filter(|next| *next <= state.head)
    }

    /// Whether `state` is an unreported tombstone. False while entries are [pending](Self::pending).
    pub(super) fn is_new_tombstone(&self, state: &ShardInfo) -> bool {
        let is_at_end = |position: &Position| !position.deleted && position.next == state.head.get() + 1;
        state.deleted && self.shards.get(&state.name).is_some_and(is_at_end)
    }

    /// Whether the cursor has passed a tombstone that no longer exists, if the name has `state` at `lsn` (T6).
    pub(super) fn has_expired(&self, shard: &ShardName, state: Option<&ShardInfo>, lsn: Lsn) -> bool {
        self.shards.get(shard).filter(|position| position.deleted && position.lsn < lsn).is_some_and(
            |position| state.is_none_or(|state| state.lsn > position.lsn && state.lo.get() < position.next),
        )
    }

    /// The names that [have expired](Self::has_expired), given the states of the whole prefix.
    pub(super) fn expired(&self, states: &States, lsn: Lsn) -> Vec<ShardName> {
        self.shards.keys().filter(|name| self.has_expired(name, states.get(*name), lsn)).cloned().collect()
    }

    /// The step that reports the entries `first..=last` as missing, and moves past them.
    pub(super) fn gap(&self, shard: &ShardName, first: Seqno, last: Seqno) -> Step {
        let maybe_unwritten = self.shards.get(shard).is_none_or(|position| position.deleted);
        Step::Gap(Gap { shard: shard.clone(), first, last, maybe_unwritten })
    }

    pub(super) fn apply(&mut self, step: &Step) {
        match step {
            Step::Start(positions) => (self.start, self.shards) = (None, positions.clone()),
            Step::Gap(gap) => {
                self.set(&gap.shard, Position { next: gap.last.get() + 1, ..Position::default() })
            }
            &Step::Event(PrefixEvent::Deleted { ref shard, head }, lsn) => {
                self.set(shard, Position { next: head.get() + 1, deleted: true, lsn, checksum: None });
            }
            &Step::Event(PrefixEvent::Entry { ref shard, entry: Entry { seqno, ref data } }, lsn) => {
                let (seqno, checksum) = (seqno.get(), checksum(data));
                self.set(shard, Position { next: seqno + 1, deleted: false, lsn, checksum: Some(checksum) });
                self.remember(Recent { shard: shard.clone(), seqno, bytes: data.len() as u32, checksum });
            }
            Step::Forget(shards) => {
                shards.iter().for_each(|shard| _ = self.shards.remove(shard));
                self.recent.retain(|entry| self.shards.contains_key(&entry.shard));
                self.recent_bytes = self.recent.iter().map(|entry| u64::from(entry.bytes)).sum();
            }
            Step::Event(PrefixEvent::Complete { .. }, _) => {}
        }
    }

    fn set(&mut self, shard: &ShardName, position: Position) {
        self.shards.insert(shard.clone(), position);
    }

    fn remember(&mut self, entry: Recent<ShardName>) {
        self.recent_bytes += u64::from(entry.bytes);
        self.recent.push_back(entry);
        while self.recent.len() > 1
            && (self.recent.len() > RECENT_ENTRIES_MAX as usize
                || self.recent_bytes > RECENT_BYTES_MAX.into())
            && let Some(oldest) = self.recent.pop_front()
        {
            self.recent_bytes -= u64::from(oldest.bytes);
        }
    }

    /// A shard in which the cursor is ahead of these states of the whole prefix.
    pub(super) fn first_ahead(&self, states: &States) -> Option<&ShardName> {
        let is_ahead = |position: &Position, state: Option<&ShardInfo>| match state {
            None => position.next > 0,
            Some(state) if position.deleted && !state.deleted => state.lo.get() < position.next,
            Some(state) => state.head.get() + 1 < position.next,
        };
        self.shards
            .iter()
            .find(|(name, position)| is_ahead(position, states.get(*name)))
            .map(|(name, _)| name)
    }

    /// A shard whose head the cursor has passed with other data. After a rollback, the shard's LSN can be the same (E6).
    pub(super) fn first_other_head(&self, states: &States, heads: &Checksums) -> Option<&ShardName> {
        let differs = |name: &ShardName, position: &Position| {
            let is_at_head = states.get(name)?.head.get() + 1 == position.next;
            Some(is_at_head && position.checksum? != (*heads.get(name)?)?)
        };
        self.shards
            .iter()
            .find(|(name, position)| differs(name, position) == Some(true))
            .map(|(name, _)| name)
    }

    /// The checksums to compare with a node that has these states, by shard and seqno. Removed entries are left out.
    pub(super) fn checksums(&self, states: &States) -> BTreeMap<ShardName, BTreeMap<u64, u64>> {
        let recent = self.recent.iter().map(|entry| (&entry.shard, entry.seqno, entry.checksum));
        let changed = self.shards.iter().filter_map(|(name, position)| {
            let last = (name, position.next.checked_sub(1)?, position.checksum?);
            (states.get(name)?.lsn != position.lsn).then_some(last)
        });
        let mut checksums = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (name, seqno, checksum) in recent.chain(changed) {
            if states.get(name).is_some_and(|state| !state.deleted && state.lo.get() <= seqno) {
                checksums.entry(name.clone()).or_default().insert(seqno, checksum);
            }
        }
        checksums
    }
}

impl TryFrom<Stored> for PrefixCursor {
    type Error = String;

    fn try_from(stored: Stored) -> Result<PrefixCursor, String> {
        if stored.format != FORMAT {
            return Err(format!(
                "the cursor has format {}, but this client supports {FORMAT}",
                stored.format
            ));
        }
        if stored.start.is_some() && !stored.shards.is_empty() {
            return Err("the cursor has positions, but has not started".into());
        }
        let mut cursor = PrefixCursor { start: stored.start, ..PrefixCursor::new(stored.prefix) };
        for (name, position) in stored.shards {
            if !name.starts_with(&cursor.prefix) || position.next > Seqno::MAX.get() + 1 {
                return Err(format!("the cursor has an invalid position for shard {}", Name(&name)));
            }
            cursor.set(&ShardName::new(&name).map_err(|error| error.to_string())?, position);
        }
        for Recent { shard, seqno, bytes, checksum } in stored.recent {
            let passed =
                cursor.shards.get_key_value(shard.as_str()).filter(|(_, position)| seqno < position.next);
            let (shard, _) = passed
                .ok_or_else(|| format!("the cursor has not passed entry {seqno} of {}", Name(&shard)))?;
            cursor.remember(Recent { shard: shard.clone(), seqno, bytes, checksum });
        }
        Ok(cursor)
    }
}

#[cfg(test)]
mod tests;

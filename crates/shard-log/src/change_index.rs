//! Finds the shards that have changed since an LSN, or that retention must visit, without visiting the others (C5).
//!
//! The sorted names are cut into blocks of a few dozen. Each block has a [`Summary`], and so has each group of blocks.

mod starts;

use headwater_protocol::Lsn;

use starts::Starts;

/// A block is split when it exceeds the first number of names, and joins a neighbour below the second.
const NAMES_MAX: usize = 64;
const NAMES_MIN: usize = 16;
const GROUP_BLOCKS_MAX: usize = 128;

/// Which blocks a search wants: those that meet either condition.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// One of their names has changed at or after this LSN.
    pub changed_from: Lsn,
    /// One of their names was scheduled for a time below this.
    pub due_before: u64,
}

impl Wanted {
    /// The blocks with a change at or after `lsn`. With 0, that is all.
    pub fn changed_from(lsn: Lsn) -> Wanted {
        Wanted { changed_from: lsn, due_before: 0 }
    }
}

/// Invariant: none of its names has changed after `newest`, or is scheduled before `due`. A split copies both to the halves.
#[derive(Clone, Copy)]
struct Summary {
    newest: Lsn,
    due: u64,
}

impl Summary {
    const EMPTY: Summary = Summary { newest: Lsn::ZERO, due: u64::MAX };

    fn of(blocks: &[Block]) -> Summary {
        blocks.iter().map(|block| block.summary).fold(Summary::EMPTY, Summary::join)
    }

    fn join(self, other: Summary) -> Summary {
        Summary { newest: self.newest.max(other.newest), due: self.due.min(other.due) }
    }

    fn is(self, wanted: Wanted) -> bool {
        self.newest >= wanted.changed_from || self.due < wanted.due_before
    }
}

struct Block {
    summary: Summary,
    /// The number of its shards and tombstones.
    names: usize,
}

/// Invariant: it has a block, and its summary covers them all.
struct Group {
    /// Where each block but the first starts.
    starts: Starts,
    summary: Summary,
    blocks: Vec<Block>,
}

impl Group {
    fn new(starts: Starts, blocks: Vec<Block>) -> Group {
        Group { starts, summary: Summary::of(&blocks), blocks }
    }
}

#[derive(Clone, Copy)]
struct Place {
    group: usize,
    block: usize,
}

/// The names of one block.
#[derive(Clone, Copy)]
pub(crate) struct Span<'a> {
    pub(crate) start: &'a str,
    /// The next block's start, if there is one.
    pub(crate) end: Option<&'a str>,
    pub(crate) names: usize,
}

impl Span<'_> {
    pub(crate) fn ends_after(&self, name: &str) -> bool {
        self.end.is_none_or(|end| name < end)
    }
}

/// Invariant: all starts ascend, and the first block starts at the empty text. Each name thus belongs to one block.
pub(crate) struct ChangeIndex {
    /// Where each group but the first starts.
    starts: Starts,
    groups: Vec<Group>,
}

impl Default for ChangeIndex {
    fn default() -> ChangeIndex {
        let block = Block { summary: Summary::EMPTY, names: 0 };
        ChangeIndex { starts: Starts::default(), groups: vec![Group::new(Starts::default(), vec![block])] }
    }
}

impl ChangeIndex {
    /// Notes a change. Replay can note an older one after a newer.
    #[inline]
    pub(crate) fn note(&mut self, name: &str, lsn: Lsn) {
        self.widen(self.place(name), Summary { newest: lsn, ..Summary::EMPTY });
    }

    pub(crate) fn schedule(&mut self, name: &str, due: u64) {
        self.widen(self.place(name), Summary { due, ..Summary::EMPTY });
    }

    /// Clears the schedule of the block that has `name`.
    pub(crate) fn unschedule(&mut self, name: &str) {
        let place = self.place(name);
        let group = &mut self.groups[place.group];
        if std::mem::replace(&mut group.blocks[place.block].summary.due, u64::MAX) < u64::MAX {
            group.summary = Summary::of(&group.blocks);
        }
    }

    /// Counts a new name, before its change is noted. `list` returns the names of its block, including this one.
    pub(crate) fn add<'a>(&mut self, name: &str, list: impl FnOnce(Span<'_>) -> Vec<&'a str>) {
        let place = self.place(name);
        self.block_mut(place).names += 1;
        if self.block_mut(place).names <= NAMES_MAX {
            return;
        }
        let span = self.span(place);
        let names = list(span);
        // A checkpoint loads in name order, with LSNs in any order. Copying would spread its newest to all later blocks.
        let is_last = span.end.is_none() && names.last() == Some(&name);
        let kept = if is_last { names.len() - 1 } else { names.len() / 2 };
        let lower = self.block_mut(place);
        lower.names = kept;
        let upper = Block {
            summary: if is_last { Summary::EMPTY } else { lower.summary },
            names: names.len() - kept,
        };
        self.insert_after(place, starts::between(names[kept - 1], names[kept]), upper);
    }

    /// Uncounts a name that is gone.
    pub(crate) fn remove(&mut self, name: &str) {
        let place = self.place(name);
        self.block_mut(place).names -= 1;
        let names = self.span(place).names;
        let fits = |other: &Place| names < NAMES_MIN && names + self.span(*other).names <= NAMES_MAX;
        if let Some(previous) = self.previous(place).filter(fits) {
            self.join(previous, place);
        } else if let Some(next) = self.next(place).filter(fits) {
            self.join(place, next);
        }
    }

    /// The wanted blocks that can have names with `prefix`, from the one that has `first`.
    pub(crate) fn find<'a>(
        &'a self,
        prefix: &'a str,
        first: &str,
        wanted: Wanted,
    ) -> impl Iterator<Item = Span<'a>> + use<'a> {
        let first = self.place(first.max(prefix));
        let groups = self.groups.iter().enumerate().skip(first.group);
        let places =
            groups.filter(move |(_, group)| group.summary.is(wanted)).flat_map(move |(index, group)| {
                let skipped = if index == first.group { first.block } else { 0 };
                let blocks = group.blocks.iter().enumerate().skip(skipped);
                let blocks = blocks.filter(move |(_, block)| block.summary.is(wanted));
                blocks.map(move |(block, _)| Place { group: index, block })
            });
        let spans = places.map(|place| self.span(place));
        spans.take_while(move |span| span.start < prefix || span.start.starts_with(prefix))
    }

    #[inline]
    fn place(&self, name: &str) -> Place {
        let group = self.starts.count_up_to(name);
        Place { group, block: self.groups[group].starts.count_up_to(name) }
    }

    #[inline]
    fn widen(&mut self, place: Place, by: Summary) {
        let group = &mut self.groups[place.group];
        for summary in [&mut group.summary, &mut group.blocks[place.block].summary] {
            *summary = summary.join(by);
        }
    }

    fn block_mut(&mut self, place: Place) -> &mut Block {
        &mut self.groups[place.group].blocks[place.block]
    }

    fn start(&self, Place { group, block }: Place) -> &str {
        let own = block.checked_sub(1).and_then(|index| self.groups[group].starts.get(index));
        own.or_else(|| self.starts.get(group.checked_sub(1)?)).unwrap_or_default()
    }

    fn span(&self, place: Place) -> Span<'_> {
        let end = self.next(place).map(|next| self.start(next));
        Span { start: self.start(place), end, names: self.groups[place.group].blocks[place.block].names }
    }

    fn next(&self, Place { group, block }: Place) -> Option<Place> {
        if block + 1 < self.groups[group].blocks.len() {
            return Some(Place { group, block: block + 1 });
        }
        (group + 1 < self.groups.len()).then_some(Place { group: group + 1, block: 0 })
    }

    fn previous(&self, Place { group, block }: Place) -> Option<Place> {
        if block > 0 {
            return Some(Place { group, block: block - 1 });
        }
        let group = group.checked_sub(1)?;
        Some(Place { group, block: self.groups[group].blocks.len() - 1 })
    }

    fn insert_after(&mut self, place: Place, start: Box<str>, block: Block) {
        let group = &mut self.groups[place.group];
        group.starts.insert(place.block, start);
        group.blocks.reserve_exact(1);
        group.blocks.insert(place.block + 1, block);
        if group.blocks.len() > GROUP_BLOCKS_MAX {
            let kept = GROUP_BLOCKS_MAX / 2;
            let (start, starts) = group.starts.split_at(kept - 1);
            let upper = Group::new(starts, group.blocks.split_off(kept));
            group.blocks.shrink_to_fit();
            group.summary = Summary::of(&group.blocks);
            self.starts.insert(place.group, start);
            self.groups.insert(place.group + 1, upper);
        }
    }

    /// Gives the names of the block at `upper` to its predecessor, `lower`.
    fn join(&mut self, lower: Place, upper: Place) {
        let group = &mut self.groups[upper.group];
        let removed = group.blocks.remove(upper.block);
        group.blocks.shrink_to_fit();
        if upper.group == lower.group {
            group.starts.remove(lower.block);
        } else if group.blocks.is_empty() {
            self.starts.remove(lower.group);
            self.groups.remove(upper.group);
        } else {
            self.starts.remove(lower.group);
            self.starts.insert(lower.group, group.starts.remove(0));
        }
        self.block_mut(lower).names += removed.names;
        self.widen(lower, removed.summary);
    }
}

#[cfg(test)]
mod tests;

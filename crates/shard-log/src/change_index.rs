//! Finds the shards that have changed since an LSN, or that retention must visit, without visiting the others (C5).
//!
//! The sorted names are cut into blocks of a few dozen. Each block has a [`Summary`], and so has each group of blocks.

use headwater_protocol::Lsn;

/// A block is split when it exceeds the first number of names, and joins a neighbour below the second.
const NAMES_MAX: usize = 64;
const NAMES_MIN: usize = 16;
const GROUP_BLOCKS_MAX: usize = 128;

/// Which blocks a search wants: those that meet either condition.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Wanted {
    /// One of their names has changed at or after this LSN.
    pub changed_from: Lsn,
    /// One of their names was [scheduled](crate::internal::schedule) for a time below this.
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

/// The lowest text in a block or group.
#[derive(Clone, Default)]
struct Start {
    /// The [`leading_bytes`] of `text`. They decide most comparisons without a cache miss.
    leading: u128,
    text: Box<str>,
}

/// The first 16 bytes, padded with zeros. Their order never contradicts that of the texts.
#[inline]
fn leading_bytes(text: &str) -> u128 {
    let bytes = text.as_bytes();
    let padded = || std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0));
    u128::from_be_bytes(bytes.first_chunk().copied().unwrap_or_else(padded))
}

impl Start {
    /// The shortest text that is above `lower`, and not above `upper`.
    fn between(lower: &str, upper: &str) -> Start {
        let common = lower.bytes().zip(upper.bytes()).take_while(|(a, b)| a == b).count();
        let end = (common + 1..upper.len()).find(|end| upper.is_char_boundary(*end));
        let text = &upper[..end.unwrap_or(upper.len())];
        Start { leading: leading_bytes(text), text: text.into() }
    }

    #[inline]
    fn admits(&self, leading: u128, name: &str) -> bool {
        if self.leading == leading { *self.text <= *name } else { self.leading < leading }
    }
}

struct Block {
    start: Start,
    summary: Summary,
    /// The number of its shards and tombstones.
    names: usize,
}

/// Invariant: it has a block, starts with its first one, and its summary covers them all.
struct Group {
    start: Start,
    summary: Summary,
    blocks: Vec<Block>,
}

impl Group {
    fn new(blocks: Vec<Block>) -> Group {
        Group { start: blocks[0].start.clone(), summary: Summary::of(&blocks), blocks }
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

/// Invariant: the starts ascend from the empty text, so each name belongs to exactly one block.
pub(crate) struct ChangeIndex {
    groups: Vec<Group>,
}

impl Default for ChangeIndex {
    fn default() -> ChangeIndex {
        let block = Block { start: Start::default(), summary: Summary::EMPTY, names: 0 };
        ChangeIndex { groups: vec![Group::new(vec![block])] }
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
        let span = self.span(place);
        if span.names <= NAMES_MAX {
            return;
        }
        let names = list(span);
        // A checkpoint loads in name order, with LSNs in any order. Copying would spread its newest to all later blocks.
        let is_last = span.end.is_none() && names.last() == Some(&name);
        let kept = if is_last { names.len() - 1 } else { names.len() / 2 };
        let lower = self.block_mut(place);
        lower.names = kept;
        let upper = Block {
            start: Start::between(names[kept - 1], names[kept]),
            summary: if is_last { Summary::EMPTY } else { lower.summary },
            names: names.len() - kept,
        };
        self.insert_after(place, upper);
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
        let leading = leading_bytes(name);
        let group = self.groups[1..].partition_point(|group| group.start.admits(leading, name));
        let block = self.groups[group].blocks[1..].partition_point(|block| block.start.admits(leading, name));
        Place { group, block }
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

    fn span(&self, place: Place) -> Span<'_> {
        let block = |place: Place| &self.groups[place.group].blocks[place.block];
        let end = self.next(place).map(|next| &*block(next).start.text);
        Span { start: &block(place).start.text, end, names: block(place).names }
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

    fn insert_after(&mut self, place: Place, block: Block) {
        let group = &mut self.groups[place.group];
        // Spare capacity would double the memory per name.
        group.blocks.reserve_exact(1);
        group.blocks.insert(place.block + 1, block);
        if group.blocks.len() > GROUP_BLOCKS_MAX {
            let upper = Group::new(group.blocks.split_off(GROUP_BLOCKS_MAX / 2));
            group.blocks.shrink_to_fit();
            group.summary = Summary::of(&group.blocks);
            self.groups.insert(place.group + 1, upper);
        }
    }

    /// Gives the names of the block at `upper` to its predecessor, `lower`.
    fn join(&mut self, lower: Place, upper: Place) {
        let group = &mut self.groups[upper.group];
        let removed = group.blocks.remove(upper.block);
        group.blocks.shrink_to_fit();
        match group.blocks.first() {
            Some(first) => group.start.clone_from(&first.start),
            None => drop(self.groups.remove(upper.group)),
        }
        self.block_mut(lower).names += removed.names;
        self.widen(lower, removed.summary);
    }
}

#[cfg(test)]
mod tests;

//! A sorted map from names to small values, with many rows in each allocation.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

use super::Pack;
use crate::Removal;

/// A lookup steps through one block, and a change copies it.
const ROWS_MAX: usize = 32;
const ROWS_MIN: usize = 12;
/// The lengths of a row's name and value, as u16.
const HEADER_BYTES: usize = 4;
const SHORT_BYTES: usize = 47;

/// Invariant: the blocks' names do not interleave, no block is empty, and all but the last have [`ROWS_MIN`] rows.
pub(crate) struct Table<T> {
    blocks: BTreeSet<Block>,
    len: usize,
    /// The buffer for the row that is being set.
    row: Vec<u8>,
    values: PhantomData<T>,
}

/// Sorted rows. It compares as its first name.
struct Block {
    rows: Box<[u8]>,
    /// A copy of the first name if that fits, so that a search misses the CPU's cache for fewer blocks.
    short: [u8; SHORT_BYTES],
    short_len: u8,
}

/// The names and values in a block.
#[inline]
fn rows(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let (&[a, b, c, d], rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        bytes = rest;
        let mut field = |length| bytes.split_off(..usize::from(u16::from_le_bytes(length)));
        Some((field([a, b])?, field([c, d])?))
    })
}

fn row_bytes((name, value): (&[u8], &[u8])) -> usize {
    HEADER_BYTES + name.len() + value.len()
}

fn text(name: &[u8]) -> &str {
    str::from_utf8(name).expect("it was set as text")
}

impl Block {
    fn new(bytes: Vec<u8>) -> Block {
        let (first, mut short) = (rows(&bytes).next().expect("no block is empty").0, [0; SHORT_BYTES]);
        short.iter_mut().zip(first).for_each(|(copy, byte)| *copy = *byte);
        Block { short, short_len: first.len().try_into().unwrap_or(u8::MAX), rows: bytes.into() }
    }

    #[inline]
    fn first(&self) -> &[u8] {
        self.short
            .get(..self.short_len.into())
            .unwrap_or_else(|| rows(&self.rows).next().expect("no block is empty").0)
    }
}

impl Borrow<[u8]> for Block {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.first()
    }
}

impl Ord for Block {
    fn cmp(&self, other: &Block) -> Ordering {
        self.first().cmp(other.first())
    }
}

impl PartialOrd for Block {
    fn partial_cmp(&self, other: &Block) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Block {
    fn eq(&self, other: &Block) -> bool {
        self.first() == other.first()
    }
}

impl Eq for Block {}

impl<T> Default for Table<T> {
    fn default() -> Table<T> {
        Table { blocks: BTreeSet::new(), len: 0, row: Vec::new(), values: PhantomData }
    }
}

impl<T: Pack> Table<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, name: &str) -> Option<(T, Option<Removal>)> {
        let name = name.as_bytes();
        let (_, mut input) = rows(&self.block_for(name)?.rows)
            .find(|(other, _)| other.last() == name.last() && *other == name)?;
        let value = T::unpack(&mut input).expect("the table has packed it");
        Some((
            value,
            (!input.is_empty()).then(|| Removal::unpack(&mut input).expect("the table has packed it")),
        ))
    }

    /// Adds or replaces a row.
    pub(crate) fn set(&mut self, name: &str, value: &T, removal: Option<Removal>) {
        let row = &mut self.row;
        row.clear();
        row.extend([0; HEADER_BYTES].iter().chain(name.as_bytes()));
        value.pack(row);
        removal.iter().for_each(|removal| removal.pack(row));
        let lengths = [name.len(), row.len() - HEADER_BYTES - name.len()];
        let lengths = lengths.map(|length| u16::try_from(length).expect("both are short").to_le_bytes());
        row[..HEADER_BYTES].copy_from_slice(lengths.as_flattened());
        self.splice(name.as_bytes());
        self.len += 1;
    }

    /// Replaces a row's value, and its removal unless that is later. False if there is no such row.
    #[inline(never)]
    pub(crate) fn update(&mut self, name: &str, value: Option<T>, removal: Option<Removal>) -> bool {
        let Some((old, earlier)) = self.get(name) else { return false };
        self.set(name, &value.unwrap_or(old), Removal::latest(removal, earlier));
        true
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<(T, Option<Removal>)> {
        let removed = self.get(name)?;
        self.row.clear();
        self.splice(name.as_bytes());
        Some(removed)
    }

    /// The sorted names from `first` on.
    pub(crate) fn names<'a>(&'a self, first: Bound<&str>) -> impl Iterator<Item = &'a str> + use<'a, T> {
        let (Included(name) | Excluded(name)) = first else { return self.names(Included("")) };
        let start = self.block_for(name.as_bytes()).map_or(&[][..], Block::first);
        let blocks = self.blocks.range::<[u8], _>((Included(start), Unbounded));
        let mut names = blocks.flat_map(|block| rows(&block.rows)).map(|(name, _)| text(name)).peekable();
        while names.next_if(|other| *other < name || first == Excluded(*other)).is_some() {}
        names
    }

    pub(crate) fn last_name(&self) -> Option<&str> {
        rows(&self.blocks.last()?.rows).last().map(|(name, _)| text(name))
    }

    /// The block in which `name` belongs, unless there is none at all.
    fn block_for(&self, name: &[u8]) -> Option<&Block> {
        self.blocks.range::<[u8], _>((Unbounded, Included(name))).next_back().or_else(|| self.blocks.first())
    }

    /// Puts `self.row`, which may be empty, in the place of the row of `name`.
    fn splice(&mut self, name: &[u8]) {
        let block = self.block_for(name);
        let old = block.map_or(&[][..], |block| &block.rows);
        let start: usize = rows(old).take_while(|(other, _)| *other < name).map(row_bytes).sum();
        let end = start + rows(&old[start..]).next().filter(|(other, _)| *other == name).map_or(0, row_bytes);
        let mut new = [&old[..start], &self.row, &old[end..]].concat();
        // Any other block is replaced below, by one with the same first name.
        if let Some(first) = block.filter(|_| start == 0).map(|block| block.first().to_vec()) {
            self.blocks.remove(&first[..]);
        }
        self.len -= usize::from(end > start);
        let mut count = rows(&new).count();
        if count < ROWS_MIN
            && let Some(next) = self.blocks.range::<[u8], _>((Excluded(name), Unbounded)).next()
        {
            let (at, name_bytes) = (new.len() + HEADER_BYTES, next.first().len());
            (new, count) = ([&new[..], &next.rows].concat(), count + rows(&next.rows).count());
            self.blocks.remove(&new[at..at + name_bytes]);
        }
        if count > ROWS_MAX {
            let half = rows(&new).take(count / 2).map(row_bytes).sum();
            self.blocks.insert(Block::new(new.split_off(half)));
        }
        if count > 0 {
            self.blocks.replace(Block::new(new));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use headwater_protocol::{Lsn, Seqno};

    use super::*;
    use crate::Tombstone;

    #[test]
    fn it_matches_a_map_and_its_blocks_stay_filled() {
        let (mut table, mut model) = (Table::default(), BTreeMap::new());
        for step in 0..24_000u64 {
            let random = xxhash_rust::xxh3::xxh3_64(&step.to_le_bytes());
            let name = format!("é{0:1$}", random % 400, (random % 400 % 50) as usize);
            // It fills and empties in turn.
            if step / 4000 % 2 == 0 && random >> 62 > 0 {
                let value = Tombstone { head: Seqno::MAX, lsn: Lsn::new(random >> (step % 64)) };
                table.set(&name, &value, None);
                model.insert(name.clone(), (value, None));
            } else {
                assert_eq!(table.remove(&name), model.remove(&name));
            }
            assert_eq!((table.get(&name), table.len()), (model.get(&name).copied(), model.len()));
            assert_eq!(table.last_name(), model.keys().next_back().map(String::as_str));
            let first = [Included(&*name), Excluded(&*name), Unbounded][step as usize % 3];
            let expected = model.range::<str, _>((first, Unbounded)).map(|(name, _)| name);
            assert!(table.names(first).take(30).eq(expected.take(30)), "{first:?}");
            let mut counts = table.blocks.iter().rev().skip(1).map(|block| rows(&block.rows).count());
            assert!(counts.all(|count| (ROWS_MIN..=ROWS_MAX).contains(&count)));
        }
        assert!(table.blocks.is_empty());
    }
}

//! Sorts rows one insertion at a time, and keeps only those within the `LIMIT`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use headwater_node::memory::Account;
use headwater_node::pace;

use super::held::{Held, Item};
use super::{Ready, Rows, allocation, payload};
use crate::error::SqlError;
use crate::scalar::{Arguments, Scalar};
use crate::statement::SortKey;
use crate::value::Value;

/// The size of the sort keys that an insertion compares with dozens of other rows in about a millisecond.
const INLINE_KEY_BYTES_MAX: usize = 512 << 10;

/// The value of a sort key. The order of the variants places the NULLs.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Directed {
    NullFirst,
    Ascending(Value),
    Descending(Reverse<Value>),
    NullLast,
}

/// A row's sort keys, and its position in the input, which keeps equal rows in order.
type Rank = (Vec<Directed>, u64);

pub(crate) struct Sorter<'a> {
    keys: &'a [SortKey],
    outputs: &'a [Scalar],
    arguments: Arguments<'a>,
    limit: u64,
    inputs: u64,
    rows: BTreeMap<Rank, Ready>,
    held: Held,
}

impl<'a> Sorter<'a> {
    pub(crate) fn new(
        keys: &'a [SortKey],
        outputs: &'a [Scalar],
        arguments: Arguments<'a>,
        limit: u64,
        account: &Account,
    ) -> Sorter<'a> {
        Sorter { keys, outputs, arguments, limit, inputs: 0, rows: BTreeMap::new(), held: Held::new(account) }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.inputs >= self.limit
    }

    /// Whether [`Sorter::push`] could delay other sessions.
    pub(crate) fn is_costly(&self, input: &[Option<Value>]) -> bool {
        self.keys.len() * payload(input) > INLINE_KEY_BYTES_MAX
    }

    pub(crate) fn push(&mut self, input: &[Option<Value>]) -> Result<(), SqlError> {
        let mut values = Vec::with_capacity(self.keys.len());
        for key in self.keys {
            values.push(match key.scalar.evaluate(self.arguments, input)? {
                None if key.nulls_first => Directed::NullFirst,
                None => Directed::NullLast,
                Some(value) if key.descends => Directed::Descending(Reverse(value)),
                Some(value) => Directed::Ascending(value),
            });
        }
        let row = Ready::projected(self.outputs, self.arguments, input)?;
        self.held.add(self.bytes_of(&row))?;
        self.rows.insert((values, self.inputs), row);
        self.inputs += 1;
        if self.rows.len() as u64 > self.limit
            && let Some((_, last)) = self.rows.pop_last()
        {
            self.held.remove(self.bytes_of(&last));
        }
        Ok(())
    }

    pub(crate) async fn finish(mut self, account: &Account) -> Result<Rows, SqlError> {
        let mut rows = Rows::new(account);
        while let Some((_, row)) = self.rows.pop_first() {
            self.held.remove(self.bytes_of(&row));
            rows.ready.push(row)?;
            pace().await;
        }
        Ok(rows)
    }

    /// The nodes of the tree can be half empty.
    fn bytes_of(&self, row: &Ready) -> usize {
        row.bytes() + 2 * size_of::<(Rank, Ready)>() + allocation(self.keys.len() * size_of::<Directed>())
    }
}

impl Drop for Sorter<'_> {
    fn drop(&mut self) {
        std::mem::take(&mut self.held).discard(self.rows.len(), std::mem::take(&mut self.rows).into_iter());
    }
}

//! The compact form of the names that have no entry in memory: idle shards (H11) and tombstones.
//!
//! A value is a sequence of unsigned LEB128 numbers. The name's latest removal, if it has one, comes last.

mod table;

use headwater_protocol::{Lsn, Seqno};

use crate::{Removal, Shard, Tombstone};
pub(crate) use table::Table;

/// Invariant: a name enters or leaves only under the write locks of the log's names and of its map. Its value changes
/// only under the latter.
#[derive(Default)]
pub(crate) struct Packed {
    pub(crate) idle: Table<Shard>,
    pub(crate) deleted: Table<Tombstone>,
}

/// What a [`Table`] can hold.
pub(crate) trait Pack: Sized {
    fn pack(&self, out: &mut Vec<u8>);

    fn unpack(input: &mut &[u8]) -> Option<Self>;
}

pub(crate) fn put(out: &mut Vec<u8>, numbers: impl IntoIterator<Item = u64>) {
    for mut number in numbers {
        while number >= 0x80 {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    }
}

pub(crate) fn take<const N: usize>(input: &mut &[u8]) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        let bytes = input.split_off(..=input.iter().take(10).position(|byte| *byte < 0x80)?)?;
        *number =
            bytes.iter().rfold(0u128, |high, byte| high << 7 | u128::from(byte & 0x7f)).try_into().ok()?;
    }
    Some(numbers)
}

impl Pack for Tombstone {
    fn pack(&self, out: &mut Vec<u8>) {
        put(out, [self.head.get(), self.lsn.get()]);
    }

    fn unpack(input: &mut &[u8]) -> Option<Tombstone> {
        let [head, lsn] = take(input)?;
        Some(Tombstone { head: Seqno::new(head).ok()?, lsn: Lsn::new(lsn) })
    }
}

impl Pack for Removal {
    fn pack(&self, out: &mut Vec<u8>) {
        put(out, self.to_bytes().as_chunks().0.iter().copied().map(u64::from_le_bytes));
    }

    fn unpack(input: &mut &[u8]) -> Option<Removal> {
        Removal::decode(take::<{ Removal::BYTES / 8 }>(input)?.map(u64::to_le_bytes).as_flattened())
    }
}

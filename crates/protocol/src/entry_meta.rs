//! When an entry was committed.

use crate::Lsn;
use crate::limits::COMMIT_OPERATIONS_MAX;

const STEP_BITS: u32 = u16::BITS;
const _: () = assert!(COMMIT_OPERATIONS_MAX <= 1 << STEP_BITS);

/// An entry's position in the log, and its commit time. All nodes report the same values.
///
/// Values sort in commit order, across shards. Entries from before log format 3 have none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub struct EntryMeta {
    /// The LSN that the entry's write returned. The entries of an atomic commit share it.
    pub lsn: Lsn,
    /// The number of changes that precede the entry in its atomic commit.
    pub step: u16,
    /// When the RW logged the write, in Unix milliseconds. It falls if the RW's clock jumps back.
    pub time_ms: u64,
}

impl EntryMeta {
    /// Creates the metadata of an entry.
    pub const fn new(lsn: Lsn, step: u16, time_ms: u64) -> EntryMeta {
        EntryMeta { lsn, step, time_ms }
    }
}

/// An `Option<EntryMeta>` in 16 bytes, as memory, checkpoints and responses hold it.
///
/// Invariant: no record ends at LSN 0, so that stands for none, and the other word is then 0 too.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PackedMeta {
    lsn: Lsn,
    time_and_step: u64,
}

impl PackedMeta {
    /// No metadata.
    pub const NONE: PackedMeta = PackedMeta { lsn: Lsn::ZERO, time_and_step: 0 };
    /// The size of the encoding.
    pub const BYTES: usize = 16;

    /// The entry's LSN, or 0.
    #[inline]
    pub fn lsn(self) -> Lsn {
        self.lsn
    }

    /// Whether there is no metadata.
    #[inline]
    pub fn is_none(self) -> bool {
        self.lsn == Lsn::ZERO
    }

    /// The metadata, if there is any.
    #[inline]
    pub fn get(self) -> Option<EntryMeta> {
        let PackedMeta { lsn, time_and_step } = self;
        (!self.is_none()).then(|| EntryMeta::new(lsn, time_and_step as u16, time_and_step >> STEP_BITS))
    }

    /// The u64 LSN, the u16 step and the u48 time.
    #[inline]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        (u128::from(self.lsn.get()) | u128::from(self.time_and_step) << 64).to_le_bytes()
    }

    /// `None` if there is a time or a step without an LSN.
    #[inline]
    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Option<PackedMeta> {
        let bits = u128::from_le_bytes(bytes);
        let meta = PackedMeta { lsn: Lsn::new(bits as u64), time_and_step: (bits >> 64) as u64 };
        (bits == 0 || !meta.is_none()).then_some(meta)
    }
}

impl From<EntryMeta> for PackedMeta {
    /// Times saturate in the year 10889.
    #[inline]
    fn from(EntryMeta { lsn, step, time_ms }: EntryMeta) -> PackedMeta {
        if lsn == Lsn::ZERO {
            return PackedMeta::NONE;
        }
        PackedMeta { lsn, time_and_step: time_ms.min(u64::MAX >> STEP_BITS) << STEP_BITS | u64::from(step) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_has_one_encoding() {
        let meta = EntryMeta::new(Lsn::new(0x108), 0x302, 0x0908_0706_0504);
        let mut bytes = [8, 1, 0, 0, 0, 0, 0, 0, 2, 3, 4, 5, 6, 7, 8, 9];
        assert_eq!(PackedMeta::from(meta).to_bytes(), bytes);
        assert_eq!(PackedMeta::from_bytes(bytes).unwrap().get(), Some(meta));
        bytes[..8].fill(0);
        assert_eq!(PackedMeta::from_bytes(bytes), None);
        assert_eq!(PackedMeta::from_bytes([0; 16]).unwrap().get(), None);
        let far = PackedMeta::from(EntryMeta { time_ms: 1 << 48, ..meta });
        assert_eq!(far.get(), Some(EntryMeta { time_ms: (1 << 48) - 1, ..meta }));
    }
}

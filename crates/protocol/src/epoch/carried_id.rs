//! The place of an epoch's id in memory.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::num::NonZeroU32;

/// The id of the [`EpochStart`](super::EpochStart) that an [`Epoch`](super::Epoch) is part of.
///
/// Released programs build that struct with literals and read each of its fields, so only a field's private contents
/// can hold the id. All values are equal, so that epochs compare and hash by their numbers alone.
#[derive(Clone, Copy, Eq)]
pub(super) struct CarriedId(pub(super) Option<NonZeroU32>);

impl PartialEq for CarriedId {
    #[inline]
    fn eq(&self, _: &CarriedId) -> bool {
        true
    }
}

impl Ord for CarriedId {
    #[inline]
    fn cmp(&self, _: &CarriedId) -> Ordering {
        Ordering::Equal
    }
}

impl PartialOrd for CarriedId {
    #[inline]
    fn partial_cmp(&self, other: &CarriedId) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for CarriedId {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

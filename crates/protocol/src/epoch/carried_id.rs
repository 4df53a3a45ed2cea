//! The place of an epoch's id in memory.
#![allow(unsafe_code)]

use std::num::NonZeroU32;
use std::ptr;

/// The id of the [`EpochStart`](super::EpochStart) that an [`Epoch`](super::Epoch) is part of.
///
/// Released programs build that struct with literals and read each of its fields, so only a field's private contents
/// can hold the id. They also compare and hash epochs by their numbers alone, and use epoch constants as patterns, which
/// needs a derived `PartialEq`. So the id, plus one, is the address of a reference to `()`: the derived traits see only
/// the `()`, and treat all values as equal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct CarriedId(&'static ());

const _: () = assert!(usize::BITS > u32::BITS, "an address must hold an id plus one");

impl CarriedId {
    pub(super) const fn new(id: Option<NonZeroU32>) -> CarriedId {
        let address = match id {
            Some(id) => id.get() as usize + 1,
            None => 1,
        };
        // SAFETY: The address is not null, and `()` has size 0 and alignment 1. Such a reference is valid without
        // provenance, and no access through it touches memory.
        CarriedId(unsafe { &*ptr::without_provenance::<()>(address) })
    }

    pub(super) fn get(self) -> Option<NonZeroU32> {
        NonZeroU32::new((ptr::from_ref(self.0).addr() - 1) as u32)
    }
}

//! Keeps a client's work within the node's budgets for memory and for time on a session thread.

use std::ops::Deref;

use headwater_node::memory::BufferCharge;
use headwater_node::unblock;

use crate::error::SqlError;

/// What an allocation takes beyond its contents: the allocator's header and padding, and a reference count.
pub(crate) const ALLOCATION_BYTES: usize = 48;

/// The most text that can be tokenized or decoded in about a millisecond.
pub(crate) const INLINE_BYTES_MAX: usize = 64 << 10;

/// Raises the charge for a session's current statement or portal. A small one is never refused, or a session at
/// its limit could not run `COMMIT`, `ROLLBACK` or `DEALLOCATE`. Those that accumulate have names, and
/// [`crate::store::Store::put`] refuses them.
pub(crate) fn charge_statement(charge: &mut BufferCharge, bytes: usize) -> Result<(), SqlError> {
    const GRANTED_BYTES_MAX: usize = 4 << 10;
    if bytes <= GRANTED_BYTES_MAX {
        charge.set(bytes as u64);
    }
    Ok(charge.raise_to(bytes as u64)?)
}

/// A value whose memory is charged until it is dropped.
pub(crate) struct Charged<T> {
    value: T,
    _charge: Option<BufferCharge>,
}

impl<T> Charged<T> {
    pub(crate) fn new(value: T, charge: BufferCharge) -> Charged<T> {
        Charged { value, _charge: Some(charge) }
    }

    /// For a value that the connection's fixed share covers.
    pub(crate) fn free(value: T) -> Charged<T> {
        Charged { value, _charge: None }
    }
}

impl<T: Default> Default for Charged<T> {
    fn default() -> Charged<T> {
        Charged::free(T::default())
    }
}

impl<T> Deref for Charged<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// Runs `work`, which cannot be divided. If it is large, another thread serves the other sessions meanwhile.
pub(crate) async fn unblock_if<T>(is_large: bool, work: impl FnOnce() -> T) -> T {
    if is_large { Box::pin(unblock(work)).await } else { work() }
}

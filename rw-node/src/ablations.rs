//! Disables shipping during the flush to measure its effect; see `scripts/bench ablations`. Only `rw-node-ablations`
//! can do that. In other programs, the compiler removes the code.

use std::sync::LazyLock;

static IS_LEFT_OUT: LazyLock<bool> =
    LazyLock::new(|| std::env::var("LEFT_OUT").is_ok_and(|named| named.contains("parallel-shipping")));

/// Whether a record is shipped only once the RW has flushed it, contrary to W2.
#[inline]
pub(crate) fn ships_after_flush() -> bool {
    cfg!(feature = "ablations") && *IS_LEFT_OUT
}

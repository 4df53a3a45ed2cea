//! The superseded name of `headwater-storage`. The product does not use it.

#[deprecated(note = "use `headwater_storage`")]
pub use headwater_storage::*;

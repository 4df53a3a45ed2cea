//! Superseded public items. The product does not call them.

#[deprecated(note = "use `Archiver`")]
#[doc(hidden)]
pub type Keeper = crate::Archiver;

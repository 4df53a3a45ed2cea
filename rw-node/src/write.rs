//! The write path.
//!
//! [`writer`] checks a write and appends it to the WAL. Once the record is flushed and its [`condition`] is
//! met, [`commit`] makes it visible and [`response`] acknowledges it.

pub(crate) mod condition;
pub(crate) mod initial_format;
pub(crate) mod writer;
pub(crate) mod stages;
pub(crate) mod commit;
pub(crate) mod response;

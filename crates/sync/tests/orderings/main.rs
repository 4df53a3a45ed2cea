//! Memory orderings under loom. Run them with `scripts/loom`.

#![cfg(headwater_loom)]
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod log;
mod regions;
mod timestamps;

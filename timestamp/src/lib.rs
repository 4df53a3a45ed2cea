//! Modification timestamps, by which a read replica (RO) knows that it has applied enough log for a strong
//! read. Its types do no I/O and read no clock: the caller supplies the fetch and the time.
//!
//! Once a change is durable, and before it is visible, the primary (RW) stamps its LSN into the words of its
//! pages, its shard and the whole log ([`Table`], W3). An RO serves a strong read that arrived at time `a` as
//! follows:
//!
//! 1. Get the global timestamp from a fetch sent after `a` ([`LamportTimestamp`], R1). If it is applied,
//!    respond.
//! 2. Otherwise get the shard's timestamp in the same way. If it is applied, respond.
//! 3. Otherwise get the timestamps of all pages that the read can touch ([`Layout::scan_pages`]). If all are
//!    applied, respond.
//! 4. Otherwise wait until the lowest of the three levels is applied ([`Position`]), and respond (R3).
//! 5. If the shard's bounds have moved meanwhile, also check the newly touched pages before responding.
//!
//! The words of all levels can come from one fetch, or from the RO's own [`Table`] under a read lease.
//!
//! Words are shared by hash and only grow, so a collision can delay a read but cannot make it stale (R4).

mod clock;
mod layout;
mod table;
mod lamport;
mod position;

pub use clock::lease_clock_us;
pub use lamport::{LamportTimestamp, Nanos, Stamp};
pub use layout::{InvalidLayout, Layout, SLOTS_MAX};
pub use position::{Position, Reached};
pub use table::{Table, Words};

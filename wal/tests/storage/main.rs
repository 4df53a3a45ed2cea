//! Segments, checkpoints and recovery.
//!
//! Tests that lower a resource limit have their own binaries. So do tests that fork: until its `exec`, a child
//! holds the directory locks of every other test in the process.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

#[path = "../support/mod.rs"]
mod support;

mod checkpoint;
mod corruption;
mod doubt;
mod health;
mod imports;
mod in_place;
mod ranges;
mod read_ahead;
mod receive;
mod reopen;

//! The state machine, through its public API.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod changes;
mod checkpoint;
mod commits;
mod concurrent;
mod contract;
mod freeing;
mod meta;

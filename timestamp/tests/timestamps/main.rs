//! The timestamp table, shared fetches and position waits.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod lamport;
mod layout;
mod position;
mod table;

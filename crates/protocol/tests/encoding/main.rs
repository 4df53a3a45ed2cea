//! Encoding and decoding of every protocol type.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod common;

mod feed;
mod frames;
mod outgoing;
mod replication;
mod v2;
mod words;

//! Encoding and decoding of every protocol type.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod common;

mod feed;
mod frames;
mod messages;
mod outgoing;
mod replication;
mod words;

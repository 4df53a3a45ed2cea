//! The shm, tcp and verbs transports. Tests that change or measure process-wide state have their own binaries.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

#[path = "../common/mod.rs"]
mod common;

mod conformance;
mod fabric;
mod tcp_peers;
mod two_processes;
mod verbs;
mod verbs_posting;

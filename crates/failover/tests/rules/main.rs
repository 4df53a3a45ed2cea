//! The rules of `docs/internals/failover.md`, one decision at a time. `tests/model` checks F1 to F10 together.

#![allow(clippy::unwrap_used, reason = "the helpers belong to tests too")]

mod addresses;
mod authority;
mod auto_mode;
mod candidate;
mod commit_mode;
mod doubt;
mod elections;
mod preemption;
mod fixtures;
mod follower;
mod handover;
mod log_summary;
mod losses;
mod membership;
mod nomination;
mod non_voters;
mod one_winner;
mod proof_cases;
mod quorum;
mod restarted;
mod serving;
mod startup;
mod switchover;
mod target;

//! The background jobs that keep a data directory in order. `docs/internals/rules.md` has the U rules.
//!
//! Each round of a [`Job`] observes the node, asks the [planner](plan) what is due, and does that. `run` repeats the
//! rounds, backs off after a failure and reports it, and [`Workers`] owns the threads.
//!
//! | Thread | Job | Code |
//! | --- | --- | --- |
//! | `checkpoint` | Writes checkpoints, and deletes the log before them. | `checkpointer.rs` |
//! | `history-write` | Writes the oldest resident entries to a layer, and evicts them. | `layers/evicting.rs` |
//! | `history-compact` | Merges layers, and drops their removed entries. | `layers/compacting.rs` |
//! | `scrub` | Verifies the log, checkpoints and layers. | `scrub.rs` |
//! | `history-repair` | Replaces corrupt and missing layers. | `repair.rs` in `headwater-storage` |
//! | `history-offload` | Replaces layers with stubs of the archive's. | `offload.rs` in `headwater-storage` |
//!
//! Every job has its own thread and its own observations, so that a hung archive or a long rewrite delays no other (A6).

pub mod plan;
mod worker;

pub use worker::{Job, Outcome, Schedule, StopSignal, Workers};
pub(crate) use worker::{run, sleep_until};

//! What a read replica (RO) and an embedded replica share: following one link to the primary (RW), and deciding when
//! the state is current for a read.
//!
//! ```text
//! log    RW -> ring buffer -> LogStream -> ApplyPipeline -> shard log, and an RO's WAL
//! read   ReplicaState::strong -> Upstream (timestamps, leases) -> shard log
//! ```
//!
//! The caller finds the RW, opens the link and provides the threads. This crate is internal.
//!
//! # Invariants
//!
//! - The follower thread or a reader applies records, in order, under one lock and never past the commit LSN
//!   (S3). A replica therefore needs no undo.
//! - Commit LSNs, timestamps and leases are valid only on the link that delivered them (R6).
//! - A head or scan that need not wait writes no shared memory, except its shard's lock and the reference counts of
//!   its entries.

mod positions;
mod quota;
mod lease;
mod partial;
mod apply;
mod contact;
mod control;
mod pipeline;
mod upstream;
mod state;
mod awake;
mod read;
mod tracking;
mod unapplied;
mod ablations;
mod stream;
mod switch;
mod seeds;
mod backoff;

pub use apply::{Applier, ApplyError, Held};
pub use backoff::Backoff;
pub use contact::Contact;
pub use partial::may_be_trimmed;
pub use pipeline::ApplyPipeline;
pub use positions::Positions;
pub use quota::{Budget, TooSmall};
pub use read::queue::Interrupted;
pub use read::stats::ReadStats;
pub use read::strong::Arrival;
pub use seeds::SeedAddresses;
pub use state::ReplicaState;
pub use stream::{LinkEnd, LogStream};
pub use switch::{Switch, Switcher, TransportStatus};
pub use tracking::PrefixBarrier;
pub use upstream::Upstream;

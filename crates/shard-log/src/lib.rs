//! The shard log's state machine, shared by the primary (RW) and the read replicas (ROs).
//!
//! A [`ShardLog`] holds all shards, with every [`Change`] and every commit of [`Step`]s up to some
//! LSN applied. One thread applies them in log order, and any number of threads read. It uses no disk,
//! network, clock or timestamps.
//!
//! - A shard is one interval `[lo, head]`, never empty, and appears together with its name. A deletion
//!   replaces it with a [`Tombstone`]. Once that has [expired](Expired), the name and its seqnos can be reused.
//! - From log format 3 on, each new entry keeps the LSN and time of its record, and each shard its latest [`Removal`].
//! - A log with a [`ColdStore`] can evict a shard's oldest entries, and from log format 4 on its head too. The shard is
//!   then *idle* (H11). Names and bounds are always in memory (H1).
//! - A read sees one instant of its shard, and a [`Snapshot`] one instant of all shards.
//! - A long commit blocks the reads that it affects. Async code therefore holds an [`AsyncLog`], and reads through a
//!   `LogView`.
//! - The RW decides a compare-and-set beforehand, so a change that does not fit is a [`Violation`].
//!
//! # Memory
//!
//! A shard with a 25-byte name and one 16-byte entry takes 232 bytes of resident memory, measured with
//! 1,000,000 shards (`cargo run -p headwater-shard-log --release --example cost`). It has a slot in its
//! map, and three allocations: the name, the entry and the name index.

mod change;
mod format;
mod step;
mod cold;
mod store;
mod shard;
mod removal;
mod expiry;
mod receipts;
mod map;
mod names;
mod change_index;
mod packed;
mod memory;
mod watch;
mod prefix_watch;
mod log;
mod view;
mod async_log;
pub mod query;
pub mod copy;
pub mod feed;
pub mod retention;

pub use async_log::{AsyncLog, FeedReader, WeakLog};
pub use change::Change;
pub use change_index::Wanted;
pub use cold::Cold;
pub use expiry::Expired;
pub use format::LogFormat;
pub use log::index::Blocks;
pub use log::{Applied, Census, HeadCensus, Pin, RecordApplier, ShardLog, Snapshot};
pub use memory::{entries_memory, metas_memory, shard_memory, shards_memory, tombstone_memory};
pub use names::Tombstone;
pub use prefix_watch::PrefixWatch;
pub use query::{Query, Scope};
pub use receipts::Receipts;
pub use removal::Removal;
pub use shard::{Bounds, Earlier, Entries, Scan, Shard, Violation};
pub use step::{Step, StepKind};
pub use store::{ColdEntries, ColdRead, ColdStore, LargeEntry, Relief, not_loaded};
pub use view::{LogView, ViewScope, Whole};
pub use watch::Watch;

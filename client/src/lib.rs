//! The asynchronous Headwater client, built on tokio.
//!
//! - [`Client`] knows the cluster: it sends writes to the primary (RW) and reads to the read replicas (ROs),
//!   retries where that is safe, and follows failovers. A session's reads are monotonic, and see its writes.
//! - [`Connection`] pipelines requests to one node, without retries or routing.
//!
//! `docs/guides/rust-client.md` has examples of reads, writes, commits and watches. `examples/commit.rs` is a
//! program with a retry loop and error handling.
//!
//! | Task | Methods of [`Client`] |
//! | --- | --- |
//! | Write | [`compare_and_set`](Client::compare_and_set), [`append`](Client::append), [`put`](Client::put) |
//! | Start a shard at a given seqno | [`begin`](Client::begin) |
//! | Repeat a write safely | [`with_request_id`](Client::with_request_id), [`append_once`](Client::append_once) |
//! | Write several shards atomically | [`commit`](Client::commit) |
//! | Remove | [`truncate`](Client::truncate), [`delete`](Client::delete) |
//! | Expire old entries | [`set_retention`](Client::set_retention), [`remove_retention`](Client::remove_retention), [`retention`](Client::retention) |
//! | Reuse a deleted name | [`recreate`](Client::recreate) |
//! | Read one shard | [`head`](Client::head), [`scan`](Client::scan), [`tail`](Client::tail) |
//! | Read several shards at one LSN | [`heads`](Client::heads), [`bounds`](Client::bounds) |
//! | Read entries' LSNs and commit times | [`scan_with_meta`](Client::scan_with_meta) and others: see [`WithMeta`] |
//! | Read a whole prefix at one LSN | [`SnapshotReader`] |
//! | List | [`shards`](Client::shards), [`list`](Client::list) |
//! | Watch one shard | [`watch`](Client::watch), [`watch_next`](Client::watch_next) |
//! | Watch a prefix | [`watch_prefix`](Client::watch_prefix) |
//! | Read or follow a prefix in commit order | [`feed`](Client::feed) |
//! | Query the application's own state consistently | [`open_view`](Client::open_view), [`head_map`](Client::head_map) |
//! | Monitor | [`status`](Client::status) |
//! | Administer | [`promote`](Client::promote), [`forget`](Client::forget) |
//! | Erase removed entries from all files | [`erase`](Client::erase) |
//! | Confirm the clock for age limits | [`confirm_clock`](Client::confirm_clock) |
//!
//! A [`Client`] retries a write until its deadline, and the write takes effect at most once. [`ClientError::kind`] tells
//! whether a failed write may have committed.
//!
//! An entry's data shares the connection's receive buffer. Copy small entries that you keep for long,
//! so that the buffer can be freed.

mod client;
mod connection;
mod error;
mod feed;
mod forget;
mod durability;
mod member_address;
mod no_route;
mod nodes;
mod operation;
mod options;
mod prefix_watch;
mod promotion;
mod session;
mod snapshot;
mod socket;
mod timing;
mod confirm_clock;
mod erase;
mod view;
mod watch;

#[cfg(test)]
mod scripted;

#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/rust-client.md")]
mod guide {}

#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/views.md")]
mod views_guide {}

pub use bytes::Bytes;
pub use client::Client;
pub use client::producer::{Appended, RECEIPTS_KEPT};
pub use client::retention::Retention;
pub use confirm_clock::ClockConfirmation;
pub use connection::Connection;
pub use durability::ClusterCommitMode;
pub use error::ClientError;
pub use feed::{Feed, FeedError};
pub use headwater_protocol::annotations::WriteLoss;
pub use headwater_protocol::commit::{Commit, Condition, Effect, Operation, Outcome};
pub use headwater_protocol::feed::{
    ChangeKind, FeedBatch, FeedChange, FeedGap, FeedPosition, FeedStart, InvalidPosition,
};
pub use headwater_protocol::retention::RetentionPolicy;
pub use headwater_protocol::{
    CommitChoice, CommitMode, Consistency, Entry, EntryMeta, ErrorKind, Lsn, Seqno, ShardInfo, ShardName,
};
pub use headwater_security::Identity;
pub use operation::meta::WithMeta;
pub use operation::shard_info::{Heads, List};
pub use operation::{Cas, Head, Scan, Shards, Truncated};
pub use options::{Options, ReadFrom};
pub use prefix_watch::{Gap, PrefixCursor, PrefixEvent, PrefixWatch, PrefixWatchError};
#[doc(hidden)]
pub use promotion::{ControlPlane, check_down, run_promotion};
pub use promotion::{Promoted, Promotion, PromotionError};
pub use snapshot::{Snapshot, SnapshotReader};
pub use view::{HeadMap, StateError, View, ViewError, ViewGuard, ViewState};
#[doc(hidden)]
pub use view::{Local, LocalBarrier, Update};
pub use watch::Watch;

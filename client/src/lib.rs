//! The asynchronous Headwater client, built on tokio.
//!
//! - [`Connection`] multiplexes requests to one node, without retries or routing.
//! - [`Client`] knows the cluster: it sends writes to the RW and reads to the ROs, retries where that is safe, fails over,
//!   and keeps a session's position so that a session reads its own writes.
//!
//! `examples/commit.rs` is a program that uses it.
//!
//! A write that may have committed is never retried. [`ClientError::kind`] identifies these errors.
//! [`Client::append_once`] is the exception: it is safe to repeat.
//!
//! An entry's data shares the connection's receive buffer. Copy small entries that you keep for long,
//! so that the buffer can be freed.

mod client;
mod connection;
mod error;
mod forget;
mod member_address;
mod nodes;
mod operation;
mod prefix_watch;
mod producer;
mod promotion;
mod session;
mod socket;
mod watch;

#[cfg(test)]
mod scripted;

#[cfg(doctest)]
#[doc = include_str!("../../docs/rust-client.md")]
mod guide {}

pub use bytes::Bytes;
pub use client::{Client, Options, ReadFrom};
pub use connection::Connection;
pub use error::ClientError;
pub use headwater_protocol::commit::{Commit, Condition, Effect, Operation, Outcome};
pub use headwater_protocol::{CommitMode, Consistency, Entry, ErrorKind, Lsn, Seqno, ShardInfo, ShardName};
pub use headwater_security::Identity;
pub use operation::v2::{Heads, List};
pub use operation::{Cas, Head, Scan, Shards, Truncated};
pub use prefix_watch::{Gap, PrefixCursor, PrefixEvent, PrefixWatch, PrefixWatchError};
pub use producer::{Appended, RECEIPTS_KEPT};
pub use promotion::{ControlPlane, Promoted, Promotion, PromotionError, PromotionReport, run_promotion};
pub use watch::Watch;

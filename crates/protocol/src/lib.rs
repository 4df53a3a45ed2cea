//! Headwater's shared types and their encodings. It has no threads or clock, and no I/O beyond one message on
//! a given stream.
//!
//! Everything that two processes must agree on is defined here once: positions and names ([`Lsn`], [`Epoch`],
//! [`Seqno`], [`ShardName`]), the frames between a client and a node ([`request`], [`response`], [`frame`]),
//! the handshake by which a read replica (RO) attaches to the primary (RW) ([`replication`]), and the layout
//! of the memory that they share ([`regions`]).
//!
//! Each value has one encoding. Decoding never panics, and trusts no length before the bytes have arrived.

pub mod limits;
mod lsn;
mod epoch;
mod shard;
mod entry_meta;
mod error;
mod consistency;
mod commit_mode;
mod wire;
pub mod commit;
pub mod shard_write;
pub mod request_id;
pub mod receipt;
pub mod feed;
pub mod retention;
pub mod annotations;
pub mod clock;
pub mod request;
pub mod response;
pub mod frame;
pub mod replication;
pub mod embedded;
pub mod formats;
pub mod regions;
pub mod status;
pub mod order;
pub mod election;
pub mod forwarding;
pub mod rdma_fallback;
pub mod text;

pub use commit_mode::{COMMIT_REPLICAS_MAX, CommitChoice, CommitMode, InvalidCommitMode};
pub use consistency::{Consistency, InvalidConsistency, Served};
pub use entry_meta::{EntryMeta, PackedMeta};
pub use epoch::{Epoch, EpochStart, History, LastRecord};
pub use error::{Error, ErrorKind};
pub use lsn::Lsn;
pub use shard::{Entry, InvalidName, InvalidSeqno, Seqno, ShardInfo, ShardName};
pub use wire::Malformed;

//! A Headwater replica inside the application. It serves linearizable reads from the application's own memory.
//!
//! [`Replica`] has the reads, writes and watches of [`Client`](headwater_client::Client), and [`blocking::Replica`] has
//! them without `async`. A read that the replica cannot serve goes to a node, as do all writes and watches.
//! `docs/guides/embedded.md` is the guide.
//!
//! # Threads
//!
//! | Thread | Job |
//! | --- | --- |
//! | `headwater-follow` | Finds the primary (RW), copies the state and applies the log. |
//! | One of the link | Receives over tcp, or detects a lost peer. |
//! | `headwater-client`, only if blocking | Runs the client's connections and watches. |
//!
//! Name lookups, transport probes and large truncates start short-lived threads. One that waits for an unresponsive node
//! can outlive the replica until its timeout. A `pthread_atfork` handler detects forks.
//!
//! # Memory and devices
//!
//! Besides its data, a replica needs the RW's `ring_bytes`, up to 10 MiB of tables, and over a network 64 bytes for each
//! timestamp slot. A verbs link has two queue pairs per CPU for reads, up to 32. RDMA devices stay open until the process
//! exits, and their asynchronous events are left to the application.

mod options;
mod error;
mod status;
mod fork;
mod executor;
mod shared;
mod discovery;
mod follower;
mod reads;
mod local;
mod barrier;
mod open;
mod methods;
mod replica;
pub mod blocking;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/embedded.md")]
mod guide {}

#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
mod readme {}

pub use error::OpenError;
#[doc(hidden)]
pub use fork::{detect_forks, forks};
pub use headwater_attach::Choice;
/// The client, for the types of arguments and results.
pub use headwater_client as client;
pub use headwater_client::{Bytes, ClientError, Consistency, Identity, Options, Seqno, ShardName};
pub use headwater_protocol::status::ReadLeaseState;
pub use options::ReplicaOptions;
pub use replica::Replica;
pub use status::ReplicaStatus;

//! What the primary (RW) and read replica (RO) roles share: settings, listeners, client sessions, watches,
//! counters and graceful shutdown.
//!
//! Each role implements [`Service`], which handles requests. This crate has everything between the socket and
//! that trait.
//!
//! - A session is a task, not a thread, and its pending output is bounded.
//! - A graceful shutdown still responds to the requests in flight.
//! - All listeners share one budget of connections ([`Places`]). Further permits are reserved for ROs, probes
//!   and admins.
//!
//! # Threads
//!
//! | Thread | Job | Sleeps on |
//! | --- | --- | --- |
//! | `sessions` (cores - 1, at least 1) | clients, fetches, position waits, the archiver | Tokio |
//! | `control` | leases, elections, membership, signals ([`Host::control`]) | Tokio |
//! | `listener` | HTTP, native handshakes, status, control commands ([`Host::listener`]) | Tokio |
//! | `prefault`, during recovery | has the growing heap's pages allocated | its queue |
//! | `reclaim`, on demand | returns freed memory to the system | a timer; it ends when done |
//! | `log-writer` | writes to standard error, unless that is a regular file | its queue |
//! | `traces`, with the feature `otlp` | exports spans | its queue |

mod host;
mod door;
mod current;
mod service;
pub mod config;
mod logging;
mod server;
mod session;
mod read;
mod snapshot_read;
mod watch;
mod prefix_watch;
mod counters;
mod health;
mod histogram;
mod lease_clock;
mod stop;
mod limits;
pub mod memory;
mod fault;
mod pace;
mod compat;

pub use counters::{Counters, Timer};
pub use current::Current;
pub use door::{Door, Doors, accept};
pub use fault::{EXIT_DISK_FAILED, EXIT_FAULT, exit_on_panic};
pub use health::HealthProbe;
pub use histogram::Histogram;
pub use host::Host;
pub use lease_clock::lease_clock_us;
pub use limits::{Place, Places, raise_open_files};
pub use logging::init_logging;
pub use logging::stderr::{log_lines_dropped, report_fatal};
pub use pace::{next_slice, offload, pace, slice_is_over};
pub use prefix_watch::watch_prefix;
pub use read::Query;
pub use server::{ACCEPT_PAUSE, Listener, Server, ServerError};
pub use service::{Answer, AnswerV2, Call, Next, Service, unsupported};
pub use snapshot_read::SnapshotQuery;
pub use stop::Stop;
pub use stop::terminated;
pub use watch::watch;

//! What the primary (RW) and read replica (RO) roles share: settings, listeners, client sessions, watches,
//! counters and graceful shutdown.
//!
//! Each role implements [`Service`], which handles the [`Operation`]s of all endpoints. This crate has everything
//! between the socket and that trait. An endpoint can execute only what its client's [`Gate`] has [`Admitted`].
//!
//! - A session is a task, not a thread. Its memory is charged to an [`Account`](memory::Account), and its long work
//!   runs in [slices](pace()).
//! - A graceful shutdown still responds to the requests in flight.
//! - All listeners share one budget of connections ([`ConnectionPermits`]). Further permits are reserved for ROs,
//!   probes and admins.
//!
//! # Threads
//!
//! | Thread | Job | Sleeps on |
//! | --- | --- | --- |
//! | `sessions` (cores - 1, at least 1) | clients, fetches, position waits, the archiver | Tokio |
//! | `control` | leases, elections, membership, signals ([`Host::control`]) | Tokio |
//! | `listener` | HTTP, native handshakes, status, control commands ([`Host::listener`]) | Tokio |
//! | `feed`, up to six | collects and sorts one window of a feed | the disk; it ends when done |
//! | `prefault`, during recovery | has the growing heap's pages allocated | its queue |
//! | `reclaim`, on demand | returns freed memory to the system | a timer; it ends when done |
//! | `log-writer` | writes to standard error, unless that is a regular file | its queue |
//! | `traces`, with the feature `otlp` | exports spans | its queue |

mod host;
mod endpoint;
mod request;
mod native;
pub mod config;
mod logging;
mod server;
mod threads;
mod counters;
mod health;
mod histogram;
mod lease_clock;
mod stop;
mod limits;
pub mod memory;
pub mod reserved;
mod fault;
mod pace;

pub use counters::{Counters, Timer};
pub use endpoint::{Admission, Endpoint, Endpoints, Refusal, accept, accept_or_refuse};
pub use fault::{EXIT_DISK_FAILED, EXIT_FAULT, exit_on_panic};
pub use health::HealthProbe;
pub use histogram::Histogram;
pub use host::Host;
pub use host::check::check_host;
pub use host::service_manager::{has_service_manager, notify_service_manager};
pub use lease_clock::lease_clock_us;
pub use limits::{ConnectionPermit, ConnectionPermits, raise_open_files};
pub use logging::init_logging;
pub use logging::stderr::{log_lines_dropped, report_fatal};
pub use native::held_port::Intermission;
pub use pace::{Sliced, next_slice, pace, slice_is_over, unblock};
pub use request::current::Current;
pub use request::feed::{FeedSource, stream_feed};
pub use request::gate::permissions::id_mask;
pub use request::gate::{Admitted, Gate};
pub use request::handled::{Handled, Origin};
pub use request::head_run::HeadRun;
pub use request::lookup::{Found, Lookup};
pub use request::operation::{Identified, Operation, Read, Write};
pub use request::prefix::Prefix;
pub use request::prefix_watch::stream_changes;
pub use request::read::{ReadSource, barrier, read_pinned};
pub use request::reply::Reply;
pub use request::service::{Forward, Service, WriteTarget};
pub use request::uncommitted::{Acknowledger, Uncommitted};
pub use request::view::{SyncBarrier, ViewRequest};
pub use request::watch::stream_entries;
pub use server::{ACCEPT_PAUSE, Listener, Server, ServerError};
pub use stop::{Stop, terminated};

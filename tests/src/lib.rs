//! Fixtures for the process tests in `tests/`, on top of [`headwater_harness`].
//!
//! - [`kit`] has helpers for clusters, nodes, commands, files and relays.
//! - [`etcd`], [`postgresql`] and [`s3`] start private servers.
//! - [`faulty_host`] makes a node's disk hang or fail, and its wall clock jump.
//! - [`browser`] renders the status page.
//! - [`nodejs`] skips a test that needs Node.js.
//! - [`manual`] reads the current and the released manual.
//! - [`batch`] sends encoded requests to either endpoint, at any pace.
//! - [`application`] serves reads from an embedded replica.
//! - [`reordering`] places a link's writes out of order.

pub mod etcd;
pub mod postgresql;
pub mod s3;
pub mod faulty_host;
pub mod browser;
pub mod nodejs;
pub mod manual;
pub mod batch;
pub mod application;
pub mod reordering;
pub mod kit;

pub use headwater_harness::{cluster, history, load, old_log, promotion, proxy, small_disk, snapshot};

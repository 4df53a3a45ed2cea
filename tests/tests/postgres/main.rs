//! Tests of the PostgreSQL endpoint with real clients, and comparisons with PostgreSQL itself.

#![allow(clippy::unwrap_used, reason = "the helpers belong to tests too")]

mod raw;
mod persist;
mod compared;
mod differential;
mod introspection;
mod portals;
mod keys;
mod races;
mod reads;
mod session;
mod clients;
mod script;
mod transactions;
mod snapshots;
mod hidden;
mod cold;
mod tables;
mod catalog;
mod excess;
mod settings;
mod copy;
mod batches;
mod materialize;
mod forwarding;
mod manual;

use headwater_tests::cluster::Cluster;
use headwater_tests::kit::flags::PG_LISTEN;

/// An RW and `ros` ROs, each with a PostgreSQL listener.
async fn cluster(ros: usize) -> Cluster {
    Cluster::start_of_equals(&[PG_LISTEN], &vec!["shm"; ros]).await
}

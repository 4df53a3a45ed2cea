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

use headwater_tests::cluster::{Cluster, Node};

/// Enables the PostgreSQL listener.
const PG_LISTEN: (&str, &str) = ("pg-listen", "127.0.0.1:0");

/// Keeps a new cluster in the log format whose entries have no LSNs.
const FORMAT_2: (&str, &str) = ("log-format-max", "2");

async fn pg_address(node: &Node) -> String {
    node.status().await.doors.pg.expect("the PostgreSQL listener is enabled")
}

/// An RW and `ros` ROs, each with a PostgreSQL listener.
async fn cluster(ros: usize) -> Cluster {
    Cluster::start_of_equals(&[PG_LISTEN], &vec!["shm"; ros]).await
}

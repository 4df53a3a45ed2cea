//! PostgreSQL's clients at Headwater's door; and PostgreSQL itself, which must have answered them the same.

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

use headwater_tests::cluster::{Cluster, Node};

/// Flags with which a node has the door.
const DOOR: (&str, &str) = ("pg-listen", "127.0.0.1:0");

/// Keeps a new cluster in the log format whose entries have no LSNs.
const FORMAT_2: (&str, &str) = ("log-format-max", "2");

/// Where a node's door is.
async fn door(node: &Node) -> String {
    node.status().await.doors.pg.expect("it has the door")
}

/// An RW and so many ROs, each with the door.
async fn cluster(ros: usize) -> Cluster {
    Cluster::start_of_equals(&[DOOR], &vec!["shm"; ros]).await
}

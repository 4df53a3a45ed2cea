//! History beyond memory, rules H1 to H11 of `docs/internals/rules.md`.

mod limits;
mod archive;
mod deferred;
mod export;
mod idle;
mod monitoring;
mod quarantine;
mod reads;
mod repair;
mod replicas;
mod shared;
mod sizing;

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use headwater_client::Consistency::Strong;
use headwater_client::{Commit, Connection};
use headwater_protocol::status::HistoryStatus;
use headwater_tests::cluster::{Cluster, Node, PATIENCE};
use headwater_wal::layers;

//! The test kit: what the process tests of every topic share.
//!
//! ```no_run
//! use headwater_tests::cluster::Cluster;
//! use headwater_tests::kit::{NodeExt, assert_head};
//!
//! async fn a_write_survives_a_crash() {
//!     let mut cluster = Cluster::start(&[("commit", "flushed:1")], &["tcp"]).await;
//!     cluster.rw.cli("append orders first").expect_json(0).await;
//!     cluster.crash_rw().await;
//!     assert_head(&cluster.ros[0], "orders", 0).await;
//! }
//! ```
//!
//! | To | Use |
//! | --- | --- |
//! | start a cluster | `Cluster::start`, or [`ClusterExt`] to prepare each node first; [`flags`] |
//! | stop, restart, inspect or wait for a node | `Node` and [`NodeExt`]; [`until_new_rw`] |
//! | write and read entries | [`append_after`], [`append_to`], [`committed`], [`assert_head`] |
//! | run the `headwater` command, or another program | [`NodeExt::cli`], [`cli()`], [`Process`] |
//! | speak HTTP or SQL | [`NodeExt::http`], [`http_get`], [`NodeExt::sql`] |
//! | list or damage files | [`NodeExt::files`], [`files_under`], [`flip_bit`]; the harness's `FileDamage` |
//! | stall, cut or delay connections | the harness's `Proxy` and `DelayProxy` |
//! | see, change or lose single requests | [`Relay`], [`FaultyRelay`], [`interleave`], [`S3Proxy`] |
//! | count a thread's system calls | [`threads`] |

#![allow(clippy::unwrap_used, reason = "a helper that fails must fail its test")]
#![allow(async_fn_in_trait, reason = "each trait has one implementation, whose futures are `Send`")]

mod cli;
mod clients;
mod cluster;
mod disk;
mod entries;
mod files;
pub mod flags;
mod http;
mod node;
mod problems;
mod process;
mod relay;
pub mod threads;

pub use self::cli::{Args, Cli, cli, cli_at};
pub use self::clients::{connect_sql, exchange, options_at, reader_at};
pub use self::cluster::{ClusterExt, until_new_rw};
pub use self::disk::delay_flushes;
pub use self::entries::{
    append_after, append_numbered, append_to, assert_head, committed, head_seqno, scan_data, seqno, shard,
};
pub use self::files::{
    archived_objects, delete_files, files_in, files_under, flip_bit, mount_small_disk, start_lsn,
};
pub use self::http::{EventStream, Http, HttpResponse, http_get};
pub use self::node::{NodeExt, with_stacks};
pub use self::problems::{until_cleared, until_shown};
pub use self::process::{Output, Process};
pub use self::relay::Relay;
pub use self::relay::faults::{Fault, FaultyRelay, is_write};
pub use self::relay::interleave::{Action, interleave, interleave_with_meta};
pub use self::relay::requests::{HeldRequest, read_frame};
pub use self::relay::s3::{Put, S3Fault, S3Proxy};

//! Guards the two promises of `docs/reference/compatibility.md`: stored data of every release opens whole, and programs
//! that follow the manual of release db3af3b2 keep working.
//!
//! `scripts/test tests/compat` runs them. File names refer to `tests/compat/fixtures`.
//!
//! | Stored data | Guard |
//! | --- | --- |
//! | Log format 1 | `format-1.tar.gz`, `format-1-joined.tar.gz` |
//! | Log format 2 | `format-2-f1d3f16.tar.gz`, `format-2.tar.gz` |
//! | Log format 3, with feed positions, policies and stubs | `format-3*.tar.gz`, `retention.tar.gz` |
//! | Log format 4, with the same | `format-4-1cc7b16e.tar.gz` |
//! | Clusters of db3af3b2: a new one, and an upgraded one | `format-4-defaults.tar.gz`, `format-4-from-1.tar.gz` |
//! | Exports, user files | `export/`, `export-2/`, `users.toml`, and the exports in the clusters' fixtures |
//!
//! Every stored entry and tombstone is compared, and each directory that a release wrote must also open without peers.
//!
//! | Interface | Guard |
//! | --- | --- |
//! | The manual's programs | `manual-db3af3b2.tar.gz`; `docs/internals/testing.md` lists the tests that run them |
//! | The Rust clients' documented operations | The program `upgrade-workload` |
//! | Subcommands, flags, settings | `flags.txt`, `settings.txt`, `cli.toml` |
//! | JSON fields, exit codes | `commands.txt`, `status.txt` |
//! | HTTP routes, metrics | `routes.txt`, `http-api.txt`, `metrics.txt` |
//! | Client protocol | `client-frames*.txt`, `client-session*.txt` |
//! | Replication, control commands | `messages*.txt`, `handshake.txt`, `shipped-log.txt`, scripted peers |
//!
//! Not covered: default values, records in etcd, and the RDMA verbs handshake. `scripts/rolling-upgrade` runs the release
//! itself beside this tree, also with etcd.
//!
//! # Extending the guards
//!
//! When a guard fails, fix the product. Never regenerate stored data. Change a pin only for a break that the changelog
//! lists with its upgrade step.
//!
//! - **Flag, setting or message:** add a line to its fixture.
//! - **JSON field, HTTP parameter or metric:** add a `name: value` line to its section; `a|b` accepts either value. With
//!   `--nocapture`, the tests print what they observe in this syntax. If a field appears only in some states,
//!   make the test force that state.
//! - **Storage format:** add fixtures written by the release that introduces it, and keep the older ones.
#![cfg(test)]

mod pins;
mod support;

mod stored_data;
mod stored_format_2;
mod stored_format_3;
mod stored_cluster;
mod stored_db3af3b2;
mod feed;
mod shared_storage;
mod retention;
mod documented_api;
mod flags;
mod settings;
mod commands;
mod monitoring;
mod http_api;
mod client_protocol;
mod client_protocol_2;
mod client_protocol_4;
mod json_messages;
mod replication;
mod peers_of_db3af3b2;
mod older_protocols;
mod epoch_ids;

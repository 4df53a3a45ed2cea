//! Guards that this tree is compatible with the releases 42e1fe9, f1d3f16, be823bd and 1cc7b16e.
//! `docs/reference/compatibility.md` states the guarantees.
//!
//! `scripts/test` runs them. File names refer to `tests/compat/fixtures`.
//!
//! | Interface | Guard |
//! | --- | --- |
//! | Data directories, archive | `format-1.tar.gz`, `format-1-joined.tar.gz`, `format-2-f1d3f16.tar.gz`, `format-3-be823bd.tar.gz` |
//! | Log format 2 | `format-2.tar.gz`, and a scripted 42e1fe9 RO that tests the refusals |
//! | Log format 3 | `format-3*.tar.gz`, and an upgrade of the older releases' data |
//! | Log format 4, with its archive, export, feed positions, policies and stubs | `format-4-1cc7b16e.tar.gz` |
//! | Epoch ids and expired tombstones, as earlier programs see them | `before_format_4.rs` |
//! | Feed positions, removals in checkpoints | `format-3-removals.tar.gz`, `format-3-be823bd.tar.gz` |
//! | Retention policies | `retention.tar.gz`, `format-3-be823bd.tar.gz` |
//! | Stubs of offloaded files | `format-3-offloaded.tar.gz`, `format-3-be823bd.tar.gz` |
//! | Exports, user files | `export/`, `export-2/`, `format-2-f1d3f16.tar.gz`, `format-3-be823bd.tar.gz`, `users.toml` |
//! | Rust API of the client, protocol and security crates | `frozen-client` (`tests/compat/src`), `discriminants.rs` |
//! | Subcommands, flags, settings | `flags.txt`, `settings.txt`, `cli.toml` |
//! | JSON fields, exit codes | `commands.txt`, `status.txt`, `messages-3.txt`, `messages-4.txt` |
//! | HTTP routes, metrics | `routes.txt`, `http-api.txt`, `metrics.txt` |
//! | Client protocol | `client-frames*.txt`, `client-session*.txt` |
//! | Replication, control commands | `messages*.txt`, `handshake.txt`, `shipped-log.txt`, scripted peers |
//!
//! Every stored entry and tombstone is compared, and each directory that a release wrote must also open without peers.
//!
//! Not covered: the other crates' APIs (see `scripts/check-api`), the Python package (see its `test_released_*.py`), default
//! values, the SQL dialect, records in etcd, and the RDMA verbs handshake.
//!
//! # Extending the guards
//!
//! When a guard fails, fix the product. Do not remove or weaken a pin, and do not regenerate stored data.
//!
//! - **Flag, setting or message:** add a line to its fixture.
//! - **JSON field, HTTP parameter or metric:** add a `name: value` line to its section; `a|b` accepts either value. With
//!   `--nocapture`, the tests print what they observe in this syntax. If a field appears only in some states,
//!   make the test force that state.
//! - **Storage format or protocol version:** add fixtures written by the release that introduces it, and keep
//!   the older ones. A release's cluster is one more row in `stored_cluster.rs`.
//! - **Rust API:** add a second frozen program. The first must still compile against 42e1fe9.
#![cfg(test)]

mod pins;
mod support;

mod stored_data;
mod stored_format_2;
mod stored_format_3;
mod stored_cluster;
mod feed;
mod shared_storage;
mod retention;
mod frozen_client;
mod discriminants;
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
mod format_gate;
mod before_format_4;

//! Clusters of real processes, one module per topic. Topics share only the test kit, `headwater_tests::kit`, and
//! the module `fixtures`.
//!
//! The table shows where each fault is tested. Its first six rows are the hazards of shipping a log before
//! flushing it. Names without a slash are modules of this crate.
//!
//! | Fault | Tests |
//! | --- | --- |
//! | An RO is ahead of a restarted RW; `fsync = off` | `histories`, `fencing`, `durability` |
//! | All nodes crash; an RO has an uncommitted tail | `histories`, `durability`, `promotion` |
//! | Log is overwritten before an RO reads it | `faults`, `checkpoints`, `crates/replica/src/apply/` |
//! | Choosing and following a new RW | `promotion`, `fencing` |
//! | Split brain; no promotion quorum | `fencing`, `automatic_failover`, `promotion`, `commit_losses` |
//! | A lost, silent or cut-off RW with `election_timeout` | `elections` |
//! | Failovers and changes of the voters, without any setting | `defaults` |
//! | Reading positions without an RW | `faults`, `promotion` |
//! | Random kills, pauses, partitions and promotions | `chaos` |
//! | Rolled-back, copied or wiped disks; racing or interrupted promotions | `failover` |
//! | An RO joins while another is away | `commit_losses` |
//! | Corrupt, missing or foreign segments | `disk`, `histories`, `wal/tests/storage/corruption.rs` |
//! | Corrupt checkpoint | `checkpoints` |
//! | Corrupt metadata; rejoining after a disk loss | `corrupt_files` |
//! | Failing, hung or full disk | `faulty_host`, `disk`, `wal/tests/{failing_disk,short_write}.rs` |
//! | Deleted data directory; blocked stderr | `host_accidents` |
//! | Wall clock jumps, even to before 1970 | `faulty_host` |
//! | etcd is down, slow or wiped, or loses responses | `automatic_failover`, `crates/coordination/tests/` |
//! | Hostile link peers | `rdma/tests/transports/tcp_peers.rs`, `rdma/src/shm/tests.rs` |

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod ablations;
mod append_once;
mod request_ids;
mod archive;
mod atomic_histories;
mod automatic_failover;
mod bad_input;
mod busy_poll;
mod chaos;
mod check_rdma;
mod checkpoints;
mod cli;
mod cold;
mod commit_losses;
mod commit_modes;
mod commits;
mod contract;
mod corrupt_files;
mod defaults;
mod degraded;
mod deletion;
mod disk;
mod init;
mod durability;
mod elections;
mod embedded;
mod entry_meta;
mod erase;
mod examples;
mod faults;
mod faulty_host;
mod feed;
mod feed_cli;
mod fencing;
mod freshness;
mod pipelining;
mod histories;
mod http;
mod http_api;
mod launcher;
mod linearizable;
mod log_format;
mod manual;
mod memory;
mod mixed_load;
mod monitoring;
mod openapi;
mod overload;
mod page;
mod prefix_watch;
mod programs;
mod promotion;
mod rdma;
mod read_leases;
mod reconfiguration;
mod reordering;
mod retention;
mod retention_cli;
mod security;
mod settings;
mod shipping;
mod skips;
mod standby_links;
mod step_down;
mod stop;
mod fixtures;
mod topics;
mod user_text;
mod views;
mod transfer;
mod deployments;
mod clients;
mod host_accidents;
mod failover;
mod failover_status;

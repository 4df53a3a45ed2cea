//! Clusters of real processes, one module per topic.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod ablations;
mod append_once;
mod archive;
mod atomic_histories;
mod automatic_failover;
mod bad_input;
mod chaos;
mod checkpoints;
mod cli;
mod commit_losses;
mod commit_modes;
mod commits;
mod contract;
mod damaged_files;
mod degraded;
mod deletion;
mod disk;
mod durability;
mod faults;
mod faulty_host;
mod fencing;
mod freshness;
mod histories;
mod http;
mod launcher;
mod linearizable;
mod manual;
mod memory;
mod overload;
mod page;
mod prefix_watch;
mod programs;
mod promotion;
mod rdma;
mod read_leases;
mod security;
mod settings;
mod stop;
mod user_text;
mod transfer;
mod deployments;
mod clients;
mod host_accidents;
mod failover;

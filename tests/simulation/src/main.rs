//! `simulate`: deterministic simulation of whole clusters, in one process and on a simulated kernel.
//!
//! ```sh
//! cargo run --release -p headwater-simulation -- --for 1h    # --help lists the options
//! ```
//!
//! Each seed runs an RW, two ROs and their clients. The nodes run the product's code, including its threads,
//! futexes and shared memory. The kernel controls scheduling, time and packet delivery. After a power loss,
//! it keeps a random subset of the unflushed sectors and directory changes. A failing seed prints the command
//! that replays it exactly, with the nodes' logs.
//!
//! # Features
//!
//! Each seed draws a commit mode and a set of features, such as etcd, eviction, damaged files or a restore. `--help`
//! describes them all, and `simulate/features.rs` has their probabilities. A campaign of 250 seeds or more fails if it
//! never drew one of them. To test a particular combination, name it:
//!
//! ```sh
//! simulate --seeds 20 --commit flushed:1 --features etcd,archive,restore --faults blackout,cut
//! ```
//!
//! A cluster has *elections* with the feature `etcd`, `election-timeout`, or both. The TTL is 2 s, and the timeout 400 ms.
//!
//! # Faults
//!
//! The faults are killed and paused processes, kills between two file operations, power loss on one host or all,
//! full, partial and one-way partitions, slow, hung, full and failing disks, wall clock jumps, promotions,
//! switchovers and operator accidents (`--accidents`). With `auto-mode`, the cluster also shrinks to one voter after each
//! accident, and grows again. The archive survives a power loss, and no partition affects it. A
//! host's slow, hung or failed flushes affect its uploads.
//!
//! # Checks
//!
//! - The history must be linearizable. Every seed also runs and checks the atomic workload.
//! - After recovery, all nodes must have the same state, with every acknowledged write, and no corrupt history file.
//! - Writes and strong reads must resume while the faults last, if enough nodes can work together. They may wait for an
//!   absent member only if their segment files leave room for an acknowledged write that none of them has (F17).
//!   Without elections, they may also wait if a torn log has moved the role to a node that an injected fault then affects. The
//!   report counts both kinds, as `justified_waits` and `waits_for_operator`. They must resume within 60 s of virtual
//!   time. With a slow disk, that time counts from the last progress of an RO that commits need and that is catching up.
//! - When a turn's faults end, the cluster must recover without an operator, unless one had started a promotion.
//! - With elections, no operator ever helps. A single fault of one host or link may stop writes for at most 5 s of virtual
//!   time, 2 s after a kill, or 8 s with a slow disk. With `election_timeout`, a paused node may stop them for that time plus
//!   1.5 s. A fault on one RO must cause no failover.
//! - With `election_timeout` and without etcd, the ROs must wait for a paused RW if one of them has lost power, and may have
//!   had the only other copy of a `received` or `applied` commit.
//! - An RW that resumes with its clocks after it was replaced must answer no strong read and report no mismatch.
//! - At the default duration of read leases, and if commits do not need every RO, a failed holder must pause writes once,
//!   for at most 200 ms of virtual time.
//! - Writes must continue while an embedded replica fails, and its local reads must resume after each turn.
//! - With retention, no entry within its limits and no acknowledged policy may be missing. After recovery, every node must
//!   have exactly those entries. Ages are checked until a wall clock jumps.
//! - After a rollback of all nodes, other entries take the abandoned branch's seqnos and LSNs, and every node must serve those.
//! - Drills, moves and restores follow the last turn. The new cluster must serve without an operator, with the backup's data,
//!   the same commit mode and no new problem in its status, and must then fail over. Neither a drill's nodes nor its
//!   clients may connect to the original. One more turn follows. With `received` or `applied`, the status may report a
//!   possible loss if a snapshot of the RW's disk has a torn record that the new RW lacks.
//!
//! The checks do not excuse the limit of F11 in `docs/internals/failover.md`, so a seed may report that loss. The
//! mutant `w7-names-not-flushed`, which only a power loss exposes, shows that the simulation detects lost
//! data.
//!
//! Not covered: data races between two system calls (see `scripts/loom`), RDMA, direct I/O, TLS, etcd's
//! own elections, more than four nodes, elections with a chosen `local`, nodes that differ in `etcd` or `election_timeout`, writes in a weaker mode than the
//! default, liveness that depends on a full disk, clock drift, graceful stops, faults during a drill, move or restore,
//! restores to a time or with `--salvage`, and the loss of an RW together with power loss on an RO that holds the only
//! other copy of a `received` or `applied` commit.
//!
//! # Why a simulated kernel
//!
//! Nodes use threads, futexes, shared memory and files as well as tokio, and all of these end in system
//! calls. With those trapped, nodes run unmodified. This needs x86-64 Linux, and costs a trap per call.
//! `turmoil` covers only tokio's network on one thread. `madsim` misses direct system calls (`rustix`).
//! `shuttle` would mean replacing every lock and thread. Traits for time, disk and network would spread
//! throughout the code.

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod kernel;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod simulate;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    return simulate::main();
    #[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
    {
        eprintln!("simulate: unsupported platform; the simulator requires Linux on x86-64");
        ExitCode::FAILURE
    }
}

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
//! # Faults and checks
//!
//! The faults are killed and paused processes, kills between two file operations, power loss on one host or all,
//! full, partial and one-way partitions, slow, hung, full and failing disks, wall clock jumps, promotions,
//! switchovers and operator accidents (`--accidents`). Seeds that end in 0, 3, 5 or 8 also have a simulated etcd,
//! which can be cut off, frozen or wiped.
//!
//! - The history must be linearizable. Every seed also runs and checks the atomic workload.
//! - After recovery, all nodes must have the same state, with every acknowledged write.
//! - Writes and strong reads must resume while the faults last, if enough nodes can work together. With etcd, no
//!   operator helps with that or with the recovery, and a single fault may stop writes for at most `etcd_ttl`
//!   plus 3 s of virtual time, 2 s after a kill, or 8 s with a slow disk.
//!   A fault on one RO must cause no failover.
//! - Odd seeds use read leases. At the default duration, and if commits do not need every RO, a failed holder
//!   must pause writes once, for at most 200 ms of virtual time.
//! - Multiples of 7 set a small memory quota, which one client keeps filling and freeing.
//! - Half of the other seeds evict all but about 64 KiB of entries to history files.
//! - Seeds from 100 on have an application with an embedded replica, whose reads are part of the history. It is
//!   killed, frozen and cut off from the RW. Writes must continue, and its local reads must resume after each turn.
//!   These seeds also read through views.
//! - From 2000 on, the seeds that evict also set retention policies, unless they combine `local` with accidents. No entry
//!   within its limits may be missing, and after recovery every node must have exactly those entries. Ages are checked
//!   until a wall clock jumps. The client keeps adding exemptions, and no acknowledged policy may be missing.
//! - From 3000 on, half of the seeds that evict also offload to a directory archive, which is pruned before every third
//!   turn. It survives a power loss, and no partition affects it. A host's slow, hung or failed flushes affect its uploads.
//!   One shard is written so slowly that its scans read from there. No node may end with a corrupt or missing file.
//! - From 4000 on, two in three of the seeds that offload first roll all nodes back, and leave the abandoned branch in the
//!   archive for two turns. Other entries take its seqnos and LSNs, and every node must serve those.
//! - From 5000 on, no seed uses `local`, and each turn also damages one node, or two with `flushed 2`. It flips a bit in a
//!   file, zeroes a block, truncates or removes the file, or puts back an older version of it or of the whole directory, also
//!   in place. With `flushed`, the other nodes may stop too, one of them early, and all start in any order. An object of the
//!   archive is damaged as well, unless it is the only copy of its entries.
//! - From 6000 on, the accidents also add and remove a non-voter, and change the commit mode, each around a change of the RW.
//! - From 7000 on, the seeds with retention that start in the newest log format have more heads than fit in memory,
//!   and disks that count as nearly full. From 8000 on, they also reuse expired names, and erase.
//!
//! The checks do not excuse the limit of F11 in `docs/internals/failover.md`, so a seed may report that loss. The
//! mutant `w7-names-not-flushed`, which only a power loss exposes, shows that the simulation detects lost
//! data.
//!
//! Not covered: data races between two system calls (see `scripts/loom`), RDMA, direct I/O, TLS, etcd's
//! own elections, etcd with `local`, liveness that depends on a full disk, clock drift, and power loss on an RO
//! that holds the only other copy of a `received` or `applied` commit.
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

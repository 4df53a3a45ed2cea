//! The simulated kernel, and the scenario's interface to its hosts, processes, disks and links.
//!
//! One thread runs at a time. `trap` intercepts a system call, and `calls` executes it. If the thread blocks,
//! `scheduler` picks the next one, and advances the clock when all are blocked.

mod calls;
mod clock;
mod disk;
mod fairness;
mod links;
mod network;
mod raw;
mod scheduler;
mod trap;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::thread;

use headwater_harness::Link;
use scheduler::{Process, world};

pub(crate) use clock::{HOSTS_MAX, has_wrong_clock, host as host_of_this_thread, now, set_readings_free};
pub(crate) use disk::Faults;
pub(crate) use network::{Contact, address_of};
pub(crate) use raw::{end_after, exit, fix_addresses};
pub(crate) use scheduler::ProcessState;
pub(crate) use trap::outside;

/// The exit code after a deadlock: all threads are blocked, and no timeout or packet is pending.
pub(crate) const EXIT_STUCK: i32 = 3;

/// Starts simulating this process, which must still be single-threaded. `seed` determines every random
/// choice. `trace` receives a line for each system call and thread switch.
pub(crate) fn begin(seed: u64, trace: Option<File>) {
    scheduler::begin(seed, trace);
    trap::install();
}

/// Sets the directory that holds the hosts' disks.
pub(crate) fn set_disks(root: &Path) {
    outside(|| world().disks.set_root(root));
}

/// The directory that is a host's disk.
pub(crate) fn disk(host: usize) -> PathBuf {
    outside(|| world().disks.folder(host))
}

/// Starts a process on a host, and returns its index.
pub(crate) fn start(host: usize, program: impl FnOnce() + Send + 'static) -> usize {
    let process = outside(|| {
        let mut guard = world();
        guard.processes.push(Process { host, state: ProcessState::Running });
        let process = guard.processes.len() - 1;
        guard.new_process = Some(process);
        process
    });
    let runs = move || {
        program();
        outside(|| world().end_process(process, Some(0)));
    };
    thread::Builder::new().name("main".into()).spawn(runs).expect("cannot spawn a thread");
    process
}

/// Whether a process runs, is paused, or has ended.
pub(crate) fn state(process: usize) -> ProcessState {
    outside(|| world().processes[process].state)
}

/// Kills a process immediately, like SIGKILL.
pub(crate) fn kill(process: usize) {
    outside(|| {
        let mut guard = world();
        if guard.is_alive(process) {
            guard.end_process(process, None);
        }
    });
}

/// Pauses or resumes a process.
pub(crate) fn set_paused(process: usize, is_paused: bool) {
    outside(|| {
        let mut guard = world();
        if guard.is_alive(process) {
            guard.processes[process].state =
                if is_paused { ProcessState::Paused } else { ProcessState::Running };
        }
    });
}

/// Cuts a host's power: a random part of its unflushed changes is lost. Kill its processes first.
pub(crate) fn lose_power(host: usize) {
    outside(|| world().lose_power(host));
}

/// Replaces the disk of a host whose processes have ended. The directory `with` becomes the disk; by default
/// it is empty.
pub(crate) fn replace_disk(host: usize, with: Option<&Path>) -> std::io::Result<()> {
    outside(|| world().disks.replace(host, with))
}

/// Breaks the link from one host to another.
pub(crate) fn set_link(from: usize, to: usize, link: Link) {
    outside(|| world().change_links(|links| links.set(from, to, link)));
}

/// Repairs every link.
pub(crate) fn repair_links() {
    outside(|| world().change_links(|links| *links = Default::default()));
}

/// Whether the links between two hosts work in both directions.
pub(crate) fn is_linked(a: usize, b: usize) -> bool {
    outside(|| world().network.links.are_open(a, b))
}

/// The connection attempts since the last call.
pub(crate) fn take_contacts() -> BTreeSet<Contact> {
    outside(|| std::mem::take(&mut world().network.contacts))
}

/// Lets `after` file operations on `host` pass, and kills the process that attempts the next. `None` cancels
/// this. Creating a file and writing or flushing its data do not count.
pub(crate) fn kill_at_file_operation(host: usize, after: Option<u32>) {
    outside(|| world().disks.kill_after[host] = after);
}

/// How many processes [`kill_at_file_operation`] has killed.
pub(crate) fn file_operation_kills() -> u32 {
    outside(|| world().disks.kills)
}

/// Turns packet loss on or off. It is on at first, and delays an occasional packet by 200 ms.
pub(crate) fn set_packet_loss(is_on: bool) {
    outside(|| world().network.loses_packets = is_on);
}

/// Sets the injected faults of a host's disk.
pub(crate) fn set_disk_faults(host: usize, faults: Faults) {
    outside(|| *world().disks.faults(host) = faults);
}

/// Sets the offset of a host's wall clock.
pub(crate) fn set_clock_off_by(host: usize, ns: i64) {
    clock::set_off_by(host, ns);
}

/// Makes a host's monotonic clocks continue from the time `paused_at`, at which all its processes were paused.
pub(crate) fn rewind_clocks(host: usize, paused_at: u64) {
    clock::omit(host, now() - paused_at);
}

/// A hash of the run so far, and its number of system calls.
pub(crate) fn digest() -> (u64, u64) {
    outside(|| {
        let guard = world();
        (guard.digest, guard.calls)
    })
}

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

use std::fs::File;
use std::path::{Path, PathBuf};
use std::thread;

use scheduler::{Process, world};

pub(crate) use clock::{has_wrong_clock, host as host_of_this_thread, now, set_readings_free};
pub(crate) use disk::Faults;
pub(crate) use links::Link;
pub(crate) use network::address_of;
pub(crate) use raw::{end_after, exit, fix_addresses};
pub(crate) use scheduler::ProcessState;
pub(crate) use trap::outside;

/// The process ends with this when everybody waits for ever.
pub(crate) const EXIT_STUCK: i32 = 3;

/// Puts this process, which has one thread yet, into a world drawn from `seed`. `trace`: where to write down what everybody asks of the kernel.
pub(crate) fn begin(seed: u64, trace: Option<File>) {
    scheduler::begin(seed, trace);
    trap::install();
}

/// Gives every host a disk, under this folder.
pub(crate) fn set_disks(root: &Path) {
    outside(|| world().disks.set_root(root));
}

/// Where a host's disk is.
pub(crate) fn disk(host: usize) -> PathBuf {
    outside(|| world().disks.folder(host))
}

/// Starts a process on a host. Gives its number.
pub(crate) fn start(host: usize, program: impl FnOnce() + Send + 'static) -> usize {
    let process = outside(|| {
        let mut look = world();
        look.processes.push(Process { host, state: ProcessState::Running });
        let process = look.processes.len() - 1;
        look.founded = Some(process);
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

/// Kills a process at whatever it is doing.
pub(crate) fn kill(process: usize) {
    outside(|| {
        let mut look = world();
        if look.is_alive(process) {
            look.end_process(process, None);
        }
    });
}

/// Stops a process where it is, or lets it go on.
pub(crate) fn set_paused(process: usize, is_paused: bool) {
    outside(|| {
        let mut look = world();
        if look.is_alive(process) {
            look.processes[process].state =
                if is_paused { ProcessState::Paused } else { ProcessState::Running };
        }
    });
}

/// Switches a host off, whose processes were killed: what was not flushed is lost, or not.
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

/// Kills the process on `host` that attempts a file operation after so many others, or cancels that. Creating a file
/// and writing or flushing its data do not count.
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

/// Changes what is wrong with a host's disk.
pub(crate) fn set_disk_faults(host: usize, faults: Faults) {
    outside(|| *world().disks.faults(host) = faults);
}

/// Sets a host's time of day off by so much, ns.
pub(crate) fn set_clock_off_by(host: usize, ns: i64) {
    clock::set_off_by(host, ns);
}

/// What has happened so far, as one number; and how many calls that were.
pub(crate) fn digest() -> (u64, u64) {
    outside(|| {
        let look = world();
        (look.digest, look.calls)
    })
}

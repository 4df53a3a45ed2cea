//! Bytes from elsewhere, given to whatever in Headwater reads some.
//!
//! A [`Target`] is a plain function of bytes. `scripts/fuzz` has libFuzzer look for inputs that break one. `cargo test` replays what is kept
//! in `corpus/`, every input that ever broke one among it, and thousands of changed copies.
//!
//! No input may cause a panic, take more memory than its bytes account for, or have anything read from a damaged log or checkpoint that was not written there.

mod attach;
mod checkpoint;
mod commits;
mod config;
mod edits;
mod frames;
mod link;
mod messages;
mod records;
mod recovery;
mod state;
mod tombstones;
mod written;

use std::sync::Once;

use peak_alloc::PeakAlloc;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// Something that reads bytes from elsewhere.
pub struct Target {
    /// Its name: of its program in `targets/`, and of its folder in `corpus/`.
    pub name: &'static str,
    run: fn(&[u8]),
    /// Bytes that it may take beside what the input accounts for: its buffers.
    memory_max: usize,
    warm: Once,
}

/// Bytes of memory that a byte of input may cost: the smallest things in a message are far larger once they are read.
const MEMORY_PER_BYTE: usize = 256;

impl Target {
    const fn new(name: &'static str, run: fn(&[u8]), memory_max: usize) -> Target {
        Target { name, run, memory_max, warm: Once::new() }
    }

    /// Panics if the input breaks it.
    pub fn check(&self, input: &[u8]) {
        // What is made once and kept is no input's.
        self.warm.call_once(|| (self.run)(&[]));
        MEMORY.reset_peak_usage();
        let before = MEMORY.current_usage();
        (self.run)(input);
        let taken = MEMORY.peak_usage().saturating_sub(before);
        let allowed = self.memory_max + MEMORY_PER_BYTE * input.len();
        assert!(
            taken <= allowed,
            "an input of {} bytes took {taken} bytes of memory, not {allowed}",
            input.len()
        );
    }
}

/// All targets.
pub static TARGETS: [Target; 10] = [
    Target::new("frames", frames::run, 2 << 20),
    Target::new("messages", messages::run, 1 << 20),
    Target::new("attach", attach::run, 1 << 20),
    Target::new("records", records::run, 1 << 20),
    Target::new("recovery", recovery::run, 4 << 20),
    Target::new("checkpoint", checkpoint::run, 8 << 20),
    Target::new("commits", commits::run, 8 << 20),
    Target::new("tombstones", tombstones::run, 8 << 20),
    Target::new("link", link::run, 1 << 20),
    Target::new("config", config::run, 4 << 20),
];

/// The target of that name.
///
/// Panics if there is none.
pub fn target(name: &str) -> &'static Target {
    TARGETS.iter().find(|target| target.name == name).expect("a target's name")
}

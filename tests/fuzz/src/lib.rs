//! Fuzz targets for the code that parses external input.
//!
//! No input may cause a panic, or an allocation out of proportion to its size. A corrupt log or checkpoint
//! must never yield data that was not written.
//!
//! | Target | Input |
//! | --- | --- |
//! | `frames` | requests, responses, control commands and status |
//! | `messages` | the replication handshake |
//! | `attach` | an arbitrary RW, to which an RO attaches |
//! | `link` | access to regions over tcp |
//! | `records` | the shipped log |
//! | `commits` | commit and format records |
//! | `recovery` | segment files |
//! | `checkpoint` | checkpoint files |
//! | `tombstones` | checkpoints' runs and removals, in each format |
//! | `layer` | history files, their names, indexes and stubs, and checkpoints' evicted ranges and idle shards |
//! | `feed` | feed positions and removals, and the feeds that read them |
//! | `policies` | stored retention policies, and the choice of a shard's policy |
//! | `config` | a configuration file and flags |
//!
//! A [`Target`] is a function of bytes. `scripts/fuzz` runs it under libFuzzer. `cargo test` replays
//! `corpus/`, which includes every input that has failed, and 1,000 seeded mutations per target.
//! `FUZZ_MUTATIONS` sets that number, and `FUZZ_TARGET` selects one target. `tests/rw.rs` sends mutated RO
//! and client sessions to a running RW.
//!
//! Not covered: `headwater import`, whose round trip has a property test. The decoders of protocols and log
//! formats 2 and 3 have been tested with the seeded mutations only, not with libFuzzer.

mod attach;
mod checkpoint;
mod commits;
mod config;
mod edits;
mod feed;
mod frames;
mod layer;
mod link;
mod messages;
mod policies;
mod records;
mod recovery;
mod state;
mod tombstones;
mod written;

use std::sync::Once;

use peak_alloc::PeakAlloc;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// A parser of external input.
pub struct Target {
    /// The name of its program in `targets/`, and of its directory in `corpus/`.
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

    /// Runs the target. Panics if it fails a check or allocates too much.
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
            "an input of {} bytes allocated {taken} bytes; the limit is {allowed}",
            input.len()
        );
    }
}

/// All targets.
pub static TARGETS: [Target; 13] = [
    Target::new("frames", frames::run, 2 << 20),
    Target::new("messages", messages::run, 1 << 20),
    Target::new("attach", attach::run, 1 << 20),
    Target::new("records", records::run, 1 << 20),
    Target::new("recovery", recovery::run, 4 << 20),
    Target::new("checkpoint", checkpoint::run, 8 << 20),
    Target::new("commits", commits::run, 8 << 20),
    Target::new("tombstones", tombstones::run, 8 << 20),
    Target::new("layer", layer::run, 1 << 20),
    Target::new("feed", feed::run, 1 << 20),
    Target::new("policies", policies::run, 1 << 20),
    Target::new("link", link::run, 1 << 20),
    Target::new("config", config::run, 4 << 20),
];

/// The target of that name.
///
/// Panics if there is none.
pub fn target(name: &str) -> &'static Target {
    TARGETS.iter().find(|target| target.name == name).expect("unknown fuzz target")
}

//! Injects host faults into one node: its clocks jump, and its disk hangs or fails.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use crate::cluster::Node;

/// Controls a node's injected faults, through a file that `faulty_host.c` reads.
pub struct FaultyHost {
    words: File,
    variables: [(&'static str, String); 2],
}

impl FaultyHost {
    /// Enables fault injection from the node's next start, with no fault active. Writes its files to `dir`.
    ///
    /// Panics if there is no C compiler.
    pub fn of(node: &mut Node, dir: &Path) -> FaultyHost {
        let host = FaultyHost::new(node.name(), dir);
        for (name, value) in &host.variables {
            node.set_variable(name, value);
        }
        host
    }

    /// Like [`FaultyHost::of`], for a program that the caller starts with [`FaultyHost::variables`].
    pub fn new(name: &str, dir: &Path) -> FaultyHost {
        let path = |extension| dir.join(format!("{name}.{extension}"));
        let (source, library, words) = (path("c"), path("so"), path("faults"));
        fs::write(&source, include_str!("faulty_host.c")).expect("a source can be written");
        let mut compiler = Command::new("cc");
        let compiled = compiler.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).status();
        assert!(compiled.expect("`cc` can be started").success(), "faulty_host.c compiles");
        fs::write(&words, [0; 64]).expect("a file can be written");
        // Keeps the library of `scripts/soak --pauses`.
        let preloaded = format!("{} {}", library.display(), std::env::var("LD_PRELOAD").unwrap_or_default());
        let variables = [("LD_PRELOAD", preloaded), ("FAULTS", words.display().to_string())];
        FaultyHost { words: File::options().write(true).open(words).expect("it was just made"), variables }
    }

    /// The environment variables that give another program the same faults.
    pub fn variables(&self) -> [(&'static str, String); 2] {
        self.variables.clone()
    }

    fn set(&self, word: u64, value: i64) {
        self.words.write_all_at(&value.to_le_bytes(), 8 * word).expect("the file can be written");
    }

    /// Offsets the node's wall clock. Monotonic clocks are unaffected, as are reads that bypass the C
    /// library. Nodes bypass it only for monotonic clocks.
    pub fn set_clock_off_by(&self, seconds: i64) {
        self.set(0, seconds);
    }

    /// Makes `Instant` advance in steps, as with Linux's clock source `jiffies`. Call it before the node starts.
    pub fn set_clock_tick_ms(&self, ms: i64) {
        self.set(4, ms * 1_000_000);
    }

    /// Leaves that time out of `Instant`, as a suspend does. Call it while the node has been paused for longer.
    /// Afterwards the node's timed waits can spin, because the kernel's clock is ahead.
    pub fn set_suspended_s(&self, seconds: i64) {
        self.set(7, seconds);
    }

    /// Makes the log's writes hang, or lets the blocked calls proceed.
    pub fn set_disk_hangs(&self, hangs: bool) {
        self.set(1, hangs.into());
    }

    /// Makes the writes of the node's state hang, such as its promises, or lets them proceed.
    pub fn set_state_hangs(&self, hangs: bool) {
        self.set(5, hangs.into());
    }

    /// Makes the writing of history files hang, or lets it proceed. The WAL is unaffected.
    pub fn set_history_hangs(&self, hangs: bool) {
        self.set(3, hangs.into());
    }

    /// Delays each `fdatasync`.
    pub fn set_flush_delay_s(&self, seconds: i64) {
        self.set_flush_delay_ns(seconds.saturating_mul(1_000_000_000));
    }

    pub(crate) fn set_flush_delay_ns(&self, ns: i64) {
        self.set(6, ns);
    }

    /// Makes the next `fdatasync` fail. Later ones succeed.
    pub fn fail_one_flush(&self) {
        self.set(2, 1);
    }
}

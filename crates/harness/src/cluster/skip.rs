//! Tests that this host cannot run. The tests of `wal` include this file, so it uses only `std`.

use std::fmt::Display;
use std::io::{self, Write};

/// Reports that the calling test checks nothing here. Unlike `eprintln!`, this also shows for a test that passes.
/// `scripts/internal/check-skips` reads the line.
pub fn report_skipped(why: impl Display) {
    let thread = std::thread::current();
    // One write, so that other tests' output cannot split the line.
    let line = format!("SKIPPED {}: {why}\n", thread.name().unwrap_or("a test"));
    io::stderr().write_all(line.as_bytes()).expect("cannot report a skipped test");
}

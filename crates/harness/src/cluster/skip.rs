//! Tests that this host cannot run.

use std::fmt::Display;
use std::io::{self, Write};

/// Reports that the calling test checks nothing here. Unlike `eprintln!`, this also shows for a test that passes.
pub fn report_skipped(why: impl Display) {
    let thread = std::thread::current();
    let _ = writeln!(io::stderr(), "SKIPPED {}: {why}", thread.name().unwrap_or("a test"));
}

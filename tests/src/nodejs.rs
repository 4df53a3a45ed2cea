//! Node.js, which `scripts/install-deps` can install only if the machine has an installer for conda-forge.

use std::process::Command;

use crate::cluster::report_skipped;

const MAJOR_VERSION_MIN: u32 = 26;

/// Whether Node.js is missing or too old. If so, reports that the calling test is skipped.
pub fn is_missing() -> bool {
    let missing = major_version().is_none_or(|major| major < MAJOR_VERSION_MIN);
    if missing {
        report_skipped(format!("Node.js {MAJOR_VERSION_MIN} or later is not installed"));
    }
    missing
}

fn major_version() -> Option<u32> {
    let output = Command::new("node").arg("--version").output().ok()?;
    let version = String::from_utf8(output.stdout).ok()?;
    version.strip_prefix('v')?.split('.').next()?.parse().ok()
}

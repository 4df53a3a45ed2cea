//! Node.js, which `scripts/install-deps` can install only as root.

use std::process::Command;

use crate::cluster::report_skipped;

/// Whether Node.js is missing. If so, reports that the calling test is skipped.
pub fn is_missing() -> bool {
    let missing = Command::new("node").arg("--version").output().is_err();
    if missing {
        report_skipped("Node.js is not installed");
    }
    missing
}

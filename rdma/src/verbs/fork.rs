//! Keeps a forked child away from the RDMA libraries, if its parent has used them.
//!
//! librdmacm opens each device once, and would hand the child the parent's context. The kernel refuses posting through
//! it, and some providers crash. The libraries' locks may also have been held at the fork.
//!
//! Invariant: [`claim`] precedes each listing of devices and each new id, and any lock that those take.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use super::device::call_in_forked_children;
use super::device_info::Unavailable;
use super::fingerprint::has_devices;

const INHERITED: &str = "this process was forked from one that had used RDMA; open replicas only after the fork, \
                         or start the process with spawn instead of fork";

static IS_CLAIMED: AtomicBool = AtomicBool::new(false);
static IS_INHERITED: AtomicBool = AtomicBool::new(false);

extern "C" fn mark_inherited() {
    IS_INHERITED.store(true, Ordering::Relaxed);
}

/// Whether an ancestor has claimed the libraries.
pub(super) fn is_inherited() -> bool {
    IS_INHERITED.load(Ordering::Relaxed)
}

/// Why this process can never use this host's devices, if so.
pub fn why_unusable_here() -> Option<&'static str> {
    (is_inherited() && has_devices()).then_some(INHERITED)
}

/// Reserves the libraries for this process, so that its later children refuse to use them.
pub(super) fn claim() -> io::Result<()> {
    if is_inherited() {
        return Err(io::Error::new(io::ErrorKind::Unsupported, INHERITED));
    }
    // Concurrent calls may both register, which is harmless. A lock could be held at a fork.
    if !IS_CLAIMED.load(Ordering::Acquire) {
        call_in_forked_children(mark_inherited)?;
        IS_CLAIMED.store(true, Ordering::Release);
    }
    Ok(())
}

/// Like [`claim`], for a listing. On a host without devices, a fork is not the cause to report.
pub(super) fn claim_devices() -> Result<(), Unavailable> {
    claim().map_err(|source| {
        if has_devices() {
            Unavailable::Device { doing: "use", device: "(all)".into(), source }
        } else {
            Unavailable::NoDevice
        }
    })
}

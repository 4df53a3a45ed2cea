//! Keeps a forked child away from its parent's replica.
//!
//! The child lacks the threads and the shared mappings, and its copy of the state gets no updates, although its leases
//! look valid. Its descriptors are the parent's, so even a drop would close the parent's connections.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use headwater_client::ClientError;

/// Differs between a process and its ancestors. Asking for the process id would cost each read a system call.
static FORKS: AtomicU64 = AtomicU64::new(0);
static IS_COUNTING: AtomicBool = AtomicBool::new(false);

extern "C" fn count_fork() {
    FORKS.fetch_add(1, Ordering::Relaxed);
}

/// A number that is higher in a forked child, once [`detect_forks`] has run.
#[inline]
pub fn forks() -> u64 {
    FORKS.load(Ordering::Relaxed)
}

/// Call this before the first `ProcessLocal` is created.
pub fn detect_forks() -> std::io::Result<()> {
    // Concurrent calls may both register, which is harmless. A lock could be held at a fork.
    if !IS_COUNTING.load(Ordering::Acquire) {
        // SAFETY: the handler only adds to an atomic, which is allowed in the child of a multithreaded process.
        match unsafe { libc::pthread_atfork(None, None, Some(count_fork)) } {
            0 => IS_COUNTING.store(true, Ordering::Release),
            error => return Err(std::io::Error::from_raw_os_error(error)),
        }
    }
    Ok(())
}

/// A value that a forked child can neither use nor drop.
pub(crate) struct ProcessLocal<T> {
    /// `None` only in a child.
    value: Option<T>,
    forks: u64,
}

impl<T> ProcessLocal<T> {
    pub(crate) fn new(value: T) -> ProcessLocal<T> {
        ProcessLocal { value: Some(value), forks: forks() }
    }

    #[inline]
    fn is_inherited(&self) -> bool {
        self.forks != forks()
    }

    #[inline]
    pub(crate) fn get(&self) -> Result<&T, ClientError> {
        self.value.as_ref().filter(|_| !self.is_inherited()).ok_or_else(inherited)
    }

    pub(crate) fn get_mut(&mut self) -> Result<&mut T, ClientError> {
        let is_inherited = self.is_inherited();
        self.value.as_mut().filter(|_| !is_inherited).ok_or_else(inherited)
    }

    pub(crate) fn map(&self, derive: impl FnOnce(&T) -> T) -> ProcessLocal<T> {
        ProcessLocal { value: self.get().ok().map(derive), forks: self.forks }
    }
}

impl<T: Clone> Clone for ProcessLocal<T> {
    fn clone(&self) -> ProcessLocal<T> {
        self.map(T::clone)
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.is_inherited() {
            std::mem::forget(self.value.take());
        }
    }
}

#[cold]
fn inherited() -> ClientError {
    ClientError::InvalidArgument(
        "this replica was opened before a fork; open a new one in the child process".into(),
    )
}

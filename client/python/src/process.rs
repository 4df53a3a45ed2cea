//! State that belongs to one process. A forked child lacks its parent's threads, and shares its sockets.

use headwater_embedded::{detect_forks, forks};
use parking_lot::Mutex;
use pyo3::prelude::*;
use tokio::runtime::{Builder, Runtime};

use crate::errors::ClosedError;

/// A process and its runtime, which is never shut down.
pub(crate) struct Process {
    forks: u64,
    pub(crate) runtime: Runtime,
}

impl Process {
    pub(crate) fn current(_: Python<'_>) -> PyResult<&'static Process> {
        static LATEST: Mutex<Option<&Process>> = Mutex::new(None);
        let mut latest = LATEST.lock();
        if let Some(process) = latest.filter(|process| process.is_current()) {
            return Ok(process);
        }
        detect_forks()?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("headwater-client")
            .enable_all()
            .build()?;
        Ok(latest.insert(Box::leak(Box::new(Process { forks: forks(), runtime }))))
    }

    pub(crate) fn is_current(&self) -> bool {
        self.forks == forks()
    }

    pub(crate) fn check(&self) -> PyResult<()> {
        let message =
            "this stream, view or operation was started before a fork; start it again in the child process";
        if self.is_current() { Ok(()) } else { Err(ClosedError::new_err(message)) }
    }
}

/// A value that can be closed, and that a forked child neither uses nor drops.
pub(crate) struct Resource<T> {
    process: &'static Process,
    value: Mutex<Option<T>>,
}

impl<T> Resource<T> {
    pub(crate) fn new(process: &'static Process, value: T) -> Resource<T> {
        Resource { process, value: Mutex::new(Some(value)) }
    }

    /// `None` if it is closed. `action` must not enter the interpreter, which could switch threads.
    pub(crate) fn with<R>(&self, action: impl FnOnce(&mut T) -> R) -> PyResult<Option<R>> {
        self.process.check()?;
        Ok(self.value.lock().as_mut().map(action))
    }

    /// Closes it. `None` if it was closed or inherited.
    pub(crate) fn take(&self) -> Option<T> {
        if self.process.is_current() { self.value.lock().take() } else { None }
    }
}

impl<T> Drop for Resource<T> {
    fn drop(&mut self) {
        if self.value.get_mut().is_some() && !self.process.is_current() {
            std::mem::forget(self.value.get_mut().take());
        }
    }
}

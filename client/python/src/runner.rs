//! Runs an operation's future for the blocking or the asyncio API.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::asyncio::Call;
use crate::call::{Kind, Operation, finish, poll};
use crate::errors::Failure;
use crate::process::Process;
use crate::results::{Object, Output};

/// How often a blocked main thread runs signal handlers.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

/// How a client and its streams run operations.
#[derive(Clone, Copy)]
pub(crate) struct Runner {
    pub(crate) process: &'static Process,
    pub(crate) is_async: bool,
}

impl Runner {
    /// Returns the operation's result, or a coroutine for it.
    pub(crate) fn run<T: Output>(
        self,
        py: Python<'_>,
        kind: Kind,
        operation: impl Operation<T>,
    ) -> Object<'_> {
        if self.is_async {
            static RUN: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
            return RUN.import(py, "headwater._asyncio", "run")?.call1((Call::new(
                self.process,
                kind,
                operation,
            ),));
        }
        let mut operation: Pin<Box<dyn Operation<T>>> = Box::pin(operation);
        if kind == Kind::Local
            && let Poll::Ready(result) = poll(self.process, operation.as_mut(), Waker::noop())
        {
            return finish(py, result);
        }
        if let Some(gevent) = gevent(py)? {
            return gevent.call_method1(intern!(py, "run"), (Call::new(self.process, kind, operation),));
        }
        finish(py, self.block_on(py, kind, operation))
    }

    fn wait<T: Send>(
        self,
        py: Python<'_>,
        limit: Duration,
        future: impl Future<Output = T> + Send,
    ) -> Option<T> {
        py.detach(|| self.process.runtime.block_on(async { timeout(limit, future).await.ok() }))
    }

    fn block_on<T: Output>(
        self,
        py: Python<'_>,
        kind: Kind,
        mut operation: Pin<Box<dyn Operation<T>>>,
    ) -> Result<T, Failure> {
        let mut interval = SIGNAL_INTERVAL;
        loop {
            if kind == Kind::Stream {
                let wakeup = Arc::new(Wakeup(Notify::new()));
                if let Poll::Ready(result) = poll(self.process, operation.as_mut(), &wakeup.clone().into()) {
                    return result;
                }
                self.wait(py, interval, wakeup.0.notified());
            } else if let Some(result) = self.wait(py, interval, &mut operation) {
                // Python would run the handlers on return, and discard the result without a note.
                if kind == Kind::Write
                    && let Err(cause) = py.check_signals()
                {
                    kind.abandon(cause.value(py))?;
                    return Err(cause.into());
                }
                return result;
            }
            let signals = py.check_signals();
            // A signal handler can fork.
            if let Err(error) = self.process.check() {
                std::mem::forget(operation);
                return Err(signals.err().unwrap_or(error).into());
            }
            if let Err(cause) = signals {
                kind.abandon(cause.value(py))?;
                return Err(cause.into());
            }
            // Only the main thread handles signals.
            if rustix::thread::gettid() != rustix::process::getpid() {
                interval = Duration::MAX;
            }
        }
    }
}

/// Returns `value`, or a coroutine for it.
pub(crate) fn ready(py: Python<'_>, is_async: bool, value: impl Output) -> Object<'_> {
    let value = value.into_python(py)?;
    if is_async { py.import("headwater._asyncio")?.call_method1("ready", (value,)) } else { Ok(value) }
}

/// The module that waits in a greenlet, if this call must use it. A worker may patch itself after it has connected.
fn gevent(py: Python<'_>) -> PyResult<Option<Bound<'_, PyModule>>> {
    static MODULES: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    if !MODULES.import(py, "sys", "modules")?.contains(intern!(py, "gevent.monkey"))? {
        return Ok(None);
    }
    let module = py.import(intern!(py, "headwater._gevent"))?;
    Ok(module.call_method0(intern!(py, "is_active"))?.is_truthy()?.then_some(module))
}

struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

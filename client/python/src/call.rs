//! Runs an operation's future for the blocking or the asyncio API.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use pyo3::prelude::*;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::asyncio;
use crate::errors::Failure;
use crate::process::Process;
use crate::results::{Object, Output};

/// How often a blocked main thread runs signal handlers.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) trait Operation<T>: Future<Output = Result<T, Failure>> + Send + 'static {}
impl<T, F: Future<Output = Result<T, Failure>> + Send + 'static> Operation<T> for F {}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    /// It often completes at once, so it is first tried with the GIL. Regaining a contended GIL takes milliseconds.
    Local,
    /// It is polled only with the GIL, after signal handlers have run, so an interrupted wait consumes no item.
    Stream,
    Remote,
    Write,
}

impl Kind {
    /// Annotates the exception that abandons an operation. Its type stays, so that handlers and timeouts work.
    pub(crate) fn abandon(self, cause: &Bound<'_, PyAny>) -> PyResult<()> {
        if self == Kind::Write {
            cause.call_method1("add_note", ("a Headwater write was in flight; its outcome is unknown",))?;
        }
        Ok(())
    }
}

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
            return asyncio::coroutine(py, self.process, kind, operation);
        }
        let mut operation: Pin<Box<dyn Operation<T>>> = Box::pin(operation);
        if kind == Kind::Local
            && let Poll::Ready(result) = poll(self.process, operation.as_mut(), Waker::noop())
        {
            return finish(py, result);
        }
        finish(py, self.block_on(py, kind, operation))
    }

    /// Returns `value`, or a coroutine for it. This also works in a forked child.
    pub(crate) fn ready(self, py: Python<'_>, value: impl Output) -> Object<'_> {
        let value = value.into_python(py)?;
        if self.is_async {
            py.import("headwater._asyncio")?.call_method1("ready", (value,))
        } else {
            Ok(value)
        }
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

struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

pub(crate) fn poll<F: Future + ?Sized>(
    process: &Process,
    future: Pin<&mut F>,
    waker: &Waker,
) -> Poll<F::Output> {
    let _runtime = process.runtime.enter();
    future.poll(&mut Context::from_waker(waker))
}

pub(crate) fn finish(py: Python<'_>, result: Result<impl Output, Failure>) -> Object<'_> {
    result.map_err(|failure| failure.into_exception(py))?.into_python(py)
}

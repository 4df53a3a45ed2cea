//! The extension's half of `headwater/_asyncio.py` and `headwater/_gevent.py`.

use std::io::{PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Poll, Wake};

use parking_lot::Mutex;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::call::{self, Kind, Operation};
use crate::process::{Process, Resource};
use crate::results::{Object, Output};

type Conversion = Box<dyn FnOnce(Python<'_>) -> Object<'_>>;

/// An operation that makes progress only while it is polled.
#[pyclass(frozen, module = "headwater._native")]
pub(crate) struct Call {
    process: &'static Process,
    kind: Kind,
    future: Resource<Pin<Box<dyn Future<Output = Conversion> + Send>>>,
}

impl Call {
    pub(crate) fn new<T: Output>(
        process: &'static Process,
        kind: Kind,
        operation: impl Operation<T>,
    ) -> Call {
        let future = Box::pin(async {
            let result = operation.await;
            let conversion: Conversion = Box::new(|py| call::finish(py, result));
            conversion
        });
        Call { process, kind, future: Resource::new(process, future) }
    }
}

#[pymethods]
impl Call {
    /// Returns the result in a tuple, or None. In that case, `wakeups` gets `key` when it is time to poll again.
    fn poll<'py>(
        &self,
        py: Python<'py>,
        wakeups: Option<&Wakeups>,
        key: u64,
    ) -> PyResult<Option<(Bound<'py, PyAny>,)>> {
        let waker = match wakeups {
            Some(wakeups) => Arc::new(Waker { queue: Arc::downgrade(&wakeups.0), key }).into(),
            None => std::task::Waker::noop().clone(),
        };
        match self.future.with(|future| call::poll(self.process, future.as_mut(), &waker))? {
            Some(Poll::Ready(conversion)) => {
                self.future.take();
                Ok(Some((conversion(py)?,)))
            }
            Some(Poll::Pending) => Ok(None),
            None => Err(PyRuntimeError::new_err("the call has ended")),
        }
    }

    /// Abandons the operation, unless it has ended.
    fn cancel(&self, cause: &Bound<'_, PyAny>) -> PyResult<()> {
        self.future.take().map_or(Ok(()), |_| self.kind.abandon(cause))
    }
}

/// The keys of the calls that an event loop should poll. Its descriptor is readable while there are any.
#[pyclass(frozen, module = "headwater._native")]
pub(crate) struct Wakeups(Arc<Queue>);

/// Invariant: the pipe holds one byte if there are keys, and none otherwise. It therefore never blocks.
struct Queue {
    keys: Mutex<Vec<u64>>,
    reader: PipeReader,
    writer: PipeWriter,
}

#[pymethods]
impl Wakeups {
    #[new]
    fn new() -> PyResult<Wakeups> {
        let (reader, writer) = std::io::pipe()?;
        Ok(Wakeups(Arc::new(Queue { keys: Mutex::default(), reader, writer })))
    }

    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    fn take(&self) -> PyResult<Vec<u64>> {
        let mut keys = self.0.keys.lock();
        if !keys.is_empty() {
            (&self.0.reader).read_exact(&mut [0])?;
        }
        Ok(std::mem::take(&mut keys))
    }
}

struct Waker {
    queue: Weak<Queue>,
    key: u64,
}

impl Wake for Waker {
    fn wake(self: Arc<Self>) {
        let Some(queue) = self.queue.upgrade() else { return };
        let mut keys = queue.keys.lock();
        if keys.is_empty() {
            (&queue.writer).write_all(&[0]).expect("the pipe is open and empty");
        }
        keys.push(self.key);
    }
}

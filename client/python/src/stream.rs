//! Feeds and watches as iterators.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use pyo3::exceptions::{PyStopAsyncIteration, PyStopIteration, PyTimeoutError};
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use tokio::sync::{Mutex, Notify};

use crate::arguments::seconds;
use crate::call::Kind;
use crate::errors::Failure;
use crate::process::Resource;
use crate::results::{Item, Object, Output};
use crate::runner::{Runner, ready};
use crate::source::Source;

/// The methods of `Stream` and `AsyncStream`.
#[pyclass(frozen, subclass, generic, module = "headwater._native")]
pub(crate) struct BaseStream {
    runner: Runner,
    shared: Arc<Shared>,
    /// Whether the source starts "now", which its first item fixes. That item has no changes.
    from_now: bool,
    position_at_close: OnceLock<Option<String>>,
}

struct Shared {
    source: Resource<Source>,
    /// Queues concurrent readers, because a source wakes only one.
    reader: Mutex<Reader>,
    closed: Notify,
}

#[derive(Default)]
struct Reader {
    started: bool,
    /// The item that `start` received.
    first: Option<Item>,
}

impl Shared {
    async fn start(&self) -> Result<(), Failure> {
        let mut reader = self.reader.lock().await;
        if !reader.started {
            *reader = Reader { first: self.receive(&mut None).await?, started: true };
        }
        Ok(())
    }

    async fn next(&self) -> Result<Option<Item>, Failure> {
        let mut reader = self.reader.lock().await;
        let item = self.receive(&mut reader.first).await?;
        reader.started = true;
        Ok(item)
    }

    async fn receive(&self, first: &mut Option<Item>) -> Result<Option<Item>, Failure> {
        if first.is_some() {
            return Ok(self.source.with(|_| first.take())?.flatten());
        }
        // The source is locked only during a poll, so that other threads can close it. Its channel keeps the waker.
        let next = poll_fn(|context| {
            self.source.with(|source| pin!(source.next()).poll(context))?.unwrap_or(Poll::Ready(Ok(None)))
        });
        tokio::select! {
            item = next => item,
            () = self.closed.notified() => Ok(None),
        }
    }
}

impl BaseStream {
    pub(crate) fn new(runner: Runner, source: Source) -> BaseStream {
        let shared = Shared {
            source: Resource::new(runner.process, source),
            reader: Mutex::default(),
            closed: Notify::new(),
        };
        BaseStream { runner, shared: Arc::new(shared), from_now: false, position_at_close: OnceLock::new() }
    }

    /// Returns a stream that starts "now". A blocking one waits for its start here, and the other in `__aenter__`.
    pub(crate) fn start_now(mut self, py: Python<'_>) -> Object<'_> {
        self.from_now = true;
        if !self.runner.is_async {
            self.after_start(py, ())?;
        }
        self.into_python(py)
    }

    fn after_start<'py>(&self, py: Python<'py>, value: impl Output) -> Object<'py> {
        if !self.from_now {
            return ready(py, self.runner.is_async, value);
        }
        let shared = self.shared.clone();
        self.runner.run(py, Kind::Stream, async move { shared.start().await.map(|()| value) })
    }
}

#[pymethods]
impl BaseStream {
    /// Waits for the next item. After `timeout` seconds it raises `TimeoutError`, and the stream stays usable.
    #[pyo3(signature = (timeout=None))]
    fn next<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> Object<'py> {
        self.runner.process.check()?;
        let (shared, is_async, timeout) =
            (self.shared.clone(), self.runner.is_async, timeout.map(seconds).transpose()?);
        self.runner.run(py, Kind::Stream, async move {
            let item = match timeout {
                Some(timeout) => tokio::time::timeout(timeout, shared.next())
                    .await
                    .map_err(|_| PyTimeoutError::new_err(format!("nothing arrived within {timeout:?}")))?,
                None => shared.next().await,
            };
            let end = if is_async { PyStopAsyncIteration::new_err } else { PyStopIteration::new_err };
            item?.ok_or_else(|| end(()).into())
        })
    }

    /// The `after` that resumes a feed or prefix watch after the last returned item. None for a shard's watch, and for
    /// a feed that has no position yet.
    #[getter]
    fn position(&self) -> PyResult<Option<String>> {
        let position = self.shared.source.with(|source| source.position())?;
        Ok(position.or_else(|| self.position_at_close.get().cloned()).flatten())
    }

    /// Accepts the loss that a `GapError` reported. Does nothing without a gap.
    fn skip_gap(&self) -> PyResult<()> {
        self.shared.source.with(Source::skip_gap).map(drop)
    }

    /// Ends the iteration, also in a thread or task that is waiting.
    fn close(&self) {
        if let Some(source) = self.shared.source.take() {
            self.position_at_close.get_or_init(|| source.position());
            self.shared.closed.notify_waiters();
        }
    }
}

impl Output for BaseStream {
    fn into_python(self, py: Python<'_>) -> Object<'_> {
        let (is_async, base) = (self.runner.is_async, PyClassInitializer::from(self));
        if is_async {
            Bound::new(py, base.add_subclass(AsyncStream)).map(Bound::into_any)
        } else {
            Bound::new(py, base.add_subclass(Stream)).map(Bound::into_any)
        }
    }
}

/// A feed or watch, as an iterator and a context manager.
#[pyclass(frozen, extends = BaseStream, module = "headwater")]
pub(crate) struct Stream;

#[pymethods]
impl Stream {
    fn __iter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __next__(this: Bound<'_, Self>) -> Object<'_> {
        this.as_super().get().next(this.py(), None)
    }

    fn __enter__(this: Py<Self>) -> Py<Self> {
        this
    }

    #[pyo3(signature = (*_args))]
    fn __exit__(this: Bound<'_, Self>, _args: Py<PyTuple>) {
        this.as_super().get().close();
    }
}

/// A feed or watch, as an asynchronous iterator and context manager. Cancelling a wait loses no item.
#[pyclass(frozen, extends = BaseStream, module = "headwater")]
pub(crate) struct AsyncStream;

#[pymethods]
impl AsyncStream {
    fn __aiter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __anext__(this: Bound<'_, Self>) -> Object<'_> {
        this.as_super().get().next(this.py(), None)
    }

    fn __aenter__(this: Bound<'_, Self>) -> Object<'_> {
        this.as_super().get().after_start(this.py(), this.clone().into_any().unbind())
    }

    #[pyo3(signature = (*_args))]
    fn __aexit__(this: Bound<'_, Self>, _args: Py<PyTuple>) -> Object<'_> {
        let stream = this.as_super().get();
        stream.close();
        ready(this.py(), true, ())
    }
}

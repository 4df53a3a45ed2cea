//! The extension's half of `headwater/_view.py` and `headwater/_head_map.py`.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};

use headwater_client::{FeedPosition, HeadMap, Local, ShardName, Update, View, ViewGuard};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use tokio::sync::mpsc;

use crate::arguments::{Arg, level};
use crate::backend::Backend;
use crate::call::Kind;
use crate::errors::{ClosedError, Failure, invalid};
use crate::process::Resource;
use crate::results::{Item, Object, Output, Page};
use crate::runner::Runner;

/// A view, until it is closed.
struct Handle<S> {
    runner: Runner,
    view: Resource<View<S>>,
}

impl<S: Send + Sync + 'static> Handle<S> {
    fn new(runner: Runner, view: View<S>) -> Handle<S> {
        Handle { runner, view: Resource::new(runner.process, view) }
    }

    fn get(&self) -> PyResult<View<S>> {
        self.view.with(|view| view.clone())?.ok_or_else(closed)
    }

    fn read<'py, T: Output>(
        &self,
        py: Python<'py>,
        consistency: &str,
        query: impl FnOnce(ViewGuard<S>) -> T + Send + 'static,
    ) -> Object<'py> {
        let (view, level) = (self.get()?, level(consistency)?);
        if !self.runner.is_async
            && let Some(guard) = view.try_read(level)
        {
            return query(guard).into_python(py);
        }
        self.runner.run(py, Kind::Local, async move { Ok(query(view.read(level).await?)) })
    }

    fn close(&self) {
        self.view.take().iter().for_each(|view| view.stop());
    }
}

fn closed() -> PyErr {
    ClosedError::new_err("the view is closed")
}

async fn local_barrier(backend: &Backend, prefix: &str) -> Result<Local, Failure> {
    Ok(backend.replica().await?.and_then(|replica| replica.local_barrier(prefix)))
}

/// A view whose state, and the thread that updates it, are in Python.
#[pyclass(frozen, module = "headwater._native")]
pub(crate) struct RawView {
    handle: Handle<()>,
    updates: Arc<Resource<Updates>>,
    drained: Resource<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

struct Updates {
    receiver: mpsc::Receiver<Update>,
    current: Option<Update>,
}

impl RawView {
    pub(crate) async fn start(
        runner: Runner,
        backend: Arc<Backend>,
        prefix: String,
        position: Option<FeedPosition>,
        skips_gaps: bool,
    ) -> Result<RawView, Failure> {
        let local = local_barrier(&backend, &prefix).await?;
        let (view, receiver) = backend.client.start_view(&prefix, (), position, skips_gaps, local)?;
        let updates = Arc::new(Resource::new(runner.process, Updates { receiver, current: None }));
        let drained = Resource::new(runner.process, Box::pin(view.drained()) as _);
        Ok(RawView { handle: Handle::new(runner, view), updates, drained })
    }
}

#[pymethods]
impl RawView {
    /// The longest that a read waits, in seconds.
    fn timeout(&self) -> PyResult<f64> {
        Ok(self.handle.get()?.read_timeout().as_secs_f64())
    }

    /// Waits until it has caught up.
    fn opened<'py>(&self, py: Python<'py>) -> Object<'py> {
        let view = self.handle.get()?;
        self.handle.runner.run(py, Kind::Remote, async move { Ok(view.opened().await?) })
    }

    /// Waits until the state meets the level, and returns a `Guard`.
    fn read<'py>(&self, py: Python<'py>, consistency: &str) -> Object<'py> {
        let process = self.handle.runner.process;
        self.handle.read(py, consistency, |guard| Guard {
            lsn: guard.lsn().get(),
            guard: Resource::new(process, guard),
        })
    }

    /// Blocks until there is a batch, or None for a reset. Raises `ClosedError` once the view has stopped.
    fn next_update<'py>(&self, py: Python<'py>) -> Object<'py> {
        let updates = self.updates.clone();
        let next = poll_fn(move |context| {
            let polled = updates.with(|Updates { receiver, current }| {
                receiver.poll_recv(context).map(|update| Some(current.insert(update?).batch.take()))
            })?;
            let batch = ready!(polled.ok_or_else(closed)?).ok_or_else(closed)?;
            Poll::Ready(Ok(batch.map(Item::Batch)))
        });
        Runner { is_async: false, ..self.handle.runner }.run(py, Kind::Stream, next)
    }

    /// Blocks until the reads of a stopped view have ended, or for the client's timeout.
    fn drain<'py>(&self, py: Python<'py>) -> Object<'py> {
        let drained = self.drained.take().ok_or_else(closed)?;
        Runner { is_async: false, ..self.handle.runner }.run(py, Kind::Local, async {
            drained.await;
            Ok(())
        })
    }

    /// Reports the result of that update.
    fn finish_update(&self, error: Option<String>) -> PyResult<()> {
        let result = error.map_or(Ok(()), |error| Err(error.into()));
        self.updates.with(|updates| updates.current.take().map(|update| update.finish(result))).map(drop)
    }

    fn close(&self) {
        self.handle.close();
    }
}

/// Keeps a view's state at `lsn`, until it is released.
#[pyclass(frozen, module = "headwater._native")]
pub(crate) struct Guard {
    #[pyo3(get)]
    lsn: u64,
    guard: Resource<ViewGuard<()>>,
}

#[pymethods]
impl Guard {
    fn release(&self) {
        self.guard.take();
    }
}

/// A map of heads.
#[pyclass(frozen, module = "headwater._native")]
pub(crate) struct RawHeadMap {
    handle: Handle<HeadMap>,
    prefix: String,
}

impl RawHeadMap {
    pub(crate) async fn open(
        runner: Runner,
        backend: Arc<Backend>,
        prefix: String,
    ) -> Result<RawHeadMap, Failure> {
        let local = local_barrier(&backend, &prefix).await?;
        let view = backend.client.head_map_with(&prefix, local).await?;
        Ok(RawHeadMap { handle: Handle::new(runner, view), prefix })
    }
}

#[pymethods]
impl RawHeadMap {
    fn get<'py>(&self, py: Python<'py>, shard: Arg<ShardName>, consistency: &str) -> Object<'py> {
        if !shard.0.as_str().starts_with(&self.prefix) {
            return Err(invalid(format!(
                "{:?} does not start with the map's prefix {:?}",
                shard.0, self.prefix
            )));
        }
        self.handle.read(py, consistency, move |map| map.get(&shard.0).map(|entry| (entry.clone(), None)))
    }

    fn items<'py>(&self, py: Python<'py>, consistency: &str) -> Object<'py> {
        self.handle.read(py, consistency, |map| {
            let items = map.iter().map(|(name, entry)| (name.clone(), entry.clone())).collect();
            Page { items, lsn: map.lsn(), more: false }
        })
    }

    fn close(&self) {
        self.handle.close();
    }
}

macro_rules! class_outputs {
    ($($class:ty),*) => {$(
        impl Output for $class {
            fn into_python(self, py: Python<'_>) -> Object<'_> {
                self.into_bound_py_any(py)
            }
        }
    )*};
}
class_outputs!(RawView, Guard, RawHeadMap);

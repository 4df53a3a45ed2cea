//! Where a replica's tasks run.

use std::future::poll_fn;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

use crate::OpenError;

/// A runtime that may also be dropped within another one.
pub(crate) struct OwnedRuntime(Option<Runtime>);

impl OwnedRuntime {
    pub(crate) fn build(builder: &mut Builder) -> Result<Arc<OwnedRuntime>, OpenError> {
        let runtime = builder.enable_all().build().map_err(OpenError::unavailable)?;
        Ok(Arc::new(OwnedRuntime(Some(runtime))))
    }

    /// Like [`Runtime::block_on`], which would be compiled again for each type of future.
    pub(crate) fn block_on<F: Future>(&self, future: F) -> F::Output {
        let (mut future, mut output) = (pin!(future), None);
        self.poll_until_ready(&mut |cx| future.as_mut().poll(cx).map(|ready| output = Some(ready)));
        output.expect("the future has completed")
    }

    fn poll_until_ready(&self, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
        Runtime::block_on(self, poll_fn(poll));
    }
}

impl Deref for OwnedRuntime {
    type Target = Runtime;

    fn deref(&self) -> &Runtime {
        self.0.as_ref().expect("only the drop takes it")
    }
}

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take().filter(|_| Handle::try_current().is_ok()) {
            runtime.shutdown_background();
        }
    }
}

/// Runs a link's fetcher on the threads that read, so that a fetch needs no hand-off.
#[derive(Clone)]
pub(crate) enum Executor {
    /// The application's runtime.
    Application(Handle),
    /// A runtime without threads. Whichever read is blocked drives it.
    Readers(Arc<OwnedRuntime>),
}

impl Executor {
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        match self {
            Executor::Application(runtime) => runtime.spawn(task),
            Executor::Readers(runtime) => runtime.spawn(task),
        }
    }

    /// Frees what the task holds, even if no read follows.
    pub(crate) fn cancel(&self, task: JoinHandle<()>) {
        task.abort();
        if let Executor::Readers(runtime) = self {
            let _ = runtime.block_on(task);
        }
    }
}

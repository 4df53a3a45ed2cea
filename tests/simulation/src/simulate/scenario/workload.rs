//! A client that runs beside the faults, and checks its own shards.

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::PATIENCE;

/// It is closed when the client must make its final checks.
pub(super) type Running = oneshot::Sender<()>;

pub(super) struct Workload<T> {
    name: &'static str,
    stop: oneshot::Receiver<()>,
    task: JoinSet<Result<T, String>>,
}

impl<T: Send + 'static> Workload<T> {
    pub(super) fn spawn<F>(name: &'static str, run: impl FnOnce(Running) -> F) -> Workload<T>
    where
        F: Future<Output = Result<T, String>> + Send + 'static,
    {
        let ((running, stop), mut task) = (oneshot::channel(), JoinSet::new());
        task.spawn(run(running));
        Workload { name, stop, task }
    }

    /// The cluster must be healthy.
    pub(super) async fn finish(self) -> Result<T, String> {
        let Workload { name, stop, mut task } = self;
        drop(stop);
        let ended = timeout(2 * PATIENCE, task.join_next()).await;
        let ended = ended.map_err(|_| format!("{name}: a request keeps failing"))?.expect("there is a task");
        ended.expect("the client does not panic").map_err(|why| format!("{name}: {why}"))
    }
}
